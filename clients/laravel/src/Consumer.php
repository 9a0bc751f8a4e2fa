<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Facades\Log;

/**
 * Leases jobs for a worker, and maintains the queues that it reads. Queue names are vtq's.
 *
 * @internal
 */
final class Consumer
{
    private const MAINTENANCE_SECONDS = 60;

    /** The --timeout of the running worker. Laravel announces none with --once. */
    public static int $workerTimeout = 60;

    /** The --backoff of the running worker, which can be a list. */
    public static string $workerBackoff = '0';

    public readonly Statistics $statistics;

    public readonly TestClock $testClock;

    public readonly Presence $presence;

    /** @var array<string, int> */
    private array $maintainedAt = [];

    public function __construct(private readonly Database $database, private readonly Settings $settings)
    {
        $this->statistics = new Statistics($database);
        $this->testClock = new TestClock($database);
        $this->presence = new Presence($database);
    }

    /** @return array{0: Lease, 1: Message}|null */
    public function next(string $queue): ?array
    {
        $this->statistics->reportIfDue();
        $this->maintain($queue);
        $this->testClock->releaseDueJobs($queue);

        $seconds = $this->settings->leaseFor(self::$workerTimeout);
        while ($row = $this->database->asWorker('vtq.read(w.queue, ?::interval)', $queue, "$seconds s")) {
            $lease = new Lease($this->database, $queue, $row);
            $this->statistics->add($queue, $lease);
            $message = Message::decode($row->message, $queue);
            if ($message === null) {
                $lease->deadLetter('undecodable', ['message' => 'The message is not a Laravel job.']);
                Log::warning('vtq dead-lettered a message that is not a Laravel job.', $lease->logContext());
                continue;
            }

            $timeout = json_decode($message->body, true)['timeout'] ?? self::$workerTimeout;
            $needed = $this->settings->leaseFor((int) $timeout);
            if ($needed !== $seconds && ! $lease->extend($needed)) {
                continue;
            }
            if ($row->is_suspect) {
                Log::warning('vtq redelivered a job whose last attempt recorded no outcome.', $lease->logContext());
            }
            $this->presence->announce($queue, $lease, $needed);

            return [$lease, $message];
        }

        $this->presence->announce($queue);

        return null;
    }

    /** Reports the remaining statistics, and removes this process from vtq's list of workers. */
    public function leave(): void
    {
        $this->statistics->report();
        if ($this->maintainedAt !== []) {
            $this->database->rows('SELECT vtq.leave(?)', Database::workerName());
        }
    }

    private function maintain(string $queue): void
    {
        if (time() - ($this->maintainedAt[$queue] ?? 0) < self::MAINTENANCE_SECONDS) {
            return;
        }

        $this->database->ensureQueue($queue);
        // A test's transaction would keep the locks, and may roll the new queue back.
        if ($this->database->connection->transactionLevel() > 0) {
            return;
        }

        $this->maintainedAt[$queue] = time();
        $this->database->rows('SELECT vtq.sweep(?)', $queue);
        $this->presence->warnOfAbandonedKeys($queue);
        $errors = $this->database->value("SELECT vtq.maintain(?) ->> 'errors'", $queue);
        if ($errors !== null) {
            Log::warning('vtq could not finish the maintenance of a queue.', ['queue' => $queue, 'errors' => $errors]);
        }
    }
}
