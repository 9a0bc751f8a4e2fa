<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Symfony\Component\Console\Input\ArgvInput;

$app = require __DIR__ . '/app.php';

exit($app->handleCommand(new ArgvInput()));
