<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Console\Events\CommandStarting;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Database\Events\DatabaseRefreshed;
use Illuminate\Database\Events\MigrationsStarted;
use Illuminate\Database\Events\NoPendingMigrations;
use Illuminate\Database\Events\SchemaDumped;
use Illuminate\Database\Events\SchemaLoaded;
use Illuminate\Queue\Connectors\ConnectorInterface;
use Illuminate\Queue\Events\JobExceptionOccurred;
use Illuminate\Queue\Events\JobTimedOut;
use Illuminate\Queue\Events\UniqueJobSkipped;
use Illuminate\Queue\Events\WorkerStarting;
use Illuminate\Queue\Events\WorkerStopping;
use Illuminate\Queue\Failed\FailedJobProviderInterface;
use Illuminate\Queue\QueueManager;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\ServiceProvider;

/** Registers the queue driver "vtq", and a connection of that name unless the application has configured one. */
final class VtqServiceProvider extends ServiceProvider implements ConnectorInterface
{
    /** @var list<Consumer> */
    private array $consumers = [];

    public function register(): void
    {
        if (Settings::all() === [] && config('queue.connections.vtq') === null) {
            config(['queue.connections.vtq' => ['driver' => 'vtq', 'queue' => 'default']]);
        }

        $this->callAfterResolving('queue', fn (QueueManager $manager) => $manager->addConnector('vtq', fn () => $this));
        $this->app->extend('queue.failer', fn (FailedJobProviderInterface $others) => new FailedJobs($others));
    }

    public function boot(Dispatcher $events): void
    {
        $this->listenToMigrations($events);
        $this->listenToWorker($events);
        TrackedLock::register();
        $events->listen(UniqueJobSkipped::class, [UniqueLocks::class, 'warnIfOrphaned']);
    }

    /** @param array<string, mixed> $config */
    public function connect(array $config): VtqQueue
    {
        $driver = new VtqQueue(new Database(DB::connection($config['connection'] ?? null)), $config);
        $this->consumers[] = $driver->consumer;

        return $driver;
    }

    private function listenToMigrations(Dispatcher $events): void
    {
        $migrations = new Migrations();
        $events->listen(CommandStarting::class, $migrations->rememberInput(...));
        $events->listen(SchemaLoaded::class, $migrations->rememberDump(...));
        $events->listen([MigrationsStarted::class, NoPendingMigrations::class], $migrations->install(...));
        $events->listen(DatabaseRefreshed::class, $migrations->removeEarlierJobs(...));
        $events->listen(SchemaDumped::class, $migrations->omitFromDump(...));
    }

    private function listenToWorker(Dispatcher $events): void
    {
        $events->listen(function (WorkerStarting $event): void {
            Consumer::$workerTimeout = (int) $event->workerOptions->timeout;
        });
        $events->listen(function (JobExceptionOccurred $event): void {
            $job = $event->job;
            if ($job instanceof VtqJob) {
                $job->rememberError($event->exception);
            }
        });

        // An exception from these two listeners would keep Laravel from killing a job that has timed out.
        $events->listen(function (JobTimedOut $event): void {
            $job = $event->job;
            if ($job instanceof VtqJob) {
                rescue($job->recordTimeout(...));
            }
        });
        $events->listen(WorkerStopping::class, function (): void {
            foreach ($this->consumers as $consumer) {
                rescue($consumer->leave(...), report: false);
            }
        });

        // A worker with --once fires no WorkerStopping.
        $this->app->terminating(function (): void {
            foreach ($this->consumers as $consumer) {
                $consumer->statistics->report();
            }
        });
    }
}
