<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Cache\Repository;
use Illuminate\Contracts\Cache\Lock;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Support\Facades\Log;
use WeakMap;

/**
 * The locks of WithoutOverlapping in this process. At a timeout, Laravel kills the process without releasing them.
 *
 * @internal
 */
final class OverlapLocks
{
    /** Each entry ends when its middleware returns. */
    private static ?WeakMap $locks = null;

    public static function note(mixed $lock): void
    {
        $caller = Caller::behind(self::class, Repository::class);
        if ($lock instanceof Lock && is_a($caller, WithoutOverlapping::class, allow_string: true)) {
            self::$locks ??= new WeakMap();
            self::$locks[$lock] = true;
        }
    }

    /** release() checks the owner, so a lock that has expired and passed to another job stays. */
    public static function release(): void
    {
        foreach (self::$locks ?? [] as $lock => $_) {
            if (self::hasRunningChild()) {
                Log::warning('vtq kept the WithoutOverlapping lock of a timed-out job, because a child process runs.');
                break;
            }

            rescue($lock->release(...));
        }
        self::$locks = null;
    }

    /** Laravel kills only the worker, so a program that the job has started continues. */
    private static function hasRunningChild(): bool
    {
        do {
            $endedChild = function_exists('pcntl_waitpid') ? pcntl_waitpid(-1, $status, WNOHANG) : -1;
        } while ($endedChild > 0);

        return $endedChild === 0;
    }
}
