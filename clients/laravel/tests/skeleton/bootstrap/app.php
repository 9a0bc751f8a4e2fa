<?php

declare(strict_types=1);

use Illuminate\Foundation\Application;
use Illuminate\Foundation\Bootstrap\LoadConfiguration;

$app = Application::configure(basePath: dirname(__DIR__))
    ->withRouting(commands: __DIR__ . '/../routes/console.php')
    ->withExceptions()
    ->create();

// Debian has moved the framework's default configuration, and Laravel does not find it.
$app->instance(LoadConfiguration::class, new class extends LoadConfiguration {
    /** @return array<string, mixed> */
    protected function getBaseConfiguration(): array
    {
        $config = [];
        foreach (glob('/usr/share/php/Illuminate/config/*.php') as $file) {
            $config[basename($file, '.php')] = require $file;
        }

        return $config;
    }
});

return $app;
