<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Carbon;

/**
 * Makes delays follow a test's travel(), which moves PHP's clock but not the database's. Queue names are vtq's.
 *
 * @internal
 */
final class TestClock
{
    /**
     * When each job that was delayed in the past is due, by queue and ID. vtq would deliver it at once at such a time.
     *
     * @var array<string, array<int, int>>
     */
    private array $dueAt = [];

    public function __construct(private readonly Database $database)
    {
    }

    public function noteDelay(string $queue, int $id, int $seconds): void
    {
        unset($this->dueAt[$queue][$id]);
        if ($seconds > 0 && Carbon::hasTestNow() && Carbon::now()->getTimestamp() <= time()) {
            $this->dueAt[$queue][$id] = Carbon::now()->getTimestamp() + $seconds;
        }
    }

    public function releaseDueJobs(string $queue): void
    {
        if (! Carbon::hasTestNow() && empty($this->dueAt[$queue])) {
            return;
        }

        $now = Carbon::now()->getTimestamp();
        $due = array_filter($this->dueAt[$queue] ?? [], fn (int $time) => $time <= $now);
        asort($due);
        foreach (array_keys($due) as $id) {
            $this->database->rows('SELECT vtq.run_now(?, ?)', $queue, $id);
            unset($this->dueAt[$queue][$id]);
        }

        $this->database->rows(<<<'SQL'
            SELECT vtq.run_now(?, msg_id)
            FROM vtq.find(?, '{"state": ["delayed", "retrying"]}', 10000)
            WHERE vt < to_timestamp(?)
            ORDER BY vt
            SQL, $queue, $queue, $now + 1);
    }
}
