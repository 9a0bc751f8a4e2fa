<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Queue\WorkerOptions;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use Symfony\Component\Process\Process;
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

// The database driver gets a database without vtq, so that the package does not slow its commands down.
$artisan = function (string $driver, string ...$words): void {
    $variables = ['QUEUE_CONNECTION' => $driver, 'DB_DATABASE' => "retry_$driver", 'LOG_CHANNEL' => 'errorlog'];
    (new Process([PHP_BINARY, 'artisan', ...$words], base_path(), $variables, timeout: null))->mustRun();
};
foreach (['vtq', 'database'] as $driver) {
    $name = "retry_$driver";
    DB::statement("CREATE DATABASE $name");
    config([
        "database.connections.$name" => ['database' => $name] + config('database.connections.pgsql'),
        "queue.connections.$name" => ['connection' => $name] + config("queue.connections.$driver"),
    ]);
    $artisan($driver, 'migrate');
}
$failedJobs = 300;
for ($round = 0; $round <= ceil($rounds / 12); $round++) {
    foreach ($round % 2 ? ['vtq', 'database'] : ['database', 'vtq'] as $driver) {
        $queue = Queue::connection("retry_$driver");
        $queue->bulk(array_fill(0, $failedJobs, 'MissingClass@handle'));
        $artisan($driver, 'queue:work', '--stop-when-empty', '--sleep=0');
        $started = hrtime(true);
        $artisan($driver, 'queue:retry', 'all');
        $rates['retry'][$round][$driver] = $failedJobs * 1e9 / (hrtime(true) - $started);
        throw_if($queue->clear('default') !== $failedJobs, "Round $round did not retry each job.");
    }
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
        $ratios[intdiv($ratios->count(), 4)],
        $ratios[intdiv(3 * $ratios->count(), 4)],
    );
}
