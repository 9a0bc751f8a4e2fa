<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Facades\Log;
use PDO;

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

    /** Null for a job whose progress note names no session. */
    private const IS_CONNECTED = <<<'SQL'
        substring(note, '^session=([0-9]{1,9})$')::int IN (SELECT pid FROM pg_stat_get_activity(NULL))
        SQL;

    private int $announcedSeconds = 0;

    private int $announcedAt = 0;

    public function __construct(private readonly Database $database)
    {
    }

    /** Tells vtq for how long this worker may send no heartbeat: see vtq._worker_silence. An idle worker passes 0. */
    public function announce(int $leaseSeconds): void
    {
        $seconds = max(0, $leaseSeconds - self::SHORT_LEASE_SECONDS);
        // vtq replaces the worker's row after a long job.
        $isStale = $this->announcedSeconds > 0 && time() - $this->announcedAt >= self::HEARTBEAT_SECONDS;
        if ($seconds <= $this->announcedSeconds && ! $isStale) {
            return;
        }

        $this->database->valueOrNull(<<<'SQL'
            UPDATE vtq._worker
            SET poll_interval = ?::interval,
                pid = CASE WHEN pg_backend_pid() = ?::bigint THEN pg_backend_pid() ELSE 0 END
            WHERE worker_id = ?
            SQL, "$seconds s", $this->reportedPid(), Database::workerName());
        $this->announcedSeconds = $seconds;
        $this->announcedAt = time();
    }

    public function recordSession(string $queue, Lease $lease): void
    {
        $this->database->valueOrNull(<<<'SQL'
            SELECT vtq.report_progress(?, ?, ?, note => 'session=' || pg_backend_pid())
            WHERE pg_backend_pid() = ?::bigint
            SQL, $queue, $lease->id, $lease->readCount, $this->reportedPid());
    }

    /** Returns null if that is unknown, or if the job is not running. */
    public function isWorkerConnected(string $queue, int $id): ?bool
    {
        // A transaction keeps its first list of sessions, which lacks newer workers.
        $this->database->rows('SELECT pg_stat_clear_snapshot()');
        $sql = 'SELECT ' . self::IS_CONNECTED . ' FROM vtq.progress(?, ARRAY[?::bigint])';

        return $this->database->valueOrNull($sql, $queue, $id);
    }

    /** Reports jobs whose session has ended. If the session is unknown, it reports jobs that outlast their lock. */
    public function warnOfAbandonedKeys(string $queue): void
    {
        $isConnected = self::IS_CONNECTED;
        $leases = $this->database->valueOrNull(<<<SQL
            SELECT json_object_agg(r.msg_id, r.read_ct)
            FROM vtq.running(?) AS r
            WHERE coalesce(NOT $isConnected, (
                SELECT nullif(f.headers -> ?::text, '0') < to_jsonb(extract(epoch FROM r.run_time))
                FROM vtq.find(?, jsonb_build_object('msg_id', r.msg_id)) AS f
                WHERE r.run_time > '1 s'
            ))
            SQL, $queue, self::LOCK_SECONDS, $queue);
        foreach (json_decode($leases ?? '{}', true) as $id => $readCount) {
            Log::warning(
                'A job keeps its key until its lease expires, although its worker may be gone. '
                    . "If that worker has died, run: SELECT vtq.fail('$queue', $id, $readCount, 'killed', '0 s');",
                ['queue' => $queue, 'msg_id' => $id],
            );
        }
    }

    /** Returns the process ID that the client was given when it connected. A pooler invents one. */
    private function reportedPid(): int
    {
        $info = (string) $this->database->connection->getPdo()->getAttribute(PDO::ATTR_SERVER_INFO);

        return (int) (sscanf($info, 'PID: %d')[0] ?? 0);
    }
}
