<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Console\Events\CommandStarting;
use Illuminate\Database\Events\DatabaseRefreshed;
use Illuminate\Database\Events\MigrationsStarted;
use Illuminate\Database\Events\NoPendingMigrations;
use Illuminate\Database\Events\SchemaDumped;
use Illuminate\Database\Migrations\Migrator;
use Illuminate\Support\Facades\App;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\File;
use Symfony\Component\Console\Input\InputInterface;

/**
 * Makes Laravel's schema commands cover vtq. A migration file would run only once, and so would miss upgrades.
 *
 * @internal
 */
final class Migrations
{
    private ?InputInterface $input = null;

    /** @var array<string, string> when the latest migration began, by database connection */
    private array $startedAt = [];

    /** `migrate:refresh --step` also fires DatabaseRefreshed, although it keeps most tables. */
    private bool $wasEmpty = false;

    private bool $hasLoadedDump = false;

    public function rememberDump(): void
    {
        $this->hasLoadedDump = true;
    }

    /** The other events do not carry the command's options. */
    public function rememberInput(CommandStarting $event): void
    {
        $this->input = $event->input;
    }

    public function install(MigrationsStarted|NoPendingMigrations $event): void
    {
        $options = $event instanceof MigrationsStarted ? $event->options : [];
        if ($event->method !== 'up' || ($options['pretend'] ?? $this->hasOption('--pretend'))) {
            return;
        }

        $migrator = App::make(Migrator::class);
        $this->wasEmpty = $this->hasLoadedDump || $migrator->getRepository()->getRan() === [];
        $this->hasLoadedDump = false;
        foreach (Settings::all() as $config) {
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
        if ($startedAt === null || ! $this->wasEmpty) {
            return;
        }

        $database = new Database($connection);
        foreach ($database->queues() as $queue) {
            (new QueuedJobs($database))->cancel($queue, ['sent_before' => $startedAt]);
        }
        (new DeadLetters($database))->purge(['dead_before' => $startedAt]);
    }

    /** Laravel has no setting that excludes a schema, so the dump is made again. */
    public function omitFromDump(SchemaDumped $event): void
    {
        if ($event->connection->getDriverName() !== 'pgsql' || ! (new Database($event->connection))->isInstalled()) {
            return;
        }

        $setting = config('database.migrations', 'migrations');
        $table = is_array($setting) ? $setting['table'] ?? 'migrations' : $setting;
        (new SchemaDump($event->connection))
            ->withMigrationTable($this->hasOption('--without-migration-data') ? null : $table)
            ->dump($event->connection, $event->path);
    }

    private function hasOption(string $name): bool
    {
        return $this->input?->hasParameterOption($name) ?? false;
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
