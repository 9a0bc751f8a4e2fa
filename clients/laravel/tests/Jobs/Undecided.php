<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use DomainException;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Queue\Queueable;
use Illuminate\Support\Facades\DB;
use Vtq\Laravel\Tests\Support\Notes;

/** Notes the number of each attempt, and makes several calls in its first attempts. */
final class Undecided implements ShouldQueue
{
    use Queueable;

    public int $tries = 2;

    public function __construct(private string $calls, private int $times = 1)
    {
    }

    public function handle(): void
    {
        Notes::add((string) $this->attempts());
        if ($this->attempts() > $this->times) {
            return;
        }

        foreach (explode(' ', $this->calls) as $call) {
            match ($call) {
                'delete' => $this->delete(),
                'release' => $this->release(),
                'fail' => $this->fail(new DomainException('failed')),
                'throw' => throw new DomainException('thrown'),
                'begin' => DB::beginTransaction(),
                'abort' => DB::select('SELECT 1 / 0'),
                'commit' => DB::commit(),
                'rollback' => DB::rollBack(),
            };
        }
    }
}
