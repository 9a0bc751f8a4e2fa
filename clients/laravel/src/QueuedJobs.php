<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Generator;
use Illuminate\Queue\Jobs\InspectedJob;
use Illuminate\Support\Collection;
use stdClass;

/**
 * Counts, lists and removes queued jobs. Queue names are vtq's.
 *
 * @internal
 */
final class QueuedJobs
{
    public const PENDING = ['ready', 'waiting'];
    public const DELAYED = ['delayed', 'retrying'];
    public const RESERVED = ['in_flight'];
    public const ALL = [...self::PENDING, ...self::DELAYED, ...self::RESERVED];

    public function __construct(private readonly Database $database)
    {
    }

    /** @param list<string> $states */
    public function count(string $queue, array $states): int
    {
        $filter = Database::json(['state' => $states]);
        $rows = $this->database->rowsIfQueueExists($queue, 'SELECT vtq.count(?, ?)', $queue, $filter);

        return (int) ($rows[0]->count ?? 0);
    }

    /**
     * Counts Laravel's jobs in all queues.
     *
     * @param list<string> $states
     */
    public function total(array $states): int
    {
        $filter = Database::json(['state' => $states, 'message' => Message::MARKER]);

        return (int) $this->database->value('SELECT sum(vtq.count(queue_name, ?)) FROM vtq.metrics_all()', $filter);
    }

    public function oldestReadyAt(string $queue): ?int
    {
        $sql = 'SELECT extract(epoch FROM clock_timestamp() - oldest_ready_age) AS seconds FROM vtq.metrics(?)';
        $seconds = $this->database->rowsIfQueueExists($queue, $sql, $queue)[0]->seconds ?? null;

        return $seconds === null ? null : (int) $seconds;
    }

    /**
     * @param list<string> $queues
     * @param list<string> $states
     */
    public function inspect(array $queues, array $states): Collection
    {
        $jobs = [];
        foreach ($queues as $queue) {
            foreach (array_reverse(array_merge(...$this->pages($queue, ['state' => $states]))) as $row) {
                $message = Message::decode($row->message, $queue);
                if ($message !== null) {
                    $jobs[] = InspectedJob::fromPayload($message->body, $this->attempts($queue, $row), $message->queue);
                }
            }
        }

        return new Collection($jobs);
    }

    /**
     * Cancels the jobs that match a filter of vtq.find, and returns their number.
     *
     * @param array<string, mixed> $filter
     */
    public function cancel(string $queue, array $filter = []): int
    {
        $total = 0;
        foreach ($this->pages($queue, $filter) as $page) {
            $ids = Database::json(['msg_id' => array_map(intval(...), array_column($page, 'msg_id'))]);
            $total += (int) $this->database->value('SELECT cancelled FROM vtq.cancel_all(?, ?)', $queue, $ids);
            foreach ($page as $row) {
                $message = Message::decode($row->message, $queue);
                if ($message !== null) {
                    UniqueLocks::releaseStored($message);
                }
            }
        }

        return $total;
    }

    private function attempts(string $queue, stdClass $row): int
    {
        if ($row->read_ct === $row->attempts) {
            return (int) $row->attempts;
        }

        return (int) $row->attempts + Lease::countReleases($this->database, $queue, (int) $row->msg_id);
    }

    /**
     * @param array<string, mixed> $filter
     * @return Generator<list<stdClass>> the jobs, newest first
     */
    private function pages(string $queue, array $filter): Generator
    {
        $sql = 'SELECT msg_id, attempts, read_ct, message FROM vtq.find(?, ?, 1000, ?)';
        $json = Database::json($filter + ['message' => Message::MARKER]);
        $before = null;
        while ($page = $this->database->rowsIfQueueExists($queue, $sql, $queue, $json, $before)) {
            yield $page;
            $before = end($page)->msg_id;
        }
    }
}
