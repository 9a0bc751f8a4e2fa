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
    public readonly int $id;

    public readonly int $attempts;

    private readonly int $readCount;

    private bool $isSettled = false;

    /** @param stdClass $row a row of vtq.read */
    public function __construct(private readonly Database $database, private readonly string $queue, stdClass $row)
    {
        $this->id = (int) $row->msg_id;
        $this->readCount = (int) $row->read_ct;
        $releases = $row->read_ct > $row->attempt ? self::countReleases($database, $queue, $this->id) : 0;
        $this->attempts = (int) $row->attempt + $releases;
    }

    /** Laravel counts a release as an attempt, and vtq does not. A retried dead letter starts again. */
    public static function countReleases(Database $database, string $queue, int $id): int
    {
        return (int) $database->value(<<<'SQL'
            WITH recorded AS (SELECT read_ct, outcome, vt FROM vtq.attempts(?, ?))
            SELECT count(*)
            FROM recorded
            WHERE outcome = 'deferred' AND read_ct > ALL (SELECT read_ct FROM recorded WHERE vt IS NULL)
            SQL, $queue, $id);
    }

    public function holds(string $queue, int $id): bool
    {
        return ! $this->isSettled && $this->queue === $queue && $this->id === $id;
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

    private function settle(string $call, string ...$bindings): void
    {
        $this->isSettled = true;
        $outcome = $this->call($call, ...$bindings);
        if (! $outcome || $outcome === 'stale') {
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
