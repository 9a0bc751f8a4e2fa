<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use BackedEnum;
use UnitEnum;

/**
 * Laravel accepts an enum as the name of a connection, a queue or a group. Its own conversion is not public.
 *
 * @internal
 */
final class Names
{
    public static function text(mixed $name): string
    {
        if ($name instanceof BackedEnum) {
            return (string) $name->value;
        }

        return $name instanceof UnitEnum ? $name->name : (string) $name;
    }
}
