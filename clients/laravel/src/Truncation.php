<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Database\Connection;
use Illuminate\Database\Events\QueryExecuted;
use ReflectionMethod;

/**
 * Makes the test trait DatabaseTruncation remove jobs whenever it would truncate the table `jobs`.
 *
 * @internal
 */
final class Truncation
{
    public function __construct(private readonly Migrations $migrations)
    {
    }

    /** The trait fires no event of its own, and hides its queries except for this one. */
    public function handle(QueryExecuted $event): void
    {
        if ($event->sql !== 'SET CONSTRAINTS ALL DEFERRED;') {
            return;
        }

        $connection = $event->connection;
        $test = array_column(debug_backtrace(), 'object', 'function')['truncateTablesForAllConnections'] ?? null;
        if ($test !== null && self::truncatesJobs($test, $connection) && Database::isInstalledIn($connection)) {
            $this->migrations->removeJobs($connection, (new Database($connection))->now());
        }
    }

    private static function truncatesJobs(object $test, Connection $connection): bool
    {
        $tables = fn (string $method): array => (array) (new ReflectionMethod($test, $method))
            ->invoke($test, $connection, $connection->getName());
        $selected = $tables('tablesToTruncate');

        return $selected ? in_array('jobs', $selected, true) : ! in_array('jobs', $tables('exceptTables'), true);
    }
}
