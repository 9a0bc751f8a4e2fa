<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use DomainException;
use Illuminate\Support\Facades\Bus;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\TestWith;
use Symfony\Component\Process\Process;
use Vtq\Laravel\Settings;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Support\Notes;
use Vtq\Laravel\Tests\Support\Scenario;

final class WorkerTest extends Scenario
{
    public function testAJobKeepsOneHistoryBeyondTheQueuesLimit(): void
    {
        DB::select('SELECT vtq.set_queue(?, ?)', ['default', '{"max_attempts": 2}']);
        Probe::dispatch('a', failures: 3, tries: 4);

        $this->assertDrainsWith('a a a a');
        $this->assertSame(['attempt 1', 'attempt 2', 'attempt 3'], $this->history('error_message'));
    }

    public function testRetryUntilKeepsTheRealError(): void
    {
        Probe::dispatch('a', failures: 1, backoff: 600, retryFor: 300);

        $this->assertDrainsWith('a DomainException');
    }

    public function testAJobMayOutlastTheWorkersTimeout(): void
    {
        $this->workerFlags = ['--timeout=1'];
        Probe::dispatch('a', action: 'wait');
        $this->workUntil(Notes::all(...));
        Probe::dispatch('later')->delay(5);
        $this->workUntil(fn () => Notes::all() !== 'a');
        $this->openGate();

        $this->assertDrainsWith('a later');
    }

    public function testATimeoutInATransactionIsRecorded(): void
    {
        Probe::dispatch('a', action: 'wait in a transaction', tries: 2, timeout: 2);

        $this->assertDrainsWith('a a TimeoutExceededException');
        $this->assertSame(['timed_out', 'permanent'], $this->history('outcome'));
    }

    public function testAJobThatExhaustsMemoryFailsInLaravel(): void
    {
        Probe::dispatch('a', action: 'exhaust memory', tries: 1, timeout: 2);

        $this->assertDrainsWith('a MaxAttemptsExceededException');
    }

    public function testAReleaseCountsAsAnAttemptUntilARetry(): void
    {
        Probe::dispatch('a', action: 'release', tries: 2);
        $this->assertDrainsWith('a a MaxAttemptsExceededException');
        $this->assertSame(['deferred', 'deferred', 'permanent'], $this->history('outcome'));

        $this->artisan('queue:retry', 'all');
        $this->assertDrainsWith('a a MaxAttemptsExceededException a a MaxAttemptsExceededException');
    }

    public function testAChainWaitsForItsBatch(): void
    {
        Bus::chain([new Probe('a'), Bus::batch([new Probe('b'), new Probe('b')]), new Probe('c')])->dispatch();

        $this->assertDrainsWith('a b b c');
    }

    public function testTheJobOfAKilledWorkerReturnsWithAWarning(): void
    {
        Probe::dispatch('a', action: 'die once', timeout: 2);

        $this->assertDrainsWith('a a');
        $this->assertSame(['abandoned'], $this->history('outcome'));
        $this->assertStringContainsString('vtq redelivered a job', $this->log());
    }

    public function testADeploymentRunsEachJobOnce(): void
    {
        Queue::bulk([new Probe('a', action: 'wait'), new Probe('a', action: 'wait'), new Probe('b')]);
        $this->workUntil(fn () => Notes::all() === 'a a');
        $before = DB::scalar('SELECT count(*) FROM vtq.workers()');

        $this->artisan('migrate');
        $this->artisan('queue:restart');
        $this->workers[0]->signal(SIGTERM);
        $this->openGate();

        $this->assertSame([0, 0], array_map(fn (Process $old) => $old->setTimeout(120)->wait(), $this->workers));
        $this->assertSame('a a', Notes::all());
        $this->assertLessThanOrEqual($before - 2, DB::scalar('SELECT count(*) FROM vtq.workers()'));
        $this->assertDrainsWith('a a b');
    }

    public function testADatabaseRestartRunsEachJobOnce(): void
    {
        Queue::bulk([new Probe('a', action: 'wait'), new Probe('a', action: 'wait'), new Probe('b')]);
        $this->workUntil(fn () => Notes::all() === 'a a');

        $this->controlServer('restart --mode=immediate');
        $this->workUntil(fn () => rescue(Notes::all(...), report: false));
        $this->openGate();

        $this->assertDrainsWith('a a b');
    }

    public function testAJobThatEndsDuringAnOutageIsNotRepeatedSilently(): void
    {
        Probe::dispatch('a', action: 'wait', timeout: 5);
        $this->workUntil(Notes::all(...));

        $this->controlServer('stop --mode=fast');
        try {
            $this->openGate();
            $this->workUntil(fn () => str_contains($this->log(), 'ERROR'));
        } finally {
            $this->controlServer('start');
        }
        $this->workUntil(fn () => rescue(Notes::all(...), report: false));
        $this->drain();

        // A pooler can hold the acknowledgement until the server is back.
        $this->assertSame(str_contains($this->log(), 'vtq redelivered a job') ? 'a a' : 'a', Notes::all());
        $this->assertSame('done', DB::scalar("SELECT outcome FROM vtq.outcomes('default', '{1}')"));
    }

    public function testALostLeaseIsReported(): void
    {
        Probe::dispatch('a', action: 'wait');
        $this->workUntil(Notes::all(...));
        DB::select("SELECT vtq.cancel('default', 1)");
        $this->openGate();
        $this->drain();

        $this->assertStringContainsString('vtq did not record the outcome', $this->log());
    }

    public function testOtherMessagesAreUndecodable(): void
    {
        foreach (['null', '"text"', '[1]', '{"body": 1}', '{"uuid": "", "queue": "", "body": "7"}'] as $message) {
            DB::select("SELECT vtq.send('default', ?)", [$message]);
        }
        Probe::dispatch('a');

        $this->assertDrainsWith('a');
        $this->assertSame(5, substr_count($this->log(), 'not a Laravel job'));
        $this->artisan('queue:flush');
        $this->assertSame(5, DB::scalar('SELECT vtq.dlq_count(?, ?)', ['default', '{"reason": "undecodable"}']));
    }

    #[TestWith([null, 2, 32])]
    #[TestWith(['long', 2, 32])]
    #[TestWith(['90', 2, 90])]
    #[TestWith([90, 600, 630])]
    #[TestWith([86400, 2, 43200])]
    public function testRetryAfterIsTheShortestLease(int|string|null $retryAfter, int $timeout, int $lease): void
    {
        $this->assertSame($lease, (new Settings(['retry_after' => $retryAfter]))->leaseFor($timeout));
    }

    #[TestWith([8, 12])]
    #[TestWith([900, 903])]
    public function testALeaseCoversRetryAfterAndTheWorkersTimeout(int $timeout, int $lease): void
    {
        dispatch(static function (): void {
            Notes::add((string) DB::scalar('SELECT extract(epoch FROM vt - last_read_at)::int FROM vtq."default"'));
        });
        $this->artisan('queue:work', '--stop-when-empty', '--sleep=0', "--timeout=$timeout");

        $this->assertSame((string) $lease, Notes::all());
    }

    private function controlServer(string $arguments): void
    {
        Process::fromShellCommandline(getenv('PG_CTL') . " $arguments")->mustRun();
    }
}
