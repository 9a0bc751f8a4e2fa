<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Support\Facades\File;
use PHPUnit\Framework\TestCase;
use Symfony\Component\Process\Process;

/** Runs the application's own artisan, without the tests' settings, on a new database. */
final class InstallationTest extends TestCase
{
    private string $database;

    protected function setUp(): void
    {
        $this->createDatabase();
    }

    public function testTheGuidesExamplePrintsItsOutput(): void
    {
        $page = File::get(__DIR__ . '/../../../docs/manual/laravel.md');
        $this->assertSame(1, preg_match('/```console\n([^`]+)```\s+```text output\n([^`]+)```/', $page, $blocks));

        foreach (explode("\n", trim($blocks[1])) as $line) {
            $output = $this->shell(substr($line, 2));
        }

        $this->assertSame($blocks[2], $output);
    }

    public function testMigrateInstallsWithoutPendingMigrationsUnlessItPretends(): void
    {
        $this->shell('php artisan migrate --pretend');
        $this->assertSame('', $this->sql("SELECT to_regnamespace('vtq')"));

        $this->shell('php artisan migrate');
        $this->sql('DROP SCHEMA vtq CASCADE');
        $this->shell('php artisan migrate --pretend && php artisan queue:failed');
        $this->assertSame('', $this->sql("SELECT to_regnamespace('vtq')"));

        $this->shell('php artisan migrate');
        $this->assertSame('0', $this->sql("SELECT vtq.count('default')"));
    }

    public function testMigrateUpgradesAnEarlierRelease(): void
    {
        $dump = escapeshellarg(__DIR__ . '/../../../tests/it/library/released/release_0_2_0.sql.gz');
        $this->shell("gunzip -c $dump | psql -Xq -v ON_ERROR_STOP=1");
        $isCurrent = "SELECT to_regproc('vtq.redrive_reopening') IS NOT NULL";
        $this->assertSame('f', $this->sql($isCurrent));

        $this->shell('php artisan migrate && php artisan greet Ann');

        $this->assertSame('t', $this->sql($isCurrent));
        $this->assertSame("Hello, Ann\n", $this->shell('php artisan queue:work --once --quiet'));
    }

    public function testOnlyAFreshDatabaseLosesLaravelsJobs(): void
    {
        $counts = "SELECT vtq.count('default'), vtq.dlq_count('default')";
        $this->shell('php artisan migrate && php artisan greet Ann && php artisan greet Bob');
        $this->sql("SELECT vtq.dead_letter('default', msg_id, read_ct) FROM vtq.read('default')");
        $this->sql("SELECT vtq.send('default', '{}')");

        $this->shell('php artisan migrate:refresh --step=1');
        $this->assertSame('2|1', $this->sql($counts));
        $this->shell('php artisan migrate:fresh');
        $this->assertSame('1|0', $this->sql($counts));
    }

    public function testADatabaseFromASchemaDumpWorks(): void
    {
        $this->shell('php artisan migrate && php artisan schema:dump --path=storage/dump.sql');
        $this->assertStringNotContainsString('vtq.', File::get(storage_path('dump.sql')));

        $this->createDatabase();
        $this->shell('php artisan migrate --schema-path=storage/dump.sql && php artisan greet Ann');
        $this->shell('php artisan migrate:fresh --schema-path=storage/dump.sql && php artisan greet Bob');
        $this->assertSame("Hello, Bob\n", $this->shell('php artisan queue:work --stop-when-empty --sleep=0 --quiet'));
    }

    public function testSqliteIsLeftAlone(): void
    {
        $artisan = 'DB_CONNECTION=sqlite DB_DATABASE=database/database.sqlite php artisan';

        $this->assertStringContainsString('No failed', $this->shell("$artisan migrate:fresh && $artisan queue:failed"));
    }

    private function createDatabase(): void
    {
        $this->database = uniqid('app_');
        $this->shell('createdb');
    }

    private function sql(string $statement): string
    {
        return trim($this->shell('psql -XAtc ' . escapeshellarg($statement)));
    }

    private function shell(string $command): string
    {
        $variables = ['DB_DATABASE' => $this->database, 'PGDATABASE' => $this->database, 'DB_PORT' => getenv('PGPORT')];

        return Process::fromShellCommandline($command, base_path(), $variables, timeout: 120)->mustRun()->getOutput();
    }
}
