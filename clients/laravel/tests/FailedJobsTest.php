<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use DomainException;
use Illuminate\Support\Carbon;
use Illuminate\Support\Facades\Artisan;
use Illuminate\Support\Facades\Bus;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use Symfony\Component\Process\Process;
use Vtq\Laravel\Tests\Jobs\Nothing;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Jobs\UniqueProbe;
use Vtq\Laravel\Tests\Support\Notes;
use Vtq\Laravel\Tests\Support\Scenario;

final class FailedJobsTest extends Scenario
{
    public function testLaravelsCommandsWorkOnDeadLetters(): void
    {
        $this->workerFlags = ['--queue=App:High'];
        Probe::dispatch('a', failures: 1, tries: 1)->onQueue('App:High');
        $this->drain('App:High');
        $this->artisan('queue:retry', '--queue=App:High');
        $this->drain('App:High');

        $job = collect(app('queue.failer')->all())->sole();
        $this->assertStringContainsString(Probe::class, $this->artisan('queue:failed'));
        $this->assertSame('a DomainException a DomainException', Notes::all());
        $this->assertSame(['vtq', 'App:High'], [$job->connection, $job->queue]);
        $this->assertSame(0, DB::table('failed_jobs')->count());

        $this->artisan('queue:prune-failed');
        $this->artisan('queue:flush', '--hours=1');
        $this->assertSame(1, app('queue.failer')->count('vtq', 'App:High'));
        $this->artisan('queue:forget', $job->id);
        $this->assertSame([], app('queue.failer')->all());
    }

    public function testAJobThatFailsAgainDuringItsRetryIsKept(): void
    {
        $job = $this->failedJob(new Probe('a'));
        Queue::pushRaw($job->payload, $job->queue);
        $this->assertThrows('no longer a dead letter', fn () => Queue::pushRaw($job->payload, $job->queue));
        Queue::pop()->fail(new DomainException());
        app('queue.failer')->forget($job->id);

        $this->assertSame([$job->id], app('queue.failer')->ids());
    }

    public function testARetryRenewsTheDeadline(): void
    {
        Carbon::setTestNow(now()->subDay());
        $job = $this->failedJob(new Probe('a', retryFor: 600));
        $this->artisan('queue:retry', $job->id);

        $this->assertDrainsWith('DomainException a');
    }

    public function testARetryFailsWhileTheKeyIsInUse(): void
    {
        $job = $this->failedJob(new UniqueProbe('a'));
        UniqueProbe::dispatch('b');

        $this->assertThrows('VT007', fn () => $this->artisan('queue:retry', $job->id));
        $this->assertSame([$job->id], app('queue.failer')->ids());
    }

    public function testARetriedBatchFinishes(): void
    {
        $batch = Bus::batch([new Probe('a')])->allowFailures()->dispatch();
        Queue::pop()->fail(new DomainException());
        $this->artisan('queue:retry-batch', $batch->id);

        $this->assertDrainsWith('DomainException a');
        $this->assertTrue($batch->fresh()->finished());
    }

    public function testManyLettersAreListedBesideThoseOfOtherDrivers(): void
    {
        Queue::bulk(array_fill(0, 510, new Nothing()));
        DB::select("SELECT vtq.dead_letter('default', msg_id, read_ct) FROM vtq.read('default', qty => 510)");
        Probe::dispatch('a', failures: 1, tries: 1)->onConnection('database');
        $this->artisan('queue:work', 'database', '--once');

        $this->assertCount(511, array_unique(app('queue.failer')->ids()));
        $jobs = app('queue.failer')->all();
        $this->assertEquals($jobs, array_map(fn (object $job) => app('queue.failer')->find($job->id), $jobs));
        $this->artisan('queue:flush');
        $this->assertSame(0, app('queue.failer')->count());
    }

    public function testAnErrorMayContainAnyBytes(): void
    {
        Probe::dispatch('a', action: 'throw bytes', tries: 2);

        $this->assertDrainsWith('a a DomainException');
        $this->assertSame(["a\\0b\u{fffd}", "a\\0b\u{fffd}"], $this->history('error_message'));
    }

    public function testTheWebUiShowsAndRetriesAJob(): void
    {
        Probe::dispatch('a', failures: 2, tries: 2);
        $this->drain();
        $address = stream_socket_get_name(stream_socket_server('tcp://127.0.0.1:0'), false);
        $token = bin2hex(random_bytes(16));
        $header = "Authorization: Bearer $token";
        $request = fn (string $method, string $path) => @file_get_contents(
            "http://$address$path",
            context: stream_context_create(['http' => ['method' => $method, 'header' => $header]]),
        );

        $server = new Process([getenv('VTQ'), 'serve', $address, '--allow=read,act', "--token=$token"]);
        $server->start();
        try {
            $this->workUntil(fn () => $request('GET', '/readyz') !== false);
            $page = $request('GET', '/q/default/1');
            $this->assertStringContainsString(Probe::class, $page);
            $this->assertStringContainsString('DomainException: attempt 2', $page);
            $this->assertNotFalse($request('POST', '/q/default/1/redrive'));
        } finally {
            $server->stop(0, SIGKILL);
        }

        $this->assertDrainsWith('a a DomainException a a DomainException');
        $this->assertCount(1, app('queue.failer')->all());
    }

    public function testRetryingAllContinuesAfterADuplicate(): void
    {
        array_map($this->failedJob(...), [new UniqueProbe('a'), new UniqueProbe('b'), new Probe('c')]);
        $duplicate = app('queue.failer')->ids()[1];

        $this->assertStringContainsString("$duplicate remains a failed job", $this->artisan('queue:retry', 'all'));
        $this->assertSame(2, Queue::size());

        DB::beginTransaction();
        Artisan::call('queue:retry all');
        $this->assertSame([$duplicate], app('queue.failer')->ids());
    }

    public function testNoQueryIsCostlyEnoughToBeCompiled(): void
    {
        DB::enableQueryLog();
        $this->failedJob(new UniqueProbe('a'));
        Artisan::call('queue:retry all');
        UniqueProbe::dispatch('while the key is in use');
        Queue::clear();
        UniqueProbe::dispatch('b');
        UniqueProbe::dispatch('while the lock is in use');
        DB::select("SELECT vtq.cancel_all('default', '{}')");
        UniqueProbe::dispatch('after a cancellation');
        // The TypeScript package lists dead letters with this join.
        DB::select("SELECT * FROM vtq.dlq_find('default', '{}') AS d, vtq.dlq_show('default', d.msg_id) ORDER BY 1");
        DB::disableQueryLog();
        $queries = DB::getQueryLog();
        DB::flushQueryLog();

        foreach ($queries as ['query' => $sql, 'bindings' => $bindings]) {
            $plan = json_decode(DB::scalar("EXPLAIN (FORMAT JSON) $sql", $bindings), true)[0]['Plan'];
            $this->assertLessThan((float) DB::scalar('SHOW jit_above_cost'), $plan['Total Cost'], $sql);
        }
    }

    private function failedJob(Probe $job): object
    {
        dispatch($job);
        Queue::pop()->fail(new DomainException());

        return app('queue.failer')->all()[0];
    }
}
