<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Facades\Log;
use Illuminate\Support\Facades\Queue;
use PDOException;

/**
 * Identifies a committed message for other processes. The queue name is vtq's.
 *
 * @internal
 */
final class Location
{
    /**
     * A transaction with an older snapshot cannot see the message. An archived job has ended in Laravel, or has called
     * delete() and is still running, so Laravel releases its lock.
     */
    private const WAS_REMOVED = <<<'SQL'
        SELECT outcome NOT IN ('waiting', 'running', 'failed') AND took IS NULL
            AND (current_setting('transaction_isolation') = 'read committed' OR now() > to_timestamp(?)) AS was_removed
        FROM vtq.outcomes(?, ARRAY[?::bigint])
        SQL;

    private function __construct(
        private readonly string $connection,
        private readonly string $databaseName,
        private readonly string $queue,
        private readonly int $id,
        private readonly float $committedAt,
    ) {
    }

    public static function of(VtqQueue $driver, string $queue, int $id): self
    {
        $databaseName = $driver->database->connection->getDatabaseName();

        return new self($driver->getConnectionName(), $databaseName, $queue, $id, microtime(true));
    }

    public static function decode(string $json): ?self
    {
        $fields = json_decode($json);
        if (! is_array($fields)) {
            return null;
        }

        [$connection, $databaseName, $queue, $id, $committedAt] = $fields;

        return new self($connection, $databaseName, $queue, $id, $committedAt);
    }

    public function encode(): string
    {
        return Database::json([$this->connection, $this->databaseName, $this->queue, $this->id, $this->committedAt]);
    }

    /** Returns false if that is unknown, or if the job has moved to another queue with its unique key. */
    public function wasRemoved(string ...$keys): bool
    {
        $driver = isset(Settings::all()[$this->connection]) ? Queue::connection($this->connection) : null;
        // Tenants can share a cache, and use one connection name for different databases.
        if (! $driver instanceof VtqQueue || $driver->database->connection->getDatabaseName() !== $this->databaseName) {
            return false;
        }

        try {
            return $this->hasLeftItsQueue($driver->database) && ! self::isKeyInUse($driver->database, ...$keys);
        } catch (PDOException $error) {
            // The error has aborted the caller's transaction.
            if ($driver->database->connection->transactionLevel() > 0) {
                throw $error;
            }

            Log::warning('vtq could not check the job that has a unique lock.', ['error' => $error->getMessage()]);

            return false;
        }
    }

    private static function isKeyInUse(Database $database, string ...$keys): bool
    {
        return (bool) $database->value(<<<'SQL'
            WITH readable AS MATERIALIZED (
                SELECT queue FROM jsonb_array_elements_text(?::jsonb) AS queue
                WHERE has_table_privilege(to_regclass(format('vtq.%I', queue)), 'SELECT')
            )
            SELECT EXISTS (
                SELECT FROM readable CROSS JOIN jsonb_array_elements_text(?::jsonb) AS wanted
                WHERE EXISTS (SELECT FROM vtq.keys(readable.queue, wanted))
            )
            SQL, Database::json($database->queues()), Database::json($keys));
    }

    private function hasLeftItsQueue(Database $database): bool
    {
        $bindings = [$this->committedAt, $this->queue, $this->id];
        $rows = $database->rowsIfQueueExists($this->queue, self::WAS_REMOVED, ...$bindings);

        return (bool) ($rows[0]->was_removed ?? true);
    }
}
