<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Console\Events\CommandStarting;
use Illuminate\Support\Facades\Log;
use Symfony\Component\Console\Output\OutputInterface;

/**
 * The Artisan command that is running. Laravel's other events do not carry its arguments.
 *
 * @internal
 */
final class Console
{
    public ?CommandStarting $command = null;

    public function hasOption(string $name): bool
    {
        return $this->command !== null && $this->command->input->hasParameterOption($name);
    }

    public function retriesOneJob(): bool
    {
        $ids = $this->command?->command === 'queue:retry' ? (array) $this->command->input->getArgument('id') : [];

        return count($ids) === 1 && $ids !== ['all'];
    }

    /** Logs a warning, and shows it to the operator. */
    public function warn(string $message): void
    {
        Log::warning($message);
        $this->command?->output->writeln("\n  $message", OutputInterface::OUTPUT_RAW);
    }
}
