<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Bus\UniqueLock;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\TestWith;
use Symfony\Component\Process\Process;
use Vtq\Laravel\CacheScope;
use Vtq\Laravel\Tests\Jobs\OverlapProbe;
use Vtq\Laravel\Tests\Jobs\PriceProbe;
use Vtq\Laravel\Tests\Support\Scenario;

final class TenantCachesTest extends Scenario
{
    /** @var array<string, mixed> */
    private array $original;

    private Process $redis;

    protected function setUp(): void
    {
        parent::setUp();
        $this->original = ['cache' => config('cache'), 'database' => config('database')];
        $socket = getcwd() . '/' . uniqid('redis');
        $this->redis = new Process(['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '']);
        $this->redis->start();
        $this->waitUntil(fn () => file_exists($socket));
        $server = ['host' => $socket, 'port' => 0];
        config(['database.redis.default' => $server, 'database.redis.cache' => $server]);
    }

    protected function tearDown(): void
    {
        $this->configure($this->original);
        CacheScope::rememberConfiguration();
        $this->redis->stop(0, SIGKILL);
        parent::tearDown();
    }

    #[TestWith(['database', 'cache.prefix'])]
    #[TestWith(['redis', 'cache.prefix'])]
    #[TestWith(['redis', 'database.redis.options.prefix'])]
    public function testEachPrefixHasItsOwnKeys(string $store, string $setting): void
    {
        $this->assertThreeUniqueJobs(fn (int $tenant) => ['cache.default' => $store, $setting => "tenant$tenant"]);

        foreach ([1, 2, 1] as $tenant) {
            $this->configure([$setting => "tenant$tenant"]);
            OverlapProbe::dispatch('a')->onQueue('overlap');
        }
        $this->assertCount(2, DB::select("SELECT msg_id FROM vtq.read('overlap', qty => 3)"));
    }

    public function testEachRedisDatabaseHasItsOwnKeys(): void
    {
        config(['cache.default' => 'redis']);
        $this->assertThreeUniqueJobs(fn (int $tenant) => ['database.redis.default.database' => $tenant]);
    }

    public function testEachDirectoryHasItsOwnKeys(): void
    {
        $this->assertThreeUniqueJobs(fn (int $tenant) => [
            'cache.default' => 'file',
            'cache.stores.file' => ['driver' => 'file', 'path' => getcwd() . "/tenant$tenant"],
        ]);
    }

    public function testEachCacheTableHasItsOwnKeys(): void
    {
        $this->assertThreeUniqueJobs(function (int $tenant): array {
            DB::statement("CREATE TABLE IF NOT EXISTS t{$tenant}_cache_locks (LIKE cache_locks INCLUDING ALL)");

            return [
                "database.connections.t$tenant" => ['prefix' => "t{$tenant}_"] + config('database.connections.pgsql'),
                'cache.stores.database.connection' => "t$tenant",
            ];
        });
    }

    public function testEachSelectedStoreHasItsOwnKeys(): void
    {
        $stores = [1 => 'database', 'file', 'redis'];
        $this->assertThreeUniqueJobs(fn (int $tenant) => ['cache.default' => $stores[$tenant]]);
    }

    public function testAJobOfAnEarlierReleaseStaysUniqueWithAnyCacheAtStartup(): void
    {
        DB::select("SELECT vtq.send('default', '{}', unique_key => ?)", [UniqueLock::getKey(new PriceProbe('a'))]);
        foreach (['database', 'file', 'redis'] as $store) {
            $this->configure(['cache.default' => $store, 'cache.prefix' => $store]);
            CacheScope::rememberConfiguration();
            PriceProbe::dispatch('a');

            $this->assertSame(1, DB::scalar("SELECT vtq.count('default')"), $store);
        }
    }

    public function testWithoutATenantTheExclusiveKeyIsThatOfEarlierReleases(): void
    {
        $job = new OverlapProbe('a');
        dispatch($job);

        $this->assertSame($job->middleware()[0]->getLockKey($job), DB::scalar("SELECT key FROM vtq.keys('default')"));
    }

    private function assertThreeUniqueJobs(callable $settingsOf): void
    {
        foreach ([1, 2, 3, 1] as $tenant) {
            $this->configure($settingsOf($tenant));
            PriceProbe::dispatch('a');
            // Without the lock, only vtq's key can discard the first tenant's second job.
            Cache::getStore()->lock(UniqueLock::getKey(new PriceProbe('a')))->forceRelease();
        }

        $this->assertSame(3, Queue::size());
    }

    /** @param array<string, mixed> $settings */
    private function configure(array $settings): void
    {
        config($settings);
        Cache::forgetDriver(['database', 'file', 'redis']);
        app()->forgetInstance('cache.store');
        app()->forgetInstance('redis');
    }
}
