<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Queue\WorkerOptions;
use Illuminate\Support\Facades\Bus;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\TestWith;
use Vtq\Laravel\Tests\Jobs\Nothing;
use Vtq\Laravel\Tests\Jobs\OverlapProbe;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Jobs\Undecided;
use Vtq\Laravel\Tests\Support\Notes;
use Vtq\Laravel\Tests\Support\Scenario;

final class OpenTransactionsTest extends Scenario
{
    #[TestWith(['begin', 1, '1', 'done'])]
    #[TestWith(['begin begin throw', 1, '1 2', 'done'])]
    #[TestWith(['begin throw', 2, '1 2', 'dead'])]
    #[TestWith(['begin abort', 2, '1 2', 'dead'])]
    #[TestWith(['begin release', 1, '1 2', 'done'])]
    #[TestWith(['begin fail', 1, '1', 'dead'])]
    #[TestWith(['begin delete', 1, '1', 'done'])]
    #[TestWith(['begin delete release', 1, '1 2', 'done'])]
    #[TestWith(['begin delete commit begin', 1, '1', 'done'])]
    #[TestWith(['begin delete throw', 1, '1', 'running'])]
    public function testThisJobAndLaterOnesKeepTheirOutcomes(string $calls, int $times, string $runs, string $end): void
    {
        Undecided::dispatch($calls, $times);
        Nothing::dispatch();
        $this->runOneWorker();

        $outcomes = array_column(DB::select("SELECT outcome FROM vtq.outcomes('default', '{1, 2}')"), 'outcome');
        $this->assertSame([$end, 'done'], $outcomes);
        $this->assertSame($runs, Notes::all());
        $this->assertStringContainsString('vtq rolled back a transaction', $this->log());
    }

    public function testLocksChainsAndBatchesSurviveAnEarlyReturn(): void
    {
        $job = fn (string $name) => new OverlapProbe($name, action: 'return with a row lock', tries: 1);
        Bus::chain([$job('a'), Bus::batch([$job('b')]), $job('c')])->dispatch();

        $this->assertDrainsWith('a b c');
    }

    #[TestWith(['leave a transaction open', 'a LogicException'])]
    #[TestWith(['fail in an open transaction', 'a DomainException'])]
    #[TestWith(['fail in a transaction', 'a DomainException'])]
    public function testLostWritesAndFailuresReachTheBatch(string $action, string $notes): void
    {
        $batch = Bus::batch([new Probe('a', action: $action, tries: 1)])->dispatch();
        $this->runOneWorker();

        $this->assertSame($notes, Notes::all());
        $this->assertSame([1, 1], [$batch->fresh()->failedJobs, app('queue.failer')->count()]);
    }

    public function testAReleaseSurvivesTheJobsOwnRollback(): void
    {
        Undecided::dispatch('begin release rollback');
        $this->runOneWorker();

        $this->assertSame('1 2', Notes::all());
    }

    public function testATestsOwnTransactionStaysOpen(): void
    {
        DB::beginTransaction();
        Probe::dispatch('a', action: 'return with a row lock');
        app('queue.worker')->runNextJob('vtq', 'default', new WorkerOptions());

        $this->assertSame([1, 'a', 0], [DB::transactionLevel(), Notes::all(), Queue::size()]);
    }

    public function testListenersMayWrapAJobInATransaction(): void
    {
        Probe::dispatch('a');
        $job = Queue::pop();
        DB::beginTransaction();
        $job->fire();
        DB::commit();

        $this->assertSame(['a', 0], [Notes::all(), Queue::size()]);
    }

    public function testATransactionOfAFailureCallbackEnds(): void
    {
        Bus::chain([new Probe('a', failures: 1, tries: 1)])->catch(static fn () => DB::beginTransaction())->dispatch();
        Probe::dispatch('b');
        $this->runOneWorker();

        $this->assertSame('a b', Notes::all());
    }
}
