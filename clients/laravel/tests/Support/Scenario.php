<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Support;

use Illuminate\Support\Carbon;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\File;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\TestCase;
use Symfony\Component\Process\Exception\ProcessSignaledException;
use Symfony\Component\Process\Process;
use Throwable;

/** A test with empty queues. While it waits, two workers run, and are restarted as by a supervisor. */
abstract class Scenario extends TestCase
{
    protected const ARTISAN = [PHP_BINARY, '-d', 'memory_limit=256M', __DIR__ . '/../artisan.php'];

    /** @var array<int, Process> */
    protected array $workers = [];

    /** @var list<string> */
    protected array $workerFlags = [];

    protected function setUp(): void
    {
        DB::select('SELECT vtq.drop_queue(queue_name) FROM vtq.metrics_all()');
        DB::select("SELECT vtq.create_queue('default')");
        DB::statement('TRUNCATE notes, cache, cache_locks, failed_jobs, jobs');
        Cache::store('file')->flush();
        File::delete(storage_path('gate'));
        File::put(storage_path('logs/laravel.log'), '');
    }

    protected function tearDown(): void
    {
        Carbon::setTestNow();
        DB::rollBack(0);
        foreach ($this->workers as $worker) {
            $worker->stop(0, SIGKILL);
        }
    }

    /** Waits without starting workers. */
    protected function waitUntil(callable $condition): void
    {
        retry(600, fn () => throw_unless($condition(), 'The wait timed out.'), 100);
    }

    protected function workUntil(callable $condition): void
    {
        $deadline = time() + 60;
        while (! $condition()) {
            if (time() > $deadline) {
                $this->fail('The wait timed out. Notes: ' . Notes::all() . "\n" . substr($this->log(), 0, 2000));
            }
            foreach ([0, 1] as $slot) {
                if (! isset($this->workers[$slot]) || ! $this->workers[$slot]->isRunning()) {
                    $command = [...self::ARTISAN, 'queue:work', '--sleep=0.1', ...$this->workerFlags];
                    $this->workers[$slot] = (new Process($command, timeout: null))->disableOutput();
                    $this->workers[$slot]->start();
                }
            }
            usleep(100_000);
        }
    }

    /** Also stops the workers, because failed() runs after the job has left its queue. */
    protected function drain(?string $queue = null): void
    {
        $this->workUntil(fn () => Queue::size($queue) === 0);
        foreach ($this->workers as $worker) {
            $worker->stop(60);
        }
    }

    /** Runs one worker until no job is ready, or until it is killed. */
    protected function runOneWorker(): void
    {
        $worker = new Process([...self::ARTISAN, 'queue:work', '--stop-when-empty', '--sleep=0']);
        try {
            $worker->run();
        } catch (ProcessSignaledException $error) {
            $this->assertSame(SIGKILL, $error->getSignal());
        }
    }

    protected function assertDrainsWith(string $notes): void
    {
        $this->drain();
        $this->assertSame($notes, Notes::all(), substr($this->log(), 0, 2000));
    }

    protected function assertThrows(string $text, callable $action): void
    {
        $this->assertStringContainsString($text, (string) rescue(function () use ($action): void {
            $action();
        }, fn (Throwable $error) => $error->getMessage(), report: false));
    }

    protected function openGate(): void
    {
        touch(storage_path('gate'));
    }

    protected function log(): string
    {
        return File::get(storage_path('logs/laravel.log'));
    }

    protected function artisan(string ...$arguments): string
    {
        return (new Process([...self::ARTISAN, ...$arguments]))->mustRun()->getOutput();
    }

    /** @return list<mixed> a column of the first job's history */
    protected function history(string $column): array
    {
        return array_column(DB::select("SELECT * FROM vtq.attempts('default', 1)"), $column);
    }
}
