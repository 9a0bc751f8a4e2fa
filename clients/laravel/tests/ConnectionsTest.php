<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Support\Facades\DB;
use PHPUnit\Framework\Attributes\TestWith;
use Vtq\Laravel\Tests\Support\Installation;

final class ConnectionsTest extends Installation
{
    private const AS_TENANT = 'DB::setDefaultConnection("other"); App\Jobs\Greet::dispatch("Ann");';

    #[TestWith([['search_path' => 'demo'], '1'])]
    #[TestWith([['application_name' => 'owner'], '0'])]
    public function testAFreshSchemaLosesJobsOnlyIfItIsTheMainOne(array $settings, string $jobs): void
    {
        $this->sql('CREATE SCHEMA demo');
        $this->addOther($settings);
        $this->shell('php artisan migrate && php artisan greet Ann && php artisan migrate:fresh --database=other');

        $this->assertSame($jobs, $this->sql("SELECT vtq.count('default')"));
    }

    #[TestWith(['LOGIN'])]
    #[TestWith(['NOLOGIN'])]
    public function testTheOwnersConnectionInstallsTheSchema(string $option): void
    {
        $this->sql("CREATE ROLE $this->database $option");
        $this->addOther([]);
        $this->shell("DB_USERNAME=$this->database php artisan migrate --database=other");

        $this->assertSame('0', $this->sql("SELECT vtq.count('default')"));
    }

    public function testATenantsJobsGoToTheConfiguredDatabase(): void
    {
        $this->configureConnections('queue', ['vtq' => ['driver' => 'vtq', 'connection' => 'pgsql']]);
        $tenant = $this->addTenant();
        $this->shell('php artisan migrate && php artisan send && php artisan migrate:fresh --database=other');

        $this->assertSame("Hello, Ann\n", $this->shell(self::WORK));
        $this->database = $tenant;
        $this->assertSame('', $this->sql("SELECT to_regnamespace('vtq')"));
    }

    public function testATenantCanHaveItsOwnQueue(): void
    {
        $tenant = $this->addTenant();
        $this->configureConnections('queue', [
            'vtq' => ['driver' => 'vtq', 'connection' => 'other'],
            'unselected' => ['driver' => 'vtq', 'connection' => 'defined_only_for_a_tenant'],
        ]);
        $this->shell('php artisan migrate --database=other && php artisan send');

        $this->database = $tenant;
        $this->assertSame('1', $this->sql("SELECT vtq.count('default')"));
    }

    public function testANewTenantGetsItsOwnQueueWithAWarning(): void
    {
        $tenant = $this->addTenant();
        $this->shell('php artisan migrate && php artisan migrate --database=other');
        $this->assertStringContainsString('own workers', $this->shell('LOG_CHANNEL=stderr php artisan send 2>&1'));

        $this->database = $tenant;
        $this->assertSame("Hello, Ann\n", $this->shell(self::WORK));
    }

    private function addTenant(): string
    {
        $tenant = "{$this->database}_tenant";
        $this->shell("createdb $tenant");
        $this->addOther(['database' => $tenant]);
        $this->addCommand('send', self::AS_TENANT);

        return $tenant;
    }

    /** @param array<string, string> $settings */
    private function addOther(array $settings): void
    {
        $main = ['database' => $this->database, 'port' => getenv('PGPORT')] + config('database.connections.pgsql');
        $this->configureConnections('database', ['other' => $settings + $main]);
    }
}
