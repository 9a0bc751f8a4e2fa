<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Bus\UniqueLock;
use Illuminate\Queue\Events\UniqueJobSkipped;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Event;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\Group;
use PHPUnit\Framework\Attributes\TestWith;
use Vtq\Laravel\Tests\Jobs\DebouncedProbe;
use Vtq\Laravel\Tests\Jobs\EncryptedProbe;
use Vtq\Laravel\Tests\Jobs\ExpiringProbe;
use Vtq\Laravel\Tests\Jobs\LateMiddlewareProbe;
use Vtq\Laravel\Tests\Jobs\OverlapProbe;
use Vtq\Laravel\Tests\Jobs\PriceProbe;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Jobs\UniqueProbe;
use Vtq\Laravel\Tests\Support\Notes;
use Vtq\Laravel\Tests\Support\Scenario;

final class KeysTest extends Scenario
{
    public function testAJobStaysUniqueDuringItsBackoff(): void
    {
        $this->failOnce(new UniqueProbe('a', failures: 1));
        UniqueProbe::dispatch('b');

        $this->assertAfterBackoff('a a');
        $this->assertStringNotContainsString('WARNING', $this->log());
    }

    public function testAJobStaysUniqueAfterItsLockExpires(): void
    {
        $this->failOnce(new ExpiringProbe('a', failures: 1));
        $this->workUntil(fn () => DB::table('cache_locks')->max('expiration') < time());
        ExpiringProbe::dispatch('b');

        $this->assertAfterBackoff('a a');
        $this->assertStringContainsString('vtq skipped a unique job', $this->log());
    }

    public function testAUniqueJobCanChainItsSuccessor(): void
    {
        UniqueProbe::dispatch('a', action: 'chain a successor');

        $this->assertDrainsWith('a next');
    }

    public function testAUniqueJobCanDispatchItsSuccessorOnlyAfterReleasingItsLock(): void
    {
        UniqueProbe::dispatch('a', action: 'dispatch a duplicate');
        $this->drain();
        UniqueProbe::dispatch('b', action: 'unlock and dispatch');

        $this->assertDrainsWith('a b next');
    }

    public function testANewerJobSupersedesAStaleRetry(): void
    {
        $this->failOnce(new PriceProbe('1000', failures: 1));
        PriceProbe::dispatch('1200');

        $this->assertAfterBackoff('1000 1200');
    }

    #[Group('since-12.32')]
    public function testAGroupKeepsItsOrderAcrossARetry(): void
    {
        $this->failOnce((new OverlapProbe('a', failures: 1))->onGroup('account'));
        OverlapProbe::dispatch('b')->onGroup('account');
        Probe::dispatch('other');
        $this->workUntil(fn () => str_contains(Notes::all(), 'other'));

        $this->assertAfterBackoff('a other a b');
    }

    #[Group('since-13.6')]
    public function testDebouncingDropsTheRetry(): void
    {
        $this->failOnce(new DebouncedProbe('a', failures: 1));
        DebouncedProbe::dispatch('b');

        $this->assertAfterBackoff('a b');
    }

    public function testWaitingForAnOverlapUsesNoAttempt(): void
    {
        OverlapProbe::dispatch('a', action: 'wait');
        $this->workUntil(Notes::all(...));
        OverlapProbe::dispatch('b', tries: 1);
        Probe::dispatch('other');
        $this->workUntil(fn () => str_contains(Notes::all(), 'other'));
        $this->openGate();

        $this->assertDrainsWith('a other b');
    }

    public function testMiddlewareMayDependOnTheRunningJob(): void
    {
        LateMiddlewareProbe::dispatch('a');

        $this->assertDrainsWith('a');
    }

    #[Group('since-13.25')]
    public function testAJobThatVtqSkipsFiresTheEventAndLeavesNoLock(): void
    {
        UniqueProbe::dispatch('a');
        Cache::store('file')->flush();
        Event::fakeFor(function (): void {
            UniqueProbe::dispatch('b');
            Event::assertDispatchedTimes(UniqueJobSkipped::class, 1);
        });
        $this->drain();
        UniqueProbe::dispatch('c');

        $this->assertDrainsWith('a c');
    }

