<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Console\Events\CommandStarting;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Database\Events\ConnectionEstablished;
use Illuminate\Database\Events\DatabaseRefreshed;
use Illuminate\Database\Events\MigrationsStarted;
use Illuminate\Database\Events\NoPendingMigrations;
use Illuminate\Database\Events\QueryExecuted;
use Illuminate\Database\Events\SchemaDumped;
use Illuminate\Database\Events\SchemaLoaded;
use Illuminate\Queue\Connectors\ConnectorInterface;
use Illuminate\Queue\Events\JobAttempted;
use Illuminate\Queue\Events\JobExceptionOccurred;
use Illuminate\Queue\Events\JobTimedOut;
use Illuminate\Queue\Events\UniqueJobSkipped;
use Illuminate\Queue\Events\WorkerStarting;
use Illuminate\Queue\Events\WorkerStopping;
use Illuminate\Queue\Failed\FailedJobProviderInterface;
use Illuminate\Queue\QueueManager;
use Illuminate\Support\Facades\Config;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\ServiceProvider;

/**
 * Registers the queue driver "vtq", and a connection of that name unless the application has configured one. The hooks
 * into locks, migrations and failed jobs are always added, because any code may call onConnection('vtq').
 */
final class VtqServiceProvider extends ServiceProvider implements ConnectorInterface
{
    /** @var array<int, Consumer> those that have read a queue. Octane connects again for each request. */
    private array $consumers = [];

    private Connections $connections;

    private Console $console;

    public function register(): void
    {
        if (Settings::all() === [] && config('queue.connections.vtq') === null) {
            config(['queue.connections.vtq' => ['driver' => 'vtq', 'queue' => 'default']]);
        }

        $this->connections = new Connections();
        $this->console = new Console();
        $this->app->instance(Console::class, $this->console);
        $this->callAfterResolving('queue', fn (QueueManager $manager) => $manager->addConnector('vtq', fn () => $this));
        $this->app->extend('queue.failer', fn (FailedJobProviderInterface $others) => new FailedJobs($others));
        // Another provider may select a tenant when it boots.
        CacheScope::rememberConfiguration();
    }

    public function boot(Dispatcher $events): void
    {
        $events->listen(CommandStarting::class, $this->noteCommand(...));
        // A worker fires this event before it opens its connection.
        $events->listen(WorkerStarting::class, function (WorkerStarting $event): void {
            Consumer::$workerTimeout = (int) $event->workerOptions->timeout;
        });

        $this->listenToMigrations($events);
        $this->listenToWorker($events);
        LockMacros::register();
        $events->listen(UniqueJobSkipped::class, [OrphanWarning::class, 'handle']);
        $this->app->booted(function (): void {
            $this->connections->mainName = Config::get('database.default');
        });
    }

    /** @param array<string, mixed> $config */
    public function connect(array $config): VtqQueue
    {
        $name = $config['connection'] ?? null;
        $database = new Database($name ? DB::connection($name) : $this->connections->forQueue());

        return new VtqQueue($database, $config, $this->addConsumer(...));
    }

    private function addConsumer(Consumer $consumer): void
    {
        $this->consumers[spl_object_id($consumer)] = $consumer;
    }

    private function noteCommand(CommandStarting $event): void
    {
        $this->console->command = $event;
        if ($event->command === 'queue:work') {
            Consumer::$workerBackoff = (string) $event->input->getParameterOption('--backoff', '0');
        }
        // Laravel has WorkerStarting since 12.18.
        if ($event->command === 'queue:work' && ! class_exists(WorkerStarting::class)) {
            Consumer::$workerTimeout = (int) $event->input->getOption('timeout');
        }
    }

    private function listenToMigrations(Dispatcher $events): void
    {
        $migrations = new Migrations($this->connections, $this->console);
        $events->listen(SchemaLoaded::class, $migrations->rememberDump(...));
        $events->listen([MigrationsStarted::class, NoPendingMigrations::class], $migrations->install(...));
        $events->listen(DatabaseRefreshed::class, $migrations->removeEarlierJobs(...));
        $events->listen(SchemaDumped::class, $migrations->omitFromDump(...));
        if ($this->app->runningUnitTests()) {
            $events->listen(QueryExecuted::class, (new Truncation($migrations))->handle(...));
        }
    }

    private function listenToWorker(Dispatcher $events): void
    {
        $events->listen(function (JobAttempted $event): void {
            $job = $event->job;
            if ($job instanceof VtqJob) {
                rescue($job->finish(...));
            }
        });
        $events->listen(function (JobExceptionOccurred $event): void {
            $job = $event->job;
            if ($job instanceof VtqJob) {
                $job->rememberError($event->exception);
            }
        });

        // A query also reveals a session that has started without the first event, or after a failed connect.
        $events->listen(function (ConnectionEstablished|QueryExecuted $event): void {
            foreach ($this->consumers as $consumer) {
                $consumer->presence->follow($event->connection);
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
