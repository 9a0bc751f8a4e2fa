<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Queue\WorkerOptions;
use Illuminate\Support\Facades\Cache;
use Vtq\Laravel\Tests\Jobs\Nothing;

// Compares the rates of vtq and of the database driver. Short alternating rounds expose both to the same noise.
require __DIR__ . '/bootstrap.php';

$rounds = (int) ($argv[1] ?? 60);
$jobs = 50;
$worker = app('queue.worker')->setCache(Cache::store());
$phases = [
    'dispatch' => function (string $driver) use ($jobs): void {
        for ($job = 0; $job < $jobs; $job++) {
            Nothing::dispatch()->onConnection($driver);
        }
    },
    'drain' => function (string $driver) use ($worker): void {
        $worker->daemon($driver, 'default', new WorkerOptions(sleep: 0, stopWhenEmpty: true));
    },
];

$rates = [];
// Round 0 warms the caches up.
for ($round = 0; $round <= $rounds; $round++) {
    foreach ($phases as $phase => $run) {
        foreach ($round % 2 ? ['vtq', 'database'] : ['database', 'vtq'] as $driver) {
            $started = hrtime(true);
            $run($driver);
            $rates[$phase][$round][$driver] = $jobs * 1e9 / (hrtime(true) - $started);
        }
    }
    throw_if(Nothing::$runs !== 2 * $jobs * ($round + 1), "Round $round did not run each job once.");
}

foreach ($rates as $phase => $pairs) {
    $measured = collect($pairs)->skip(1);
    $ratios = $measured->map(fn (array $pair) => $pair['vtq'] / $pair['database'])->sort()->values();
    printf(
        "%s: vtq %d jobs/s, database %d jobs/s, median ratio %.2f (quartiles %.2f and %.2f)\n",
        $phase,
        $measured->median('vtq'),
        $measured->median('database'),
        $ratios->median(),
        $ratios[intdiv($rounds, 4)],
        $ratios[intdiv(3 * $rounds, 4)],
    );
}