    public function testClearingAQueueReleasesItsLocks(): void
    {
        UniqueProbe::dispatch('a')->delay(600);
        EncryptedProbe::dispatch('a');
        $this->assertStringContainsString('Cleared 2 jobs', $this->artisan('queue:clear'));
        UniqueProbe::dispatch('b');
        EncryptedProbe::dispatch('b');

        $this->assertDrainsWith('b b');
    }

    #[Group('since-12.10')]
    public function testARollbackOrARejectionReleasesTheLock(): void
    {
        DB::beginTransaction();
        UniqueProbe::dispatch('a');
        DB::rollBack();
        $this->assertThrows('timeout', fn () => UniqueProbe::dispatch('b', timeout: 86400));
        UniqueProbe::dispatch('c');

        $this->assertDrainsWith('c');
    }

    #[Group('since-13.25')]
    public function testALockWhoseJobWasNeverSentIsReported(): void
    {
        app(UniqueLock::class)->acquire(new UniqueProbe('a'));
        UniqueProbe::dispatch('b');

        $this->assertSame(1, preg_match('/WARNING.*"lock":(".*?")/', $this->log(), $match));
        Cache::store('file')->lock(json_decode($match[1]))->forceRelease();
        UniqueProbe::dispatch('c');
        $this->assertDrainsWith('c');
    }

    #[Group('since-12.32')]
    public function testLongAndBinaryKeysStayDistinct(): void
    {
        foreach ([str_repeat('x', 1024), str_repeat('x', 1025), str_repeat('x', 1026), "\0a", "\0b"] as $id) {
            $job = new UniqueProbe('a');
            $job->uniqueId = $id;
            dispatch($job)->onGroup($id);
        }

        $this->assertDrainsWith('a a a a a');
    }

    public function testForceReleaseAdmitsOneMoreJob(): void
    {
        UniqueProbe::dispatch('a');
        Cache::store('file')->lock(UniqueLock::getKey(new UniqueProbe('a')))->forceRelease();
        UniqueProbe::dispatch('b');
        UniqueProbe::dispatch('c');
        $this->runOneWorker();

        $this->assertSame('a b', Notes::all());
    }

    public function testForceReleaseAppliesOnlyToAnEarlierJob(): void
    {
        $lock = Cache::lock(UniqueLock::getKey(new PriceProbe('a')));
        $lock->forceRelease();
        $this->runOneWorker();
        PriceProbe::dispatch('a');
        DB::table('cache_locks')->whereLike('key', '%laravel_unique_job%')->delete();
        PriceProbe::dispatch('b');
        $this->assertSame(1, Queue::size());

        $lock->forceRelease();
        PriceProbe::dispatch('c');
        $this->assertSame(2, Queue::size());
    }

    #[TestWith([1])]
    #[TestWith([2])]
    public function testATimeoutReleasesTheLockOfWithoutOverlapping(int $tries): void
    {
        OverlapProbe::dispatch('a', action: 'wait in a transaction', tries: $tries, timeout: 2);
        $this->runOneWorker();
        $this->openGate();
        OverlapProbe::dispatch('later', tries: 1);
        $this->drain();

        $this->assertStringContainsString('later', Notes::all());
    }

    public function testATimeoutKeepsTheLockIfAProgramStillRuns(): void
    {
        OverlapProbe::dispatch('a', action: 'time out in a program', tries: 1);
        $this->runOneWorker();

        $this->assertSame(1, DB::table('cache_locks')->count());
        $this->assertStringContainsString('a child process runs', $this->log());
    }

    public function testATimeoutLeavesTheLockOfAnotherJob(): void
    {
        OverlapProbe::dispatch('a', action: 'wait', tries: 1);
        $this->workUntil(Notes::all(...));
        DB::table('cache_locks')->update(['owner' => 'another job']);
        foreach ($this->workers as $worker) {
            $worker->signal(SIGALRM);
        }

        $this->waitUntil(fn () => Notes::all() === 'a TimeoutExceededException');
        $this->assertSame('another job', DB::table('cache_locks')->value('owner'));
    }

    private function failOnce(Probe $job): void
    {
        $job->backoff = 600;
        dispatch($job);
        $this->workUntil(fn () => $this->history('outcome') === ['failed']);
    }

    private function assertAfterBackoff(string $notes): void
    {
        DB::select("SELECT vtq.run_now('default', 1)");
        $this->assertDrainsWith($notes);
    }
}
