<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Database\Connection;
use Illuminate\Database\Events\DatabaseRefreshed;
use Illuminate\Database\Events\MigrationsStarted;
use Illuminate\Database\Events\NoPendingMigrations;
use Illuminate\Database\Events\SchemaDumped;
use Illuminate\Support\Facades\App;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\File;

/**
 * Makes Laravel's schema commands cover vtq. A migration file would run only once, and so would miss upgrades.
 *
 * @internal
 */
final class Migrations
{
    /** @var array<string, string> when the latest migration began, by database connection */
    private array $startedAt = [];

    /** `migrate:refresh --step` also fires DatabaseRefreshed, although it keeps most tables. */
    private bool $wasEmpty = false;

    private bool $hasLoadedDump = false;

    public function __construct(private readonly Connections $connections, private readonly Console $console)
    {
    }

    public function rememberDump(): void
    {
        $this->hasLoadedDump = true;
    }

    public function install(MigrationsStarted|NoPendingMigrations $event): void
    {
        $options = $event instanceof MigrationsStarted ? $event->options : [];
        if ($event->method !== 'up' || ($options['pretend'] ?? $this->console->hasOption('--pretend'))) {
            return;
        }

        $migrator = App::make('migrator');
        $this->wasEmpty = $this->hasLoadedDump || $migrator->getRepository()->getRan() === [];
        $this->hasLoadedDump = false;
        foreach (Settings::withDatabase() as $config) {
            $connection = $migrator->resolveConnection($config['connection'] ?? null);
            // Tests often migrate SQLite, and use the driver "sync".
            if ($connection->getDriverName() === 'pgsql') {
                $database = new Database($connection);
                $this->runScript($database);
                $database->ensureQueue(QueueName::inVtq((new Settings($config))->queue));
                $this->startedAt[$connection->getName()] = $database->now();
            }
        }
    }

    /** Earlier jobs refer to rows that are gone. Those that the new migrations have dispatched stay. */
    public function removeEarlierJobs(DatabaseRefreshed $event): void
    {
        $connection = DB::connection($event->database);
        $startedAt = $this->startedAt[(string) $connection->getName()] ?? null;
        if ($startedAt !== null && $this->wasEmpty) {
            $this->removeJobs($connection, $startedAt);
        }
    }

    /** Removes the queued and failed jobs that belong to a connection's tables. */
    public function removeJobs(Connection $connection, string $before): void
    {
        if ($this->connections->hasSeparateTables($connection)) {
            return;
        }

        $database = new Database($connection);
        foreach ($database->queues() as $queue) {
            (new QueuedJobs($database))->cancel($queue, ['sent_before' => $before]);
        }
        (new DeadLetters($database))->purge(['dead_before' => $before]);
    }

    /** Laravel has no setting that excludes a schema, so the dump is made again. */
    public function omitFromDump(SchemaDumped $event): void
    {
        if (! Database::isInstalledIn($event->connection)) {
            return;
        }

        $setting = config('database.migrations', 'migrations');
        $table = is_array($setting) ? $setting['table'] ?? 'migrations' : $setting;
        (new SchemaDump($event->connection))
            ->withMigrationTable($this->console->hasOption('--without-migration-data') ? null : $table)
            ->dump($event->connection, $event->path);
    }

    private function runScript(Database $database): void
    {
        $script = File::get(dirname(__DIR__) . '/schema.sql');
        $connection = $database->connection;
        $connection->transaction(function () use ($connection, $script): void {
            if ($connection->transactionLevel() === 1) {
                $connection->statement('SET TRANSACTION ISOLATION LEVEL READ COMMITTED');
            }
            // Laravel's own methods would copy the whole script into the query log and into any error.
            $connection->getPdo()->exec($script);
        });
    }
}
