<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Support\Facades\File;
use PHPUnit\Framework\Attributes\TestWith;
use PHPUnit\Framework\TestCase;
use Vtq\Laravel\Tests\Support\Installation;

final class InstallationTest extends Installation
{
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

    public function testComposerInstallsThePublishedTreeFromAGitUrl(): void
    {
        $scripts = escapeshellarg(dirname(__DIR__) . '/scripts');
        $work = self::WORK;
        $output = $this->shell(<<<SH
            set -e
            root=$(mktemp -d)
            trap 'rm -rf "\$root"' EXIT
            cp -R . "\$root/app"
            cd "\$root"
            git init --quiet --bare package.git
            git clone --quiet package.git clone
            $scripts/tree "\$VTQ" tree
            touch tree/obsolete
            $scripts/publish tree clone v9.0.0
            rm tree/obsolete
            $scripts/publish tree clone v9.0.1

            cd app
            export APP_BASE_PATH="\$PWD" COMPOSER_NO_INTERACTION=1
            composer --quiet remove vtq/laravel
            composer config repositories.vtq vcs "file://\$root/package.git"
            composer --quiet require vtq/laravel:^9.0
            test ! -e vendor/vtq/laravel/obsolete
            php artisan migrate --quiet
            php artisan greet Ann
            $work
            SH);

        $this->assertSame("Hello, Ann\n", $output);
    }

    #[TestWith(['', '1'])]
    #[TestWith(['protected $exceptTables = ["jobs"];', '2'])]
    #[TestWith(['protected $tablesToTruncate = ["cache"];', '2'])]
    public function testDatabaseTruncationTreatsJobsLikeTheirTable(string $property, string $jobs): void
    {
        $this->write('storage/TwoTest.php', <<<PHP
            <?php
            class TwoTest extends Illuminate\Foundation\Testing\TestCase
            {
                use Illuminate\Foundation\Testing\DatabaseTruncation;

                $property

                public function testOne(): void { \$this->artisan('greet Ann')->assertOk(); }
                public function testTwo(): void { \$this->artisan('greet Bob')->assertOk(); }
            }
            PHP);
        $this->shell('APP_ENV=testing phpunit --no-configuration --bootstrap vendor/autoload.php storage/TwoTest.php');

        $this->assertSame($jobs, $this->sql("SELECT vtq.count('default')"));
    }
}
