<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use DateTimeInterface;
use Illuminate\Queue\Failed\CountableFailedJobProvider;
use Illuminate\Queue\Failed\DatabaseFailedJobProvider;
use Illuminate\Queue\Failed\FailedJobProviderInterface;
use Illuminate\Queue\Failed\PrunableFailedJobProvider;
use Illuminate\Support\Carbon;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;

/**
 * Shows dead letters to `queue:failed`, `queue:retry` and the like. With a second copy in failed_jobs, a job could be
 * retried once from each. Jobs of other connections stay with the configured provider, and so does a job that fails
 * after its release.
 *
 * @internal
 */
final class FailedJobs implements CountableFailedJobProvider, FailedJobProviderInterface, PrunableFailedJobProvider
{
    /** @var array<int|string, int> as keys, the listed IDs that need no search among the dead letters */
    private array $otherIds = [];

    public function __construct(private readonly FailedJobProviderInterface $others)
    {
    }

    public function log(mixed $connection, mixed $queue, mixed $payload, mixed $exception): int|string|null
    {
        $driver = isset(Settings::all()[$connection]) ? Queue::connection($connection) : null;
        if ($driver instanceof VtqQueue) {
            $uuid = json_decode($payload, true)['uuid'] ?? null;
            // This failure replaces an earlier one. If the table is missing, the savepoint protects a transaction.
            rescue(fn () => DB::transaction(fn () => $this->forgetOther($uuid)), report: false);
            if (! $driver->deadLetters->lacksLastFailure) {
                return $uuid;
            }
        }

        return $this->others->log($connection, $queue, $payload, $exception);
    }

    /** @return list<int|string> */
    public function ids(mixed $queue = null): array
    {
        $ids = [];
        foreach ($this->stores() as $connection => $letters) {
            foreach ($letters->all($connection) as $job) {
                if ($queue === null || $job->queue === $queue) {
                    $ids[] = $job->id;
                }
            }
        }

        $otherIds = [...$this->others->ids($queue)];
        $this->otherIds = array_flip(array_diff($otherIds, $ids));

        // Retrying the oldest first keeps the order of a group.
        return [...array_reverse($ids), ...$otherIds];
    }

    /** @return list<object> */
    public function all(): array
    {
        $jobs = [];
        foreach ($this->stores() as $connection => $letters) {
            $jobs = [...$jobs, ...$letters->all($connection)];
        }

        $jobs = [...$jobs, ...$this->others->all()];
        usort($jobs, fn (object $first, object $second) => $second->failed_at <=> $first->failed_at);

        return $jobs;
    }

    public function find(mixed $id): ?object
    {
        $other = isset($this->otherIds[(string) $id]) ? $this->others->find($id) : null;
        if ($other !== null) {
            return $other;
        }

        foreach ($this->stores() as $connection => $letters) {
            $job = $letters->find($connection, (string) $id);
            if ($job !== null) {
                return $job;
            }
        }

        return $this->others->find($id);
    }

    public function forget(mixed $id): bool
    {
        $stores = $this->stores();
        foreach ($stores as $letters) {
            // `queue:retry` calls forget() after the retry. A job that has already failed again must stay.
            if ($letters->takeRedriven((string) $id)) {
                return true;
            }
        }
        if ($this->forgetOther($id)) {
            return true;
        }
        foreach ($stores as $letters) {
            if ($letters->forget((string) $id)) {
                return true;
            }
        }

        return false;
    }

    public function flush(mixed $hours = null): void
    {
        foreach ($this->stores() as $letters) {
            $letters->purge($hours ? ['dead_before' => Carbon::now()->subHours((float) $hours)->toISOString()] : []);
        }

        $this->others->flush($hours);
    }

    public function prune(DateTimeInterface $before): int
    {
        $total = $this->others instanceof PrunableFailedJobProvider ? $this->others->prune($before) : 0;
        foreach ($this->stores() as $letters) {
            $total += $letters->purge(['dead_before' => $before->format(DATE_RFC3339_EXTENDED)]);
        }

        return $total;
    }

    public function count(mixed $connection = null, mixed $queue = null): int
    {
        $total = $this->others instanceof CountableFailedJobProvider ? $this->others->count($connection, $queue) : 0;
        foreach ($this->stores() as $name => $letters) {
            if ($connection === null || $connection === $name) {
                $total += $letters->count($queue);
            }
        }

        return $total;
    }

    /** The provider "null" claims to forget any job, and "database" fails on an ID that is not a number. */
    private function forgetOther(mixed $id): bool
    {
        if ($this->others instanceof DatabaseFailedJobProvider && ! is_numeric($id)) {
            return false;
        }

        return $this->others->find($id) !== null && $this->others->forget($id);
    }

    /** @return array<string, DeadLetters> those of each database with vtq, by the name of its first queue connection */
    private function stores(): array
    {
        $stores = [];
        $seen = [];
        foreach (Settings::withDatabase() as $name => $config) {
            $connection = DB::connection($config['connection'] ?? null);
            if ($connection->getDriverName() !== 'pgsql' || in_array($connection, $seen, true)) {
                continue;
            }

            $seen[] = $connection;
            $driver = Queue::connection($name);
            if ($driver instanceof VtqQueue && $driver->deadLetters->isAvailable()) {
                $stores[$name] = $driver->deadLetters;
            }
        }

        return $stores;
    }
}
