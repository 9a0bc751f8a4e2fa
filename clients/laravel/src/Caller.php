<?php

declare(strict_types=1);

namespace Vtq\Laravel;

/**
 * Tells Laravel's own use of a lock from the application's. Both use the same methods and can use the same names.
 *
 * @internal
 */
final class Caller
{
    private const MAX_FRAMES = 10;

    /** Returns the nearest class on the stack that is none of the given ones, or '' for code outside a class. */
    public static function behind(string ...$classes): string
    {
        foreach (array_slice(debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS, self::MAX_FRAMES), 1) as $frame) {
            $class = $frame['class'] ?? '';
            if (! array_filter($classes, fn (string $skipped) => is_a($class, $skipped, allow_string: true))) {
                return $class;
            }
        }

        return '';
    }
}
