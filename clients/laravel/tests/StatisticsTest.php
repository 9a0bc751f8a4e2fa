<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Queue\QueueManager;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use Symfony\Component\Process\Process;
use Vtq\Laravel\Tests\Jobs\Nothing;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Support\Scenario;
use Vtq\Laravel\VtqServiceProvider;
use WeakReference;

final class StatisticsTest extends Scenario
{
    public function testRunningWorkersReportEachJobClass(): void
    {
        Queue::bulk([new Probe('a', failures: 3), new Probe('b', failures: 3), ...array_fill(0, 20, new Nothing())]);
        $expected = [Nothing::class . ' 20 0 0', Probe::class . ' 0 4 2'];
        $this->workUntil(fn () => $this->counts() === $expected);

        $this->assertStringContainsString(Nothing::class, $this->vtq('queue', 'show', 'default'));
        $this->assertStringContainsString(json_encode(Probe::class), $this->vtq('queues'));
        $this->drain();
        $this->assertSame($expected, $this->counts());
    }

    public function testAWorkerReportsBeforeItExits(): void
    {
        Queue::bulk([new Nothing(), new Probe('a', action: 'release')]);
        $this->artisan('queue:work', '--once');
        $this->artisan('queue:work', '--stop-when-empty', '--sleep=0');

        $this->assertSame([Nothing::class . ' 1 0 0', Probe::class . ' 0 0 1'], $this->counts());
    }

    public function testAConnectionThatOnlyDispatchesLeavesNoConsumerBehind(): void
    {
        // Octane makes a new connection for each request.
        $manager = new QueueManager(app());
        $manager->addConnector('vtq', fn () => app()->getProvider(VtqServiceProvider::class));
        $manager->connection('vtq')->push(new Nothing());
        $consumer = WeakReference::create($manager->connection('vtq')->consumer);

        unset($manager);
        gc_collect_cycles();

        $this->assertTrue($consumer->get() === null);
    }

    public function testAWorkerRunsOnASchemaThatTakesNoReports(): void
    {
        Probe::dispatch('a');
        DB::statement('ALTER FUNCTION vtq.report_deliveries RENAME TO hidden');
        try {
            $this->assertDrainsWith('a');
        } finally {
            DB::statement('ALTER FUNCTION vtq.hidden RENAME TO report_deliveries');
        }

        $this->assertStringContainsString('vtq could not record the statistics', $this->log());
    }

    /** @return list<string> */
    private function counts(): array
    {
        $sql = "SELECT concat_ws(' ', kind, done_ct, failed_ct, dead_ct) AS counts FROM vtq.kind_figures('default')";

        return array_column(DB::select($sql), 'counts');
    }

    private function vtq(string ...$arguments): string
    {
        return (new Process([getenv('VTQ'), ...$arguments]))->mustRun()->getOutput();
    }
}
