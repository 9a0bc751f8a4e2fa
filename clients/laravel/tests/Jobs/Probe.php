<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use DomainException;
use Illuminate\Bus\Batchable;
use Illuminate\Bus\UniqueLock;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Queue\Queueable;
use Illuminate\Support\Carbon;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Process;
use Throwable;
use Vtq\Laravel\Tests\Support\Notes;

/** Notes its name at each start, and the exception's class when it fails for good. */
class Probe implements ShouldQueue
{
    use Batchable;
    use Queueable;

    public function __construct(
        protected string $name,
        protected int $failures = 0,
        protected ?string $action = null,
        public int $tries = 3,
        public int $backoff = 0,
        public int $timeout = 100,
        protected ?int $retryFor = null,
    ) {
    }

    public function retryUntil(): ?Carbon
    {
        return $this->retryFor === null ? null : Carbon::now()->addSeconds($this->retryFor);
    }

    public function handle(): void
    {
        match ($this->action) {
            'reconnect' => DB::reconnect(),
            'disconnect' => DB::disconnect(),
            'purge' => DB::purge(),
            default => null,
        };
        Notes::add($this->name);
        match ($this->action) {
            null => null,
            'wait', 'reconnect', 'disconnect', 'purge' => $this->waitForGate(),
            'wait in a transaction' => DB::transaction(function (): void {
                Notes::add('uncommitted');
                $this->waitForGate();
            }),
            'time out in a program' => Process::run('kill -ALRM $PPID; while kill -0 $PPID; do sleep 0.1; done'),
            'leave a transaction open' => $this->leaveTransactionOpen(),
            'return with a row lock' => $this->lockRows(),
            'fail in an open transaction' => $this->failInOpenTransaction(),
            'fail in a transaction' => DB::transaction(fn () => $this->fail(new DomainException())),
            'exhaust memory' => str_repeat('x', 1 << 30),
            'die once' => $this->attempts() === 1 && posix_kill(getmypid(), SIGKILL),
            'release' => $this->release(),
            'chain a successor' => $this->appendToChain(new static('next')),
            'unlock and dispatch' => $this->unlockAndDispatch(),
            'dispatch a duplicate' => static::dispatch('duplicate'),
            'throw bytes' => throw new DomainException("a\0b\xff"),
        };
        throw_if($this->attempts() <= $this->failures, DomainException::class, "attempt {$this->attempts()}");
    }

    public function failed(Throwable $error): void
    {
        Notes::add(class_basename($error));
    }

    private function leaveTransactionOpen(): void
    {
        DB::beginTransaction();
        Notes::add('uncommitted');
    }

    private function lockRows(): void
    {
        DB::beginTransaction();
        DB::table('notes')->lockForUpdate()->get();
    }

    private function failInOpenTransaction(): void
    {
        $this->leaveTransactionOpen();
        $this->fail(new DomainException());
    }

    private function unlockAndDispatch(): void
    {
        app(UniqueLock::class)->release($this);
        static::dispatch('next');
        static::dispatch('duplicate');
    }

    private function waitForGate(): void
    {
        while (! file_exists(storage_path('gate'))) {
            usleep(50_000);
        }
    }
}
