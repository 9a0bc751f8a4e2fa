<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Bus\UniqueLock;
use Illuminate\Contracts\Cache\Store;
use Illuminate\Contracts\Queue\ShouldBeUniqueUntilProcessing;
use Illuminate\Events\CallQueuedListener;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Support\Facades\App;
use InvalidArgumentException;

/**
 * Derives vtq's keys from a job. They back Laravel's cache locks, but cannot expire, and waiting uses no attempt.
 *
 * @internal
 */
final class Keys
{
    public const UNIQUE_OPTIONS = ['unique_key', 'unique_scope', 'unique_until'];

    private const MAX_BYTES = 1024;

    /** @return array<string, mixed> options of vtq.enqueue */
    public static function of(mixed $job): array
    {
        if (! is_object($job)) {
            return [];
        }
        if (isset($job->deduplicator) || method_exists($job, 'deduplicationId')) {
            throw new InvalidArgumentException(
                'The job ' . $job::class . ' has a deduplication ID, which vtq does not support. Use ShouldBeUnique.',
            );
        }

        return (self::group($job) ?: self::exclusive($job)) + self::unique($job);
    }

    /** @return array{0: string, 1: string} the unique key for a lock, and the key that release 0.4.0 gave its jobs */
    public static function forLock(Store $store, string $name): array
    {
        return [self::storable(CacheScope::of($store) . $name), self::storable($name)];
    }

    /** @return array{0: string, 1: string} as forLock() */
    public static function forUniqueJob(object $job): array
    {
        return self::forLock(UniqueLocks::cacheOf($job)->getStore(), UniqueLock::getKey($job));
    }

    /** @return array<string, mixed> */
    private static function unique(object $job): array
    {
        // A skipped or superseded job would never continue its chain or end its batch.
        if (! UniqueLocks::isHeldBy($job) || ! empty($job->chained) || ! empty($job->batchId)) {
            return [];
        }

        $endsAtStart = $job instanceof ShouldBeUniqueUntilProcessing
            || ($job instanceof CallQueuedListener && $job->shouldBeUniqueUntilProcessing());

        // The kind is the job's display name, which can differ between jobs that share a lock.
        $key = ['unique_key' => self::forUniqueJob($job)[0], 'unique_scope' => 'queue'];

        return $endsAtStart
            ? $key + ['unique_until' => 'started']
            : $key + ['unique_until' => 'done', 'headers' => [Presence::LOCK_SECONDS => 0]];
    }

    /** @return array<string, string> */
    private static function group(object $job): array
    {
        $group = $job->messageGroup ?? (method_exists($job, 'messageGroup') ? $job->messageGroup() : null);
        $key = Names::text($group);

        return $key === '' ? [] : ['group_key' => self::storable($key)];
    }

    /** @return array<string, mixed> */
    private static function exclusive(object $job): array
    {
        // middleware() may depend on the running job. If it fails here, Laravel's lock still prevents an overlap.
        $declared = method_exists($job, 'middleware') ? rescue(fn () => $job->middleware(), report: false) : [];

        foreach ([...$declared ?? [], ...$job->middleware ?? []] as $middleware) {
            // With dontRelease(), an overlapping job must be discarded instead of waiting.
            if ($middleware instanceof WithoutOverlapping && $middleware->releaseAfter !== null) {
                // Without a tenant, the key must match that of the jobs that earlier releases have queued.
                $tenant = rescue(fn () => CacheScope::ofTenant(App::make('cache.store')->getStore()), report: false);

                return [
                    'exclusive_key' => self::storable($tenant . $middleware->getLockKey($job)),
                    'headers' => [Presence::LOCK_SECONDS => (int) $middleware->expiresAfter],
                ];
            }
        }

        return [];
    }

    private static function storable(string $key): string
    {
        $isText = mb_check_encoding($key, 'UTF-8') && ! str_contains($key, "\0");

        return $isText && strlen($key) <= self::MAX_BYTES ? $key : 'sha256:' . hash('sha256', $key);
    }
}
