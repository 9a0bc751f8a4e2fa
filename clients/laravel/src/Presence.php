<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Closure;
use Illuminate\Database\Connection;
use Illuminate\Support\Facades\Log;
use PDO;
use PDOException;
use WeakReference;

/**
 * Shows whether the worker of a running job still exists. PHP cannot send heartbeats during a job, so the evidence is
 * the worker's database session. Behind a pooler there is none. Queue names are vtq's.
 *
 * A job can outlive its session, for example at a restart of the server. So a lost session never ends a lease.
 *
 * @internal
 */
final class Presence
{
    /** The header of a job whose key holds up other jobs while it runs. Its value is expireAfter(), or 0. */
    public const LOCK_SECONDS = 'laravel_lock_seconds';

    /** vtq.read records a heartbeat at most this often. */
    private const HEARTBEAT_SECONDS = 10;

    /** A lease of this length ends before vtq misses a heartbeat. */
    private const SHORT_LEASE_SECONDS = 120 - self::HEARTBEAT_SECONDS;

    /** How long the server may need to end a session that was closed. */
    private const SESSION_END_MICROSECONDS = 200_000;

    private string $queue = '';

    private ?Lease $lease = null;

    private int $leaseSeconds = 0;

    private int $recordedAt = 0;

    /** @var WeakReference<PDO>|null the session that vtq knows. It is null while record() runs. */
    private ?WeakReference $session = null;

    /** Whether vtq has recorded the latest session. It records none behind a pooler. */
    private bool $isDirect = false;

    /** Provides the session until a job opens its new connection. */
    private ?Connection $spare = null;

    /** A process that a job forks must not record its own session. */
    private int $processId = 0;

    public function __construct(private readonly Database $database)
    {
    }

    /** Tells vtq which job this worker runs, and for how long it may send no heartbeat. An idle worker has no lease. */
    public function announce(string $queue, ?Lease $lease = null, int $seconds = 0): void
    {
        $this->queue = $queue;
        $this->lease = $lease;
        $this->closeSpare();
        $needed = $seconds > self::SHORT_LEASE_SECONDS ? $seconds : 0;
        // vtq replaces the worker's row after a long job.
        $isStale = $this->leaseSeconds > 0 && time() - $this->recordedAt >= self::HEARTBEAT_SECONDS;
        if ($lease?->holdsKey || $needed > $this->leaseSeconds || $isStale) {
            $this->leaseSeconds = $needed;
            $this->processId = (int) getmypid();
            $this->record($this->database);
        }
    }

    /** Records the session of the queue's connection, if it has a new one. DB::purge() also replaces the object. */
    public function follow(Connection $connection): void
    {
        $own = $this->database->connection;
        $isNeeded = $this->session !== null && ($this->leaseSeconds > 0 || $this->leaseWithKey() !== null);
        if (! $isNeeded || $connection->getRawPdo() === $this->session?->get() || $this->processId !== getmypid()) {
            return;
        }

        $isOwn = $connection->getNameWithReadWriteType() === $own->getNameWithReadWriteType()
            && $connection->getConfig() === $own->getConfig();
        $pdo = $connection->getRawPdo();
        // In a transaction, the record would stay invisible, and lock the job. Laravel does not count a raw BEGIN.
        if ($isOwn && ! ($pdo instanceof PDO && $pdo->inTransaction())) {
            // The job reports an unavailable database itself, when it needs it.
            rescue(fn () => $this->moveTo($connection), report: false);
        }
    }

    /** Returns null if that is unknown, or if the job is not running. */
    public function isWorkerConnected(string $queue, int $id): ?bool
    {
        return $this->database->valueOrNull('SELECT vtq._is_reader_connected(?, ?)', $queue, $id);
    }

    /** Reports jobs whose session has ended. If the session is unknown, it reports jobs that outlast their lock. */
    public function warnOfAbandonedKeys(string $queue): void
    {
        $leases = $this->database->valueOrNull(<<<'SQL'
            SELECT json_object_agg(r.msg_id, r.read_ct)
            FROM vtq.running(?) AS r
            WHERE coalesce(NOT vtq._is_reader_connected(?, r.msg_id), (
                SELECT nullif(f.headers -> ?::text, '0') < to_jsonb(extract(epoch FROM r.run_time))
                FROM vtq.find(?, jsonb_build_object('msg_id', r.msg_id)) AS f
                WHERE r.run_time > '1 s'
            ))
            SQL, $queue, $queue, self::LOCK_SECONDS, $queue);
        foreach (json_decode($leases ?? '{}', true) as $id => $readCount) {
            Log::warning(
                'A job keeps its key until its lease expires, although its worker may be gone. '
                    . "If that worker has died, run: SELECT vtq.fail('$queue', $id, $readCount, 'killed', '0 s');",
                ['queue' => $queue, 'msg_id' => $id],
            );
        }
    }

    private function moveTo(Connection $connection): void
    {
        if ($connection->getRawPdo() instanceof PDO) {
            $this->record(new Database($connection));
            $this->closeSpare();
        } elseif ($this->spare === null && $this->isDirect) {
            // Laravel connects lazily. If this opened the job's connection, the processes that it forks would share it.
            // Behind a pooler, the spare would prove nothing, and could take the last session of a pool from the job.
            $this->spare = clone $connection;
            $open = $connection->getRawPdo();
            if ($open instanceof Closure) {
                $connection->setPdo(fn (): PDO => $this->openBesideSpare($open));
            }
            $this->record(new Database($this->spare));
        }
    }

    /**
     * Opens the job's connection. At a connection limit, the spare makes way for it.
     *
     * @param Closure():PDO $open
     */
    private function openBesideSpare(Closure $open): PDO
    {
        try {
            return $open();
        } catch (PDOException) {
            $this->closeSpare();
            usleep(self::SESSION_END_MICROSECONDS);

            return $open();
        }
    }

    /** A connection refers to itself, so only the garbage collector would close it. */
    private function closeSpare(): void
    {
        // disconnect() would also discard the callbacks of the job's transactions.
        $this->spare?->setPdo(null);
        $this->spare = null;
    }

    private function leaseWithKey(): ?Lease
    {
        $lease = $this->lease;

        return $lease !== null && $lease->holdsKey && $lease->holds($this->queue, $lease->id) ? $lease : null;
    }

    private function record(Database $database): void
    {
        $session = WeakReference::create($database->connection->getPdo());
        $lease = $this->leaseWithKey();
        $reportedPid = self::reportedPid($database->connection);
        $this->session = null;
        try {
            $backendPid = $database->valueOrNull(
                'SELECT pg_backend_pid() FROM vtq._record_presence(?, ?, ?, ?, ?, ?)',
                Database::workerName(),
                $reportedPid,
                "$this->leaseSeconds s",
                $this->queue,
                $lease?->id,
                $lease?->readCount,
            );
            $this->isDirect = $backendPid !== null && (int) $backendPid === $reportedPid;
            $this->recordedAt = time();
        } finally {
            $this->session = $session;
        }
    }

    /** Returns the process ID that the client was given when it connected. A pooler invents one. */
    private static function reportedPid(Connection $connection): int
    {
        $info = (string) $connection->getPdo()->getAttribute(PDO::ATTR_SERVER_INFO);

        return (int) (sscanf($info, 'PID: %d')[0] ?? 0);
    }
}
