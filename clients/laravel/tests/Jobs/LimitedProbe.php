<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use DomainException;
use Illuminate\Cache\RateLimiting\Limit;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Queue\Queueable;
use Illuminate\Queue\Middleware\RateLimited;
use Illuminate\Support\Facades\RateLimiter;

/** Has an action per attempt: "throw", "limit" for a release by RateLimited, or "copy" for one after delete(). */
final class LimitedProbe implements ShouldQueue
{
    use Queueable;

    public int $tries;

    /**
     * @param list<string> $actions
     * @param list<int>|null $backoff
     */
    public function __construct(private array $actions, public ?array $backoff)
    {
        $this->tries = count($actions);
    }

    /** @return list<RateLimited> */
    public function middleware(): array
    {
        RateLimiter::for('hourly', fn () => Limit::perHour(1));

        // The first middleware uses up the limit.
        return $this->action() === 'limit' ? [new RateLimited('hourly'), new RateLimited('hourly')] : [];
    }

    public function handle(): void
    {
        throw_if($this->action() === 'throw', DomainException::class);
        $this->delete();
        $this->release();
    }

    private function action(): string
    {
        return $this->actions[$this->attempts() - 1];
    }
}
