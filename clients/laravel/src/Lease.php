<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Facades\Log;
use stdClass;

/**
 * One delivery of a message, and the calls that record its outcome.
 *
 * @internal
 */
final class Lease
{
    /** The header with the attempts that a job has used in earlier messages. */
    public const EARLIER_ATTEMPTS = 'laravel_attempts';

    /** The header with the number of those attempts that ended in a release. */
    public const EARLIER_RELEASES = 'laravel_releases';

    public readonly int $id;

    public readonly bool $isCopy;

    public readonly int $attempts;

    /** The earlier attempts that ended in a release instead of a failure. */
    public readonly int $releases;

    public readonly int $readCount;

    public readonly bool $holdsKey;

    private readonly mixed $kind;

    private readonly float $waitSeconds;

    private readonly float $startedAt;

    private float $runSeconds = 0;

    private bool $isSettled = false;

    private int $settledAtLevel = 0;

    /** The last outcome that vtq has accepted: done, deferred, retry, dead or superseded. */
    private ?string $outcome = null;

    /** @param stdClass $row a row of vtq.read */
    public function __construct(private readonly Database $database, private readonly string $queue, stdClass $row)
    {
        $this->id = (int) $row->msg_id;
        $this->readCount = (int) $row->read_ct;
        $releases = $row->read_ct > $row->attempt ? self::countReleases($database, $queue, $this->id) : 0;
        $headers = (array) json_decode($row->headers ?? '{}', true);
        $this->isCopy = isset($headers[self::EARLIER_ATTEMPTS]);
        $earlier = $this->isCopy && ! isset($headers['vtq_redrives']) ? (int) $headers[self::EARLIER_ATTEMPTS] : 0;
        $this->attempts = $earlier + (int) $row->attempt + $releases;
        $this->releases = $releases + min($earlier, (int) ($headers[self::EARLIER_RELEASES] ?? 0));

        $this->holdsKey = isset($headers[Presence::LOCK_SECONDS]);
        $this->kind = $headers['vtq_kind'] ?? null;
        $this->waitSeconds = self::secondsBetween($row->ready_at, $row->last_read_at);
        $this->startedAt = hrtime(true) / 1e9;
    }

    /**
     * Laravel counts a release as an attempt, and vtq does not. A retried dead letter starts again. A deferral with a
     * reason comes from another language's worker, which did not run the job.
     */
    public static function countReleases(Database $database, string $queue, int $id): int
    {
        return (int) $database->value(<<<'SQL'
            WITH recorded AS (SELECT read_ct, outcome, vt, reason FROM vtq.attempts(?, ?))
            SELECT count(*)
            FROM recorded
            WHERE outcome = 'deferred' AND reason IS NULL
                AND read_ct > ALL (SELECT read_ct FROM recorded WHERE vt IS NULL)
            SQL, $queue, $id);
    }

    public function holds(string $queue, int $id): bool
    {
        return ! $this->isSettled && $this->queue === $queue && $this->id === $id;
    }

    /** Returns whether the last outcome was recorded in a transaction above this level. */
    public function wasSettledAbove(int $level): bool
    {
        return $this->settledAtLevel > $level;
    }

    public function outcome(): ?string
    {
        return $this->outcome;
    }

    /** @return array<string, mixed>|null an entry for vtq.report_deliveries, if vtq has accepted an outcome */
    public function delivery(): ?array
    {
        if ($this->outcome === null || $this->outcome === 'superseded') {
            return null;
        }

        return [
            'kind' => $this->kind,
            'outcome' => $this->outcome,
            'wait_seconds' => $this->waitSeconds,
            'run_seconds' => $this->runSeconds,
        ];
    }

    public function extend(int $seconds): bool
    {
        return $this->call('vtq.extend(w.queue, ARRAY[?::bigint], ARRAY[?::int], ?::interval)', "$seconds s") !== null;
    }

    public function ack(): void
    {
        $this->settle('vtq.ack_one(w.queue, ?, ?)');
    }

    public function defer(int $seconds): void
    {
        $this->settle('vtq.defer(w.queue, ?, ?, ?::interval)', "$seconds s");
    }

    /** @param array<string, string> $error */
    public function fail(array $error, int $seconds): void
    {
        $this->settle('vtq.fail(w.queue, ?, ?, ?::jsonb, ?::interval)', Database::json($error), "$seconds s");
    }

    /** @param array<string, string> $error */
    public function deadLetter(string $reason, array $error): void
    {
        $this->settle('vtq.dead_letter(w.queue, ?, ?, ?::text, ?::jsonb)', $reason, Database::json($error));
    }

    /** @return array<string, int|string> */
    public function logContext(): array
    {
        return ['queue' => $this->queue, 'msg_id' => $this->id];
    }

    /** A time that PHP cannot parse, such as -infinity, gives 0. */
    private static function secondsBetween(string $from, string $until): float
    {
        $start = date_create($from);
        $end = date_create($until);

        return $start && $end ? max(0, (float) $end->format('U.u') - (float) $start->format('U.u')) : 0;
    }

    private function settle(string $call, string ...$bindings): void
    {
        $this->isSettled = true;
        $this->settledAtLevel = $this->database->connection->transactionLevel();
        $this->runSeconds = hrtime(true) / 1e9 - $this->startedAt;
        $outcome = $this->call($call, ...$bindings);
        if ($outcome && $outcome !== 'stale') {
            $this->outcome = $outcome === true ? 'done' : (string) $outcome;
        } elseif ($this->outcome === null) {
            Log::warning(
                'vtq did not record the outcome of a job, because it was cancelled, released or redelivered.',
                $this->logContext(),
            );
        }
    }

    /** Returns the first column of the result. */
    private function call(string $call, string ...$bindings): mixed
    {
        $row = $this->database->asWorker($call, $this->queue, $this->id, $this->readCount, ...$bindings);

        return array_values((array) $row)[0] ?? null;
    }
}
