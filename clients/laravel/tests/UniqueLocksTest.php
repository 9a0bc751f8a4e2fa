<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Bus\UniqueLock;
use Illuminate\Console\Scheduling\Schedule;
use Illuminate\Events\CallQueuedListener;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Event;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\Attributes\Group;
use Vtq\Laravel\Tests\Jobs\PriceProbe;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Jobs\UniqueBroadcast;
use Vtq\Laravel\Tests\Jobs\UniqueListener;
use Vtq\Laravel\Tests\Jobs\UniqueProbe;
use Vtq\Laravel\Tests\Support\Scenario;

final class UniqueLocksTest extends Scenario
{
    public static function setUpBeforeClass(): void
    {
        Event::listen('unique', UniqueListener::class);
    }

    /** @return array<string, array{callable}> */
    public static function dispatchers(): array
    {
        // Laravel has unique listeners since 12.50.
        $hasListeners = method_exists(CallQueuedListener::class, 'shouldBeUnique');

        return [
            'job' => [fn () => UniqueProbe::dispatch('a')],
            'job until processing' => [fn () => PriceProbe::dispatch('a')],
            'job with a chain' => [fn () => UniqueProbe::dispatch('a')->chain([new Probe('b')])],
            'job without Queueable' => [fn () => dispatch(new UniqueListener())],
            ...$hasListeners ? ['listener' => [fn () => event('unique')]] : [],
            'broadcast' => [fn () => event(new UniqueBroadcast())],
            'scheduled job' => [fn () => (new Schedule())->job(new UniqueProbe('a'))->run(app())],
        ];
    }

    #[DataProvider('dispatchers')]
    public function testALockEndsWithItsMessage(callable $dispatch): void
    {
        $removals = [
            "SELECT vtq.cancel('default', msg_id) FROM vtq.peek('default')",
            "SELECT vtq.cancel_all('default', '{}')",
            "SELECT vtq.dead_letter('default', msg_id, read_ct) FROM vtq.read('default')",
            "SELECT vtq.drop_queue('default')",
        ];
        DB::beginTransaction();
        $dispatch();
        DB::commit();

        foreach ($removals as $removal) {
            DB::select($removal);
            Cache::store('database')->flush();
            $this->assertSame(0, Queue::size(), $removal);
            $dispatch();
            $this->assertSame(1, Queue::size(), $removal);
            $dispatch();
            $this->assertSame(1, Queue::size(), $removal);
        }

        Queue::pop()->fire();
        $this->assertSame(0, DB::table('cache_locks')->count());
    }

    #[DataProvider('dispatchers')]
    #[Group('since-12.10')]
    public function testARollbackOrClearingReleasesALock(callable $dispatch): void
    {
        $dispatch();
        Queue::clear();
        foreach (['after_commit', 'vtq'] as $connection) {
            config(['queue.default' => $connection]);
            DB::beginTransaction();
            $dispatch();
            DB::rollBack();
        }
        $dispatch();

        $this->assertSame(1, Queue::size());
    }

    public function testAMovedJobKeepsItsLock(): void
    {
        UniqueProbe::dispatch('a');
        DB::select("SELECT vtq.create_queue('other')");
        DB::select("SELECT vtq.move_all('default', 'other', '{}')");
        UniqueProbe::dispatch('b');

        $this->assertSame([0, 1], [Queue::size(), Queue::size('other')]);
    }

    public function testALockStaysIfItsJobCannotBeChecked(): void
    {
        dispatch(new UniqueListener());
        DB::statement('ALTER FUNCTION vtq.outcomes RENAME TO hidden');
        try {
            dispatch(new UniqueListener());
        } finally {
            DB::statement('ALTER FUNCTION vtq.hidden RENAME TO outcomes');
        }

        $this->assertSame(1, Queue::size());
        $this->assertStringContainsString('vtq could not check the job', $this->log());
    }

    public function testAJobThatTookNoLockReleasesNone(): void
    {
        dispatch(new UniqueListener());
        DB::beginTransaction();
        Queue::push(new UniqueListener());
        DB::rollBack();
        dispatch(new UniqueListener());

        $this->assertSame(1, Queue::size());
    }

    public function testTheCopyOfAStartedJobDiscardsNoNewerOne(): void
    {
        PriceProbe::dispatch('a');
        $job = Queue::pop();
        $job->fire();
        $job->release();
        PriceProbe::dispatch('b');

        $this->assertSame(2, Queue::size());
    }

    public function testALockCoversOtherQueuesUntilItsJobEnds(): void
    {
        UniqueProbe::dispatch('a');
        UniqueProbe::dispatch('while waiting')->onQueue('other');
        $job = Queue::pop();
        UniqueProbe::dispatch('while running')->onQueue('other');
        $job->delete();
        UniqueProbe::dispatch('after delete')->onQueue('other');

        $this->assertSame(0, Queue::size('other'));
    }

    public function testAJobWithTheKeyOfAnEarlierReleaseKeepsItsLock(): void
    {
        PriceProbe::dispatch('a');
        DB::update('UPDATE vtq."default" SET unique_key = ?', [UniqueLock::getKey(new PriceProbe('a'))]);
        PriceProbe::dispatch('b');
        $this->assertStringNotContainsString('WARNING', $this->log());

        DB::select("SELECT vtq.create_queue('other')");
        DB::select("SELECT vtq.move_all('default', 'other', '{}')");
        PriceProbe::dispatch('c');
        $this->assertSame([0, 1], [Queue::size(), Queue::size('other')]);
    }
}
