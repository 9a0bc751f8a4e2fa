<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Generator;
use Illuminate\Support\Carbon;
use Illuminate\Support\Facades\App;
use PDOException;
use RuntimeException;
use stdClass;

/**
 * The dead letters of one database, in the form of Laravel's failed jobs.
 *
 * @internal
 */
final class DeadLetters
{
    /** `queue:retry` pushes the listed payload again. This key in it identifies the dead letter. */
    private const ORIGIN = 'vtqDeadLetter';

    /** A join of two functions can be estimated at a million rows, which makes PostgreSQL compile the query. */
    private const PAGE = <<<'SQL'
        SELECT l.msg_id, l.dead_lettered_at, (SELECT s.message FROM vtq.dlq_show(q.name, l.msg_id) AS s), coalesce(
            (SELECT a.error_detail FROM vtq.attempts(q.name, l.msg_id) AS a WHERE a.read_ct = l.read_ct),
            concat_ws(': ', coalesce(l.error_class, l.reason), l.error_message)
        ) AS error
        FROM (SELECT ?::text AS name) AS q
        CROSS JOIN vtq.dlq_find(q.name, ?, 500, ?, ?) AS l
        ORDER BY l.dead_lettered_at DESC, l.msg_id DESC
        SQL;

    /** One row of PAGE, without the cost of a filter. */
    private const LETTER = <<<'SQL'
        SELECT q.msg_id, s.dead_lettered_at, s.message, coalesce(
            (SELECT a.error_detail FROM vtq.attempts(q.name, q.msg_id) AS a WHERE a.read_ct = s.read_ct),
            concat_ws(': ', coalesce(s.block ->> 'error_class', s.block ->> 'reason'), s.block ->> 'error_message')
        ) AS error
        FROM (SELECT ?::text AS name, ?::bigint AS msg_id) AS q
        CROSS JOIN LATERAL (SELECT *, headers -> 'vtq_dead_letter' AS block FROM vtq.dlq_show(q.name, q.msg_id)) AS s
        SQL;

    /** Whether the job that has just failed was released before, so that its message is not a dead letter. */
    public bool $lacksLastFailure = false;

    /**
     * The queue and the ID of each listed UUID. UUIDs have no index, so `queue:retry all` would scan for each.
     *
     * @var array<string, array{0: string, 1: int}>
     */
    private array $locations = [];

    private ?string $lastRedriven = null;

    public function __construct(private readonly Database $database)
    {
    }

    /** Returns whether the database has vtq. */
    public function isAvailable(): bool
    {
        return $this->locations !== [] || $this->database->isInstalled();
    }

    /** @return Generator<stdClass> */
    public function all(string $connection): Generator
    {
        $this->locations = [];
        foreach ($this->database->queues() as $queue) {
            yield from $this->matching($connection, $queue, ['message' => Message::MARKER]);
        }
    }

    public function find(string $connection, string $uuid): ?stdClass
    {
        if (isset($this->locations[$uuid])) {
            [$queue, $id] = $this->locations[$uuid];
            foreach ($this->database->rows(self::LETTER, $queue, $id) as $row) {
                $message = Message::decode($row->message, $queue);
                if ($message !== null && $message->uuid === $uuid) {
                    return self::failedJob($connection, $queue, $row, $message);
                }
            }
        }

        foreach ($this->database->queues() as $queue) {
            $job = $this->matching($connection, $queue, self::withUuid($uuid))->current();
            if ($job !== null) {
                return $job;
            }
        }

        return null;
    }

    public function count(?string $laravelQueue): int
    {
        $filter = Database::json(['message' => Message::MARKER]);
        $total = 0;
        foreach ($this->database->queues() as $queue) {
            if ($laravelQueue === null || QueueName::inVtq($laravelQueue) === $queue) {
                $total += (int) $this->database->value('SELECT vtq.dlq_count(?, ?)', $queue, $filter);
            }
        }

        return $total;
    }

