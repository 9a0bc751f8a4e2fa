<?php

declare(strict_types=1);

$vendor = getenv('APP_BASE_PATH') . '/vendor';

return [
    'directory_list' => [
        'src',
        "$vendor/laravel/framework/src",
        "$vendor/nesbot/carbon/src",
        "$vendor/symfony/console/Input",
        "$vendor/symfony/console/Output",
    ],
    'exclude_analysis_directory_list' => [$vendor],
    'minimum_target_php_version' => '8.2',
    'unused_variable_detection' => true,
    'redundant_condition_detection' => true,
    'plugins' => ['AlwaysReturnPlugin', 'DuplicateArrayKeyPlugin', 'PregRegexCheckerPlugin', 'UnreachableCodePlugin'],
];
