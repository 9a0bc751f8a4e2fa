<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Foundation\Bootstrap\LoadConfiguration;
use PDO;

// Returns the installed application, with the tests' classes and settings.
$loader = require getenv('APP_BASE_PATH') . '/vendor/autoload.php';
$loader->addPsr4(__NAMESPACE__ . '\\', __DIR__);

$app = require getenv('APP_BASE_PATH') . '/bootstrap/app.php';
$app->afterBootstrapping(LoadConfiguration::class, fn () => config([
    'database.connections.pgsql.options' => [PDO::ATTR_EMULATE_PREPARES => getenv('DB_PORT') !== getenv('PGPORT')],
    'queue.connections.vtq' => ['driver' => 'vtq', 'lease_margin' => 3, 'retry_after' => 12],
    'queue.connections.after_commit' => ['driver' => 'vtq', 'after_commit' => true],
]));

return $app;
