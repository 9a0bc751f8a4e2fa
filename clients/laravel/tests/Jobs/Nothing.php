<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Queue\Queueable;

final class Nothing implements ShouldQueue
{
    use Queueable;

    public static int $runs = 0;

    public function handle(): void
    {
        self::$runs++;
    }
}
