<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Database\Connection;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Log;
use PDOException;

/**
 * Compares connections with the main one. Tenancy packages and the option --database replace Laravel's default.
 *
 * @internal
 */
final class Connections
{
    /** The host does not identify a server, because only one of two connections may use a pooler. */
    private const DATABASE = "SELECT concat(current_database(), ' ', extract(epoch FROM pg_postmaster_start_time()))";

    /** The default connection when the application had booted. */
    public ?string $mainName = null;

    /** For a queue without the setting `connection`. A tenant may have its own workers, so its jobs must not move. */
    public function forQueue(): Connection
    {
        $current = DB::connection();
        $main = $this->mainUnless($current);
        if ($main !== null && $current->getDatabaseName() !== $main->getDatabaseName()) {
            Log::warning(
                'vtq uses the queues of a database other than the main one, which need their own workers. '
                    . 'Select the database with the key "connection" in config/queue.php.',
                ['connection' => $current->getName(), 'main' => $this->mainName],
            );
        }

        return $current;
    }

    /** This includes a connection with another role, such as the owner's. */
    private function reachesMainDatabase(Connection $connection): bool
    {
        $main = $this->mainUnless($connection);

        return $main === null || (
            self::agree($connection, $main, self::DATABASE)
                ?? $connection->getDatabaseName() === $main->getDatabaseName()
        );
    }

    /** Returns whether a connection shares the main database's queues, but has its own tables. */
    public function hasSeparateTables(Connection $connection): bool
    {
        $main = $this->mainUnless($connection);
        if ($main === null || ! $this->reachesMainDatabase($connection)) {
            return false;
        }

        return $connection->getTablePrefix() !== $main->getTablePrefix()
            || ! self::agree($connection, $main, 'SELECT current_schema()');
    }

    /** Returns null if the main connection is the given one, or cannot have queues. */
    private function mainUnless(Connection $connection): ?Connection
    {
        if ($connection->getName() === ($this->mainName ?? $connection->getName())) {
            return null;
        }

        $main = DB::connection($this->mainName);

        return $main->getDriverName() === 'pgsql' ? $main : null;
    }

    /** Returns null if the main connection fails. A deployment may have only the owner's password. */
    private static function agree(Connection $connection, Connection $main, string $sql): ?bool
    {
        $value = (new Database($connection))->value($sql);
        try {
            return (new Database($main))->value($sql) === $value;
        } catch (PDOException) {
            return null;
        }
    }
}
