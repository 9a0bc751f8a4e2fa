<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Contracts\Queue\ShouldBeUniqueUntilProcessing;

final class PriceProbe extends Probe implements ShouldBeUniqueUntilProcessing
{
}
