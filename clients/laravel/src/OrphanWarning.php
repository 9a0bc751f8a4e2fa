<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Bus\UniqueLock;
use Illuminate\Queue\Attributes\Connection;
use Illuminate\Queue\Attributes\Queue as QueueAttribute;
use Illuminate\Queue\Attributes\ReadsQueueAttributes;
use Illuminate\Queue\Events\UniqueJobSkipped;
use Illuminate\Support\Facades\Log;
use Illuminate\Support\Facades\Queue;
use Illuminate\Support\Queue\Concerns\ResolvesQueueRoutes;

/**
 * Reports a unique lock without a job. Laravel has the event since 13.25, and Laravel 12 lacks these traits.
 *
 * @internal
 */
final class OrphanWarning
{
    use ReadsQueueAttributes;
    use ResolvesQueueRoutes;

    /** The lock is left alone, because its job may be uncommitted or in another queue. */
    public function handle(UniqueJobSkipped $event): void
    {
        $job = $event->job;
        if (UniqueLocks::isHeldBy($job)) {
            return;
        }

        $connection = $this->getAttributeValue($job, Connection::class, 'connection')
            ?? $this->resolveConnectionFromQueueRoute($job)
            ?? config('queue.default');
        $driver = isset(Settings::all()[Names::text($connection)]) ? Queue::connection($connection) : null;
        if (! $driver instanceof VtqQueue) {
            return;
        }

        $name = $driver->getQueue(
            $this->getAttributeValue($job, QueueAttribute::class, 'queue') ?? $this->resolveQueueFromQueueRoute($job),
        );
        $queue = QueueName::inVtq($name);
        $sql = 'SELECT msg_id FROM (VALUES (?), (?)) AS wanted (key), vtq.keys(?, wanted.key)';
        $bindings = [...Keys::forUniqueJob($job), $queue];
        if ($driver->database->rowsIfQueueExists($queue, $sql, ...$bindings) === []) {
            Log::warning(
                'Laravel skipped a unique job, but no job in its queue has the key. '
                    . 'If no other queue has that job, call Cache::lock($lock)->forceRelease().',
                ['job' => $job::class, 'queue' => $name, 'lock' => UniqueLock::getKey($job)],
            );
        }
    }
}
