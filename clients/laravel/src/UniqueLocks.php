<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Bus\UniqueLock;
use Illuminate\Contracts\Cache\Repository;
use Illuminate\Contracts\Queue\ShouldBeUnique;
use Illuminate\Events\CallQueuedListener;
use Illuminate\Queue\Attributes\Connection;
use Illuminate\Queue\Attributes\Queue as QueueAttribute;
use Illuminate\Queue\Attributes\ReadsQueueAttributes;
use Illuminate\Queue\Attributes\UniqueFor;
use Illuminate\Queue\Events\UniqueJobSkipped;
use Illuminate\Support\Facades\Log;
use Illuminate\Support\Facades\Queue;
use Illuminate\Support\Queue\Concerns\ResolvesQueueRoutes;
use Throwable;
use WeakMap;

/**
 * Releases or reports the cache locks of unique jobs that will never run. Such a lock discards every later dispatch.
 *
 * @internal
 */
final class UniqueLocks
{
    use ReadsQueueAttributes;
    use ResolvesQueueRoutes;

    /** For each unique job without the trait Queueable, whether its last dispatch has taken the lock. */
    private static ?WeakMap $holders = null;

    /** Notes whether a job has its lock, which only the trait Queueable records. Bus::dispatch() takes none. */
    public static function noteDispatch(mixed $job): void
    {
        if ($job instanceof ShouldBeUnique && ! property_exists($job, 'uniqueLockOwner')) {
            self::$holders ??= new WeakMap();
            self::$holders[$job] = TrackedLock::claim(UniqueLock::getKey($job));
        }
    }

    public static function isHeldBy(mixed $job): bool
    {
        return ! empty($job->uniqueLockOwner);
    }

    /** Ties the lock of a job that was just sent to its message. The queue name is vtq's. */
    public function track(mixed $job, VtqQueue $driver, string $queue, int $id): void
    {
        if (! self::wasTakenBy($job)) {
            return;
        }

        // The job is queued, so a failure of the cache is only reported.
        $record = fn () => rescue(fn () => $this->recordLocation($job, Location::of($driver, $queue, $id)));
        $connection = $driver->database->connection;
        if ($connection->transactionLevel() === 0) {
            $record();

            return;
        }

        $connection->afterCommit($record);
        $connection->afterRollBack(fn () => self::release($job));
    }

    public static function release(mixed $job): void
    {
        if (self::wasTakenBy($job)) {
            // A failure is reported, but must not interrupt a rollback.
            rescue(fn () => (new UniqueLock(app(Repository::class)))->release($job));
        }
    }

    /** @param callable():(int|null) $dispatch */
    public static function releaseOnError(mixed $job, callable $dispatch): ?int
    {
        try {
            return $dispatch();
        } catch (Throwable $error) {
            self::release($job);

            throw $error;
        }
    }

    public static function releaseStored(Message $message): void
    {
        $data = json_decode($message->body, true)['data'] ?? [];
        $class = $data['commandName'] ?? '';
        if ($class !== CallQueuedListener::class && ! is_a($class, ShouldBeUnique::class, allow_string: true)) {
            return;
        }

        self::release(Message::command($message->body));
    }

    /** Handles a job that got the cache lock, although an earlier job still has the key in vtq. */
    public static function skip(object $job, int $holder): void
    {
        self::release($job);
        Log::info('vtq skipped a unique job, because an earlier one has not finished.', [
            'job' => $job::class,
            'msg_id' => $holder,
        ]);
        event(new UniqueJobSkipped($job));
    }

    /** The lock is left alone, because its job may be uncommitted or in another queue. */
    public function warnIfOrphaned(UniqueJobSkipped $event): void
    {
        $job = $event->job;
        if (self::isHeldBy($job)) {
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
        $sql = 'SELECT msg_id FROM vtq.keys(?, ?)';
        if ($driver->database->rowsIfQueueExists($queue, $sql, $queue, Keys::uniqueKey($job)) === []) {
            Log::warning(
                'Laravel skipped a unique job, but no job in its queue has the key. '
                    . 'If no other queue has that job, call Cache::lock($lock)->forceRelease().',
                ['job' => $job::class, 'queue' => $name, 'lock' => UniqueLock::getKey($job)],
            );
        }
    }

    private static function wasTakenBy(mixed $job): bool
    {
        return self::isHeldBy($job) || (is_object($job) && (self::$holders[$job] ?? false));
    }

    private function recordLocation(object $job, Location $location): void
    {
        $cache = (method_exists($job, 'uniqueVia') ? $job->uniqueVia() : null) ?? app(Repository::class);
        $seconds = method_exists($job, 'uniqueFor')
            ? $job->uniqueFor()
            : $this->getAttributeValue($job, UniqueFor::class, 'uniqueFor');
        // @phan-suppress-next-line PhanUndeclaredMethod The method is a macro.
        $lock = $cache->lock(UniqueLock::getKey($job), $seconds ?? 0);
        if ($lock instanceof TrackedLock) {
            $lock->track($job->uniqueLockOwner ?? '', $location);
        }
    }
}
