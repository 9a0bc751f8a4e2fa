<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\Group;
use PHPUnit\Framework\Attributes\TestWith;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Jobs\Undecided;
use Vtq\Laravel\Tests\Support\Notes;
use Vtq\Laravel\Tests\Support\Scenario;

final class OutcomesTest extends Scenario
{
    #[TestWith(['delete release', 1, '1 2', 0])]
    #[TestWith(['delete release', 2, '1 2', 1])]
    #[TestWith(['delete fail', 1, '1', 0])]
    #[TestWith(['release delete', 1, '1 2', 0])]
    #[TestWith(['release fail', 1, '1 2', 1])]
    #[TestWith(['release fail', 2, '1 2', 1])]
    #[TestWith(['release throw', 2, '1 2', 1])]
    #[TestWith(['fail release', 1, '1 2', 1])]
    #[TestWith(['fail release', 2, '1 2', 1])]
    #[TestWith(['begin delete rollback release', 1, '1 2', 0])]
    public function testSeveralCallsEndAsWithTheDatabaseDriver(string $calls, int $times, string $runs, int $ids): void
    {
        foreach (['database', 'vtq'] as $connection) {
            DB::statement('TRUNCATE notes, failed_jobs, jobs');
            Undecided::dispatch($calls, $times)->onConnection($connection);
            $this->work($connection);

            $this->assertSame($runs, Notes::all(), $connection);
            $this->assertCount($ids, app('queue.failer')->ids(), $connection);
            $this->assertSame(0, Queue::connection($connection)->size());
        }
    }

    #[TestWith(['delete release', 2])]
    #[TestWith(['release fail', 1])]
    public function testARetryRestoresTheAttempts(string $calls, int $times): void
    {
        Undecided::dispatch($calls, $times);
        $this->work('vtq');
        $this->artisan('queue:retry', 'all');
        $this->work('vtq');

        $this->assertSame('1 2 1 2', Notes::all());
    }

    #[Group('since-12.32')]
    public function testAReleaseAfterDeleteKeepsTheDelayAndTheKey(): void
    {
        Probe::dispatch('a')->onGroup('account');
        $job = Queue::pop();
        $job->delete();
        $job->release(600);

        $this->assertNull(Queue::pop());
        $this->assertStringEndsWith('account', DB::scalar('SELECT lane FROM vtq."default"'));
    }

    public function testAReleaseDoesNotBringACancelledJobBack(): void
    {
        Probe::dispatch('a');
        $job = Queue::pop();
        DB::select("SELECT vtq.cancel('default', 1)");
        $job->delete();
        $job->release();

        $this->assertSame(0, Queue::size());
    }

    public function testADeferralByAnotherLanguageUsesNoAttempt(): void
    {
        Probe::dispatch('a', tries: 1);
        DB::select("SELECT vtq.defer('default', msg_id, read_ct, '0 s', 'unknown kind') FROM vtq.read('default')");

        $this->assertDrainsWith('a');
    }

    public function testARetryThatVtqDeadLettersIsReported(): void
    {
        Probe::dispatch('a', failures: 1);
        DB::update('UPDATE vtq."default" SET max_attempts = 1');
        $this->work('vtq');

        $this->assertStringContainsString('vtq dead-lettered a job instead of retrying it', $this->log());
    }

    public function testADispatchThatLaravelRepeatsIsReported(): void
    {
        rescue(fn () => DB::getPdo()->exec('SELECT pg_terminate_backend(pg_backend_pid())'), report: false);
        Probe::dispatch('a');
        Probe::dispatch('b');

        $this->assertSame(1, substr_count($this->log(), 'may be queued twice'));
    }

    private function work(string $connection): void
    {
        $this->artisan('queue:work', $connection, '--stop-when-empty', '--sleep=0');
    }
}
