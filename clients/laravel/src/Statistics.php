<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Facades\Log;
use PDOException;

/**
 * Collects a worker's deliveries, and reports them in batches. Queue names are vtq's.
 *
 * @internal
 */
final class Statistics
{
    private const REPORT_SECONDS = 5;

    /** @var array<string, list<Lease>> */
    private array $leases = [];

    private int $reportedAt;

    public function __construct(private readonly Database $database)
    {
        $this->reportedAt = time();
    }

    public function add(string $queue, Lease $lease): void
    {
        $this->leases[$queue][] = $lease;
    }

    public function reportIfDue(): void
    {
        if (time() - $this->reportedAt >= self::REPORT_SECONDS) {
            $this->report();
        }
    }

    public function report(): void
    {
        $collected = $this->leases;
        $this->leases = [];
        $this->reportedAt = time();
        // An open transaction would keep the rows locked that all workers of the queue update.
        if ($this->database->connection->transactionLevel() > 0) {
            return;
        }

        foreach ($collected as $queue => $leases) {
            $deliveries = array_filter(array_map(fn (Lease $lease) => $lease->delivery(), $leases));
            $this->send((string) $queue, Database::json(array_values($deliveries)));
        }
    }

    private function send(string $queue, string $deliveries): void
    {
        try {
            $this->database->rowsIfQueueExists($queue, 'SELECT vtq.report_deliveries(?, ?)', $queue, $deliveries);
        } catch (PDOException $error) {
            // Laravel's own message quotes the whole batch.
            $message = ($error->getPrevious() ?? $error)->getMessage();
            Log::warning('vtq could not record the statistics of a queue.', ['queue' => $queue, 'error' => $message]);
        }
    }
}
