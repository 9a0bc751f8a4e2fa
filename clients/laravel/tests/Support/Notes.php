<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Support;

use Illuminate\Support\Facades\DB;

/** What the jobs of a test have done, in order. */
final class Notes
{
    public static function add(string $text): void
    {
        DB::table('notes')->insert(['text' => $text]);
    }

    public static function all(): string
    {
        return DB::table('notes')->orderBy('id')->pluck('text')->implode(' ');
    }
}
