<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Bus\Queueable;
use Illuminate\Bus\UniqueLock;
use Illuminate\Contracts\Cache\Repository;
use Illuminate\Contracts\Queue\ShouldBeUnique;
use Illuminate\Events\CallQueuedListener;
use Illuminate\Queue\Attributes\UniqueFor;
use Throwable;
use WeakMap;

/**
 * Releases the cache locks of unique jobs that will never run. Such a lock discards every later dispatch.
 *
 * @internal
 */
final class UniqueLocks
{
    /** For each unique job that does not record its lock's owner, whether its last dispatch has taken the lock. */
    private static ?WeakMap $holders = null;

    /** Notes whether a job has its lock. The trait Queueable records that since 13.24. Bus::dispatch() takes none. */
    public static function noteDispatch(mixed $job): void
    {
        $isUnique = $job instanceof ShouldBeUnique
            || ($job instanceof CallQueuedListener && method_exists($job, 'shouldBeUnique') && $job->shouldBeUnique());
        if ($isUnique && ! property_exists($job, 'uniqueLockOwner')) {
            self::$holders ??= new WeakMap();
            self::$holders[$job] = TrackedLock::claim(UniqueLock::getKey($job));
        }
    }

    public static function isHeldBy(mixed $job): bool
    {
        return self::wasTakenBy($job) && isset(class_uses_recursive($job)[Queueable::class]);
    }

    /** Ties the lock of a job that was just sent to its message. The queue name is vtq's. */
    public static function track(mixed $job, VtqQueue $driver, string $queue, int $id): void
    {
        if (! self::wasTakenBy($job)) {
            return;
        }

        // The job is queued, so a failure of the cache is only reported.
        $record = fn () => rescue(fn () => self::recordLocation($job, $driver, $queue, $id));
        $connection = $driver->database->connection;
        if ($connection->transactionLevel() === 0) {
            $record();

            return;
        }

        $connection->afterCommit($record);
        Database::afterRollBack(fn () => self::release($job));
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

    public static function cacheOf(object $job): Repository
    {
        return (method_exists($job, 'uniqueVia') ? $job->uniqueVia() : null) ?? app(Repository::class);
    }

    /** Returns null if the application has its own macro `lock`. */
    public static function lockOf(object $job, mixed $seconds = 0): ?TrackedLock
    {
        // @phan-suppress-next-line PhanUndeclaredMethod The method is a macro.
        $lock = self::cacheOf($job)->lock(UniqueLock::getKey($job), $seconds);

        return $lock instanceof TrackedLock ? $lock : null;
    }

    private static function wasTakenBy(mixed $job): bool
    {
        return ! empty($job->uniqueLockOwner) || (is_object($job) && (self::$holders[$job] ?? false));
    }

    private static function recordLocation(object $job, VtqQueue $driver, string $queue, int $id): void
    {
        $seconds = method_exists($job, 'uniqueFor')
            ? $job->uniqueFor()
            : $driver->optionOf($job, UniqueFor::class, 'uniqueFor');
        self::lockOf($job, $seconds ?? 0)?->track($job->uniqueLockOwner ?? '', Location::of($driver, $queue, $id));
    }
}
