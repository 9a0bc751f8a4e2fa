<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Contracts\Queue\ShouldBeUnique;

final class ExpiringProbe extends Probe implements ShouldBeUnique
{
    public int $uniqueFor = 1;
}
