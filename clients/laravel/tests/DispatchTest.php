<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Support\Carbon;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\Group;
use PHPUnit\Framework\Attributes\TestWith;
use Vtq\Laravel\QueueName;
use Vtq\Laravel\Tests\Jobs\Nothing;
use Vtq\Laravel\Tests\Jobs\PriceProbe;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Support\Notes;
use Vtq\Laravel\Tests\Support\Scenario;

final class DispatchTest extends Scenario
{
    public function testAJobCommitsAndRollsBackWithItsData(): void
    {
        DB::beginTransaction();
        Probe::dispatch('lost');
        DB::rollBack();

        DB::beginTransaction();
        Probe::dispatch('a');
        $this->assertSame(1, Queue::size());
        Notes::add('data');
        DB::commit();

        $this->assertDrainsWith('data a');
    }

    public function testAQueueIsCreatedAgainAfterARollback(): void
    {
        DB::beginTransaction();
        Probe::dispatch('a')->onQueue('new');
        DB::rollBack();
        $this->assertSame(0, Queue::size('new'));

        Probe::dispatch('b')->onQueue('new');
        $this->assertSame(1, Queue::size('new'));
    }

    public function testAfterCommitWaitsForTheCommit(): void
    {
        DB::beginTransaction();
        Probe::dispatch('a')->afterCommit();
        Probe::dispatch('a')->onConnection('after_commit');
        $this->assertSame(0, Queue::size());
        DB::commit();

        $this->assertSame(2, Queue::size());
    }

    #[Group('since-13.25')]
    public function testBulkWaitsForTheCommit(): void
    {
        DB::beginTransaction();
        Queue::bulk([(new Probe('a'))->afterCommit(), new Probe('now')]);
        $this->assertSame(1, Queue::size());
        DB::commit();

        $this->assertSame(2, Queue::size());
    }

    public function testBulkIsOneStatement(): void
    {
        DB::enableQueryLog();
        Queue::bulk([...array_fill(0, 1100, new Probe('a')), (new Probe('b'))->delay(600)]);
        DB::disableQueryLog();

        $this->assertCount(1, DB::getQueryLog());
        $this->assertSame(1100, Queue::pendingSize());
        $this->assertSame(1101, Queue::clear());
    }

    #[Group('since-13.25')]
    public function testJobsAreListedByState(): void
    {
        $this->assertNull(Queue::creationTimeOfOldestPendingJob());
        Queue::bulk([new Probe('a'), new PriceProbe('b'), new Nothing()]);
        Probe::dispatch('c')->onQueue('App:High');
        Queue::pop()->release(600);
        Queue::pop();

        $this->assertSame([1, 1, 1], [Queue::pendingSize(), Queue::delayedSize(), Queue::reservedSize()]);
        $this->assertSame([4, 2], [Queue::totalSize(), Queue::totalPendingSize()]);
        $this->assertSame([1, 1], [Queue::totalDelayedSize(), Queue::totalReservedSize()]);
        $this->assertSame([Probe::class => 1], Queue::delayedJobs()->pluck('attempts', 'name')->all());
        $this->assertSame([PriceProbe::class => 1], Queue::reservedJobs()->pluck('attempts', 'name')->all());
        $this->assertSame(['App:High', 'default'], Queue::allPendingJobs()->pluck('queue')->all());
        $this->assertEquals(Queue::delayedJobs(), Queue::allDelayedJobs());
        $this->assertEquals(Queue::reservedJobs(), Queue::allReservedJobs());
        $this->assertIsInt(Queue::creationTimeOfOldestPendingJob());
    }

    public function testSimilarNamesHaveSeparateQueues(): void
    {
        $long = str_repeat('x', 47);
        $names = ['a.b', 'a_b', 'A_b', "a_b\n", 'a_b_dlq', '{é}', '7', $long, "{$long}x", QueueName::inVtq('a.b')];
        foreach ($names as $name) {
            Probe::dispatch('a')->onQueue($name);
        }

        $this->assertSame(array_fill(0, count($names), 1), array_map(Queue::size(...), $names));
    }

    public function testRandomNamesAreValidAndDistinct(): void
    {
        mt_srand($seed = 75);
        $parts = ['a', 'A', '0', '_', '-', '.', "\n", "\xff", 'é', '_dlq', '_archive', str_repeat('x', 23)];
        $origins = [];
        for ($case = 0; $case < 2000; $case++) {
            $name = implode(array_map(fn () => $parts[array_rand($parts)], range(0, mt_rand(0, 5))));
            $mapped = QueueName::inVtq($name);

            $valid = '/^[a-z0-9][a-z0-9_-]{0,46}(?<!_dlq|_archive)$/D';
            $this->assertMatchesRegularExpression($valid, $mapped, "seed $seed");
            $this->assertSame($name, $origins[$mapped] ??= $name, "seed $seed");
        }
    }

    public function testUnsupportedInputIsRejectedBeforeTheCommit(): void
    {
        $long = new Probe('a', timeout: 86400);
        config(['queue.connections.bad' => ['driver' => 'vtq', 'lease_margin' => '1m']]);
        $this->assertThrows('lease_margin is "1m"', fn () => Queue::connection('bad'));
        config(['queue.connections.bad' => ['driver' => 'vtq', 'connection' => 'sqlite']]);
        $this->assertThrows('vtq needs "pgsql"', fn () => Queue::connection('bad'));

        DB::beginTransaction();
        $this->assertThrows('is 86400 seconds', fn () => Queue::push($long->afterCommit()));
        $this->assertThrows('is 86400 seconds', fn () => Queue::bulk([new Probe('a'), $long]));
        $this->assertThrows('names no job', fn () => Queue::pushRaw('text'));
        DB::commit();

        $this->assertSame(0, Queue::size());
    }

    public function testDelaysFollowATestsClock(): void
    {
        Carbon::setTestNow(now()->addDay());
        Probe::dispatch('a')->delay(now()->addHour());
        $this->assertNull(Queue::pop());

        Carbon::setTestNow(now()->addHours(2));
        $this->assertNotNull(Queue::pop());
    }

    #[Group('since-12.32')]
    public function testADeduplicationIdIsRejected(): void
    {
        $this->assertThrows('deduplication ID', fn () => Probe::dispatch('a')->withDeduplicator('md5'));
    }

    #[TestWith(['database'])]
    #[TestWith(['vtq'])]
    public function testDelaysFollowAClockInThePast(string $connection): void
    {
        $queue = Queue::connection($connection);
        Carbon::setTestNow('2020-01-01 12:00');
        $queue->later(600, new Probe('a'));
        $this->assertNull($queue->pop());

        Carbon::setTestNow('2020-01-01 12:10');
        $queue->pop()->release(600);
        Carbon::setTestNow('2020-01-01 12:19');
        $this->assertNull($queue->pop());

        Carbon::setTestNow();
        $this->assertNotNull($queue->pop());
    }
}
