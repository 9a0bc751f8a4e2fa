<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Bus\UniqueLock;
use Illuminate\Cache\Lock;
use Illuminate\Cache\NoLock;
use Illuminate\Contracts\Cache\LockProvider;
use Illuminate\Contracts\Cache\Store;
use Illuminate\Support\Facades\Log;
use Illuminate\Support\Str;

/**
 * The cache lock of a unique job, which becomes free when the job's message is removed in vtq.
 *
 * The message's location is stored as the owner of a second lock. Unlike a cache entry, that survives `cache:clear`
 * whenever the first lock does.
 *
 * @internal
 */
final class TrackedLock extends Lock
{
    /** For this long, a release by the application also overrides the unique key of the queued job. */
    private const OVERRIDE_SECONDS = 86400;

    /** The name of the lock that this process has just acquired, until its job claims it. */
    private static ?string $unclaimed = null;

    /** @param string $name without the prefix that the store has given the lock */
    private function __construct(
        private readonly LockProvider&Store $store,
        private readonly Lock $lock,
        string $name,
    ) {
        parent::__construct($name, $lock->seconds, $lock->owner);
    }

    public static function wrapIfUnique(Store $store, mixed $lock, mixed $name): mixed
    {
        if (! $store instanceof LockProvider || ! $lock instanceof Lock || $lock instanceof self) {
            return $lock;
        }

        $isUnique = is_string($name) && str_starts_with($name, 'laravel_unique_job:');

        return $isUnique && ! $lock instanceof NoLock ? new self($store, $lock, $name) : $lock;
    }

    /** Returns whether this lock was just acquired, but only once. */
    public static function claim(string $name): bool
    {
        $wasAcquired = self::$unclaimed === $name;
        self::$unclaimed = null;

        return $wasAcquired;
    }

    /** @param string $owner empty for a job without the trait Queueable, which does not know its lock's owner */
    public function track(string $owner, Location $location): void
    {
        $owner = $owner ?: $this->getCurrentOwner();
        if (! $owner) {
            return;
        }

        $this->forgetLocation($owner);
        $this->store->lock($this->locationName($owner), $this->seconds, $location->encode())->get();
        // A worker may have finished the job already.
        if (! $this->isOwnedBy($owner)) {
            $this->forgetLocation($owner);
        }
    }

    public function acquire(): bool
    {
        // This comes first, because a failed attempt on the store "database" aborts the caller's transaction.
        $this->releaseIfOrphaned();

        $isAcquired = (bool) $this->lock->acquire();
        self::$unclaimed = $isAcquired ? $this->name : null;

        return $isAcquired;
    }

    public function refresh(mixed $seconds = null): bool
    {
        return $this->lock->refresh($seconds);
    }

    public function release(): bool
    {
        $wasReleased = (bool) $this->lock->release();
        $this->forgetLocation($this->owner);
        if ($wasReleased) {
            $this->noteOverride();
        }

        return $wasReleased;
    }

    public function forceRelease(): void
    {
        $owner = $this->getCurrentOwner();
        $this->lock->forceRelease();
        if ($owner) {
            $this->forgetLocation($owner);
        }
        $this->noteOverride();
    }

    /** Returns null unless the application has released this lock itself. */
    public function secondsSinceOverride(): ?float
    {
        $releasedAt = self::ownerOf($this->store->lock($this->overrideName()));

        return $releasedAt === null ? null : microtime(true) - (float) Str::after($releasedAt, '@');
    }

    protected function getCurrentOwner(): ?string
    {
        return self::ownerOf($this->lock);
    }

    private static function ownerOf(object $lock): ?string
    {
        $owner = $lock instanceof Lock ? $lock->getCurrentOwner() : null;

        return $owner ? (string) $owner : null;
    }

    private function releaseIfOrphaned(): void
    {
        $owner = $this->getCurrentOwner();
        if ($owner === null) {
            return;
        }

        $location = Location::decode((string) self::ownerOf($this->store->lock($this->locationName($owner))));
        if ($location === null || ! $location->wasRemoved(...Keys::forLock($this->store, $this->name))) {
            return;
        }

        $this->store->restoreLock($this->name, $owner)->release();
        $this->forgetLocation($owner);
        Log::info('vtq released the lock of a unique job that is no longer in its queue.', ['lock' => $this->name]);
    }

    private function noteOverride(): void
    {
        $caller = Caller::behind(self::class, UniqueLock::class);
        if ($caller === UniqueLocks::class || str_starts_with($caller, 'Illuminate\\Queue\\')) {
            return;
        }

        $override = $this->store->lock($this->overrideName(), self::OVERRIDE_SECONDS, sprintf('@%F', microtime(true)));
        $override->forceRelease();
        $override->get();
    }

    private function overrideName(): string
    {
        return 'vtq_unique_override:' . hash('sha256', $this->name);
    }

    private function forgetLocation(string $owner): void
    {
        $this->store->lock($this->locationName($owner))->forceRelease();
    }

    private function locationName(string $owner): string
    {
        return 'vtq_unique_job:' . hash('sha256', "$owner:$this->name");
    }
}
