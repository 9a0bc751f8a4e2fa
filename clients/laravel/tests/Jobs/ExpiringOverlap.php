<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Queue\Middleware\WithoutOverlapping;

final class ExpiringOverlap extends Probe
{
    /** @return list<object> */
    public function middleware(): array
    {
        return [(new WithoutOverlapping('account'))->expireAfter(1)];
    }
}
