<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Cache\Repository;

/**
 * Observes the cache locks of jobs. Laravel fires no event when it takes a lock, or when a lock discards a listener, a
 * broadcast or a scheduled job.
 *
 * @internal
 */
final class LockMacros
{
    public static function register(): void
    {
        foreach (['lock', 'restoreLock'] as $method) {
            if (Repository::hasMacro($method)) {
                continue;
            }

            $macro = function (mixed $name, mixed ...$arguments) use ($method): mixed {
                // @phan-suppress-next-line PhanUndeclaredThis Laravel binds a macro to its repository.
                $store = $this->getStore();
                $lock = $store->$method($name, ...$arguments);
                OverlapLocks::note($lock);

                return TrackedLock::wrapIfUnique($store, $lock, $name);
            };
            Repository::macro($method, $macro);
        }
    }
}