    /** Retries the dead letter that a payload was listed for, and returns its ID. Other payloads give null. */
    public function redriveIfListed(string $payload): ?int
    {
        $fields = json_decode($payload, true);
        if (! isset($fields[self::ORIGIN])) {
            return null;
        }

        ['queue' => $queue, 'id' => $id, 'uuid' => $uuid] = $fields[self::ORIGIN];
        $listed = $fields[self::ORIGIN]['digest'] ?? null;
        unset($fields[self::ORIGIN]);
        // Laravel renews retryUntil in the payload.
        $patch = self::digest($fields) === $listed ? null : Database::json(['body' => Database::json($fields)]);
        try {
            $wasFound = $this->redrive($queue, $id, $patch);
        } catch (PDOException $error) {
            // An exception would keep `queue:retry` from reaching the remaining jobs.
            $console = App::make(Console::class);
            if ($error->getCode() !== 'VT007' || $console->retriesOneJob()) {
                throw $error;
            }

            $console->warn("The job $uuid remains a failed job, because a queued job has its unique key.");
            $wasFound = true;
        }
        if (! $wasFound) {
            throw new RuntimeException("The job $uuid was not retried, because $queue/$id is no longer a dead letter.");
        }

        $this->lastRedriven = $uuid;

        return $id;
    }

    /** Returns true once for the job that was just retried. */
    public function takeRedriven(string $uuid): bool
    {
        $wasRedriven = $this->lastRedriven === $uuid;
        $this->lastRedriven = null;

        return $wasRedriven;
    }

    public function forget(string $uuid): bool
    {
        return $this->purge(self::withUuid($uuid)) > 0;
    }

    /** @param array<string, mixed> $filter as in vtq.dlq_find */
    public function purge(array $filter): int
    {
        $json = Database::json($filter + ['message' => Message::MARKER, 'dead_before' => $this->database->now()]);
        $total = 0;
        foreach ($this->database->queues() as $queue) {
            while ($purged = (int) $this->database->value('SELECT vtq.dlq_purge_all(?, ?)', $queue, $json)) {
                $total += $purged;
            }
        }

        return $total;
    }

    private function redrive(string $queue, int $id, ?string $patch): bool
    {
        if ($patch === null) {
            return (bool) $this->database->valueInSavepoint('SELECT vtq.redrive(?, ?)', $queue, $id);
        }

        $sql = 'SELECT msg_ids[1] FROM vtq.redrive_with(?, ?, patch => ?)';

        return $this->database->valueInSavepoint($sql, $queue, Database::json(['msg_id' => $id]), $patch) !== null;
    }

    /** @param array<string, mixed> $fields a payload */
    private static function digest(array $fields): string
    {
        return hash('xxh128', Database::json($fields));
    }

    /** @return array<string, mixed> */
    private static function withUuid(string $uuid): array
    {
        return ['message' => Message::MARKER + ['uuid' => $uuid]];
    }

    /**
     * @param array<string, mixed> $filter
     * @return Generator<stdClass>
     */
    private function matching(string $connection, string $queue, array $filter): Generator
    {
        $position = [null, null];
        while ($page = $this->database->rows(self::PAGE, $queue, Database::json($filter), ...$position)) {
            foreach ($page as $row) {
                $position = [$row->dead_lettered_at, $row->msg_id];
                $message = Message::decode($row->message, $queue);
                if ($message !== null) {
                    $this->locations[$message->uuid] = [$queue, (int) $row->msg_id];
                    yield self::failedJob($connection, $queue, $row, $message);
                }
            }
        }
    }

    /** `queue:failed` depends on the order of these properties. */
    private static function failedJob(string $connection, string $queue, stdClass $row, Message $message): stdClass
    {
        $origin = ['queue' => $queue, 'id' => (int) $row->msg_id, 'uuid' => $message->uuid];
        $fields = json_decode($message->body, true);
        $origin['digest'] = self::digest($fields);

        return (object) [
            'id' => $message->uuid,
            'connection' => $connection,
            'queue' => $message->queue,
            'payload' => Database::json([self::ORIGIN => $origin] + $fields),
            'exception' => $row->error,
            'failed_at' => date('Y-m-d H:i:s', Carbon::parse($row->dead_lettered_at)->getTimestamp()),
        ];
    }
}
