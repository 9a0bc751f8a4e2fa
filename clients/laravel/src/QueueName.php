<?php

declare(strict_types=1);

namespace Vtq\Laravel;

/**
 * Maps Laravel's queue names, which can be any text, to vtq's.
 *
 * @internal
 */
final class QueueName
{
    private const VALID = '/^[a-z0-9][a-z0-9_-]{0,46}$/D';

    /** vtq's own suffixes, and that of a mapped name, which a second name must not imitate. */
    private const RESERVED = '/(_dlq|_archive|_attempts|--[0-9a-f]{12})$/D';

    public static function inVtq(string $name): string
    {
        if (preg_match(self::VALID, $name) && ! preg_match(self::RESERVED, $name)) {
            return $name;
        }

        $readable = trim((string) preg_replace('/[^a-z0-9]+/', '_', strtolower($name)), '_');

        return substr($readable ?: 'queue', 0, 33) . '--' . substr(hash('sha256', $name), 0, 12);
    }
}
