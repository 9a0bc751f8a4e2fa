<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Contracts\Console\Kernel;

$app = require __DIR__ . '/app.php';
$app->make(Kernel::class)->bootstrap();

// Laravel's handlers would hide errors from PHPUnit.
restore_error_handler();
restore_exception_handler();
