<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Queue\Attributes\DebounceFor;

#[DebounceFor(1)]
final class DebouncedProbe extends Probe
{
}
