<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Closure;
use Illuminate\Bus\Dispatcher;
use Illuminate\Container\Container;
use Illuminate\Contracts\Bus\Dispatcher as DispatcherContract;

/**
 * Runs a job's handle() inside a guard. Laravel has no event between handle() and the code that releases the job's
 * locks, continues its chain and updates its batch.
 *
 * @internal
 */
final class GuardedDispatcher extends Dispatcher
{
    /** @param Closure(callable):mixed $guard */
    public function __construct(private readonly DispatcherContract $bus, private readonly Closure $guard)
    {
        parent::__construct(Container::getInstance());
    }

    public function dispatchNow(mixed $command, mixed $handler = null): mixed
    {
        return ($this->guard)(fn (): mixed => $this->bus->dispatchNow($command, $handler));
    }

    public function getCommandHandler(mixed $command): mixed
    {
        return $this->bus->getCommandHandler($command);
    }
}
