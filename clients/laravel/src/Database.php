<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Database\Connection;
use Illuminate\Database\QueryException;
use Illuminate\Support\Facades\App;
use InvalidArgumentException;
use ReflectionProperty;
use stdClass;

/**
 * Calls vtq's functions on the application's connection. Queue names are vtq's.
 *
 * @internal
 */
final class Database
{
    /** Pdo\Pgsql::ATTR_DISABLE_PREPARES. PHP 8.3 lacks that name, and 8.5 deprecates the older one. */
    private const DISABLE_PREPARES = 1000;

    private const MISSING_SCHEMA = '3F000';
    private const MISSING_FUNCTION = '42883';
    private const NO_PRIVILEGE = '42501';
    private const LOCK_TIMEOUT = '55P03';

    public function __construct(public readonly Connection $connection)
    {
        if ($connection->getDriverName() !== 'pgsql') {
            throw new InvalidArgumentException(sprintf(
                'The database connection "%s" has the driver "%s", but vtq needs "pgsql".',
                (string) $connection->getName(),
                $connection->getDriverName(),
            ));
        }
    }

    public static function json(mixed $value): string
    {
        return json_encode($value, JSON_THROW_ON_ERROR | JSON_INVALID_UTF8_SUBSTITUTE);
    }

    /** @return list<stdClass> */
    public function rows(string $sql, mixed ...$bindings): array
    {
        $this->connection->reconnectIfMissingConnection();
        $pdo = $this->connection->getPdo();
        $previous = $pdo->getAttribute(self::DISABLE_PREPARES);
        // A named statement takes three round trips: prepare, execute and deallocate. An unnamed one takes one.
        $pdo->setAttribute(self::DISABLE_PREPARES, true);
        try {
            return $this->connection->selectFromWriteConnection($sql, $bindings);
        } catch (QueryException $error) {
            throw $error->getCode() === self::MISSING_SCHEMA ? $this->notInstalled($error) : $error;
        } finally {
            $pdo->setAttribute(self::DISABLE_PREPARES, $previous);
        }
    }

    public function value(string $sql, mixed ...$bindings): mixed
    {
        return array_values((array) ($this->rows($sql, ...$bindings)[0] ?? []))[0] ?? null;
    }

    /** Like value(), but an error leaves the caller's transaction usable. */
    public function valueInSavepoint(string $sql, mixed ...$bindings): mixed
    {
        $query = fn (): mixed => $this->value($sql, ...$bindings);

        return $this->connection->transactionLevel() > 0 ? $this->connection->transaction($query) : $query();
    }

    /**
     * For a query that the caller can do without. A role that may only send cannot inspect a queue, and the schema may
     * be older than this package.
     */
    public function valueOrNull(string $sql, mixed ...$bindings): mixed
    {
        try {
            return $this->valueInSavepoint($sql, ...$bindings);
        } catch (QueryException $error) {
            $tolerated = [self::NO_PRIVILEGE, self::LOCK_TIMEOUT, self::MISSING_FUNCTION];

            return in_array($error->getCode(), $tolerated, true) ? null : throw $error;
        }
    }

    /** Rolls back, and returns whether that has discarded writes or an error. Row locks do not count. */
    public function rollBackTo(int $level): bool
    {
        $sql = "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock'";
        $written = rescue(fn () => $this->value($sql), report: false);
        $this->connection->rollBack($level);

        return $written !== $this->value($sql);
    }

    /** Laravel has such callbacks since 12.10. */
    public static function afterRollBack(callable $callback): void
    {
        $transactions = App::make('db.transactions');
        if (method_exists($transactions, 'addCallbackForRollback')) {
            $transactions->addCallbackForRollback($callback);
        }
    }

    public static function isInstalledIn(Connection $connection): bool
    {
        return $connection->getDriverName() === 'pgsql' && (new self($connection))->isInstalled();
    }

    public function isInstalled(): bool
    {
        return (bool) $this->value("SELECT to_regnamespace('vtq') IS NOT NULL");
    }

    /** Returns the server's time as ISO 8601 text. */
    public function now(): string
    {
        return $this->value("SELECT to_json(clock_timestamp()) #>> '{}'");
    }

    /** @return list<string> */
    public function queues(): array
    {
        return array_column($this->rows('SELECT queue_name FROM vtq.metrics_all()'), 'queue_name');
    }

    public function ensureQueue(string $queue): void
    {
        $this->rows('SELECT vtq.create_queue(?) WHERE to_regclass(?) IS NULL', $queue, "vtq.\"$queue\"");
    }

    /**
     * Runs a SELECT that has no WHERE clause, or returns nothing if the queue does not exist. Catching the error
     * instead would leave the caller's transaction aborted.
     *
     * @return list<stdClass>
     */
    public function rowsIfQueueExists(string $queue, string $sql, mixed ...$bindings): array
    {
        return $this->rows("$sql WHERE to_regclass(?) IS NOT NULL", ...[...$bindings, "vtq.\"$queue\""]);
    }

    /**
     * Calls a function whose first argument is `w.queue`, under this worker's name. The name lasts for one
     * transaction, so a pooler does not pass it to other clients.
     */
    public function asWorker(string $call, string $queue, mixed ...$bindings): ?stdClass
    {
        $worker = "SELECT ?::text AS queue, set_config('vtq.worker', ?, true) OFFSET 0";
        $rows = $this->rows("SELECT r.* FROM ($worker) AS w, $call AS r", $queue, self::workerName(), ...$bindings);

        return $rows[0] ?? null;
    }

    public static function workerName(): string
    {
        return gethostname() . ':' . getmypid();
    }

    /** Adds the remedy, and keeps the class and the SQLSTATE. */
    private function notInstalled(QueryException $error): QueryException
    {
        $remedy = 'The schema vtq does not exist. Run "php artisan migrate".';
        (new ReflectionProperty($error, 'message'))->setValue($error, "$remedy {$error->getMessage()}");

        return $error;
    }
}
