<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Contracts\Bus\Dispatcher;
use Illuminate\Contracts\Queue\Job as JobContract;
use Illuminate\Queue\CallQueuedHandler;
use Illuminate\Queue\Jobs\Job;
use Illuminate\Queue\ManuallyFailedException;
use Illuminate\Queue\TimeoutExceededException;
use Illuminate\Support\Facades\Log;
use Illuminate\Support\Str;
use LogicException;
use Throwable;

/** A running job. Laravel decides whether it is retried, and vtq records the decision. */
final class VtqJob extends Job implements JobContract
{
    private ?Throwable $error = null;

    private bool $hasThrown = false;

    private int $releaseSeconds = 0;

    /** The depth of the transaction in which the job was read. It is above 0 in a test. */
    private readonly int $level;

    /** @internal */
    public function __construct(
        private readonly VtqQueue $driver,
        private readonly Lease $lease,
        private readonly string $body,
        string $queue,
    ) {
        $this->container = $driver->getContainer();
        $this->connectionName = $driver->getConnectionName();
        $this->queue = $queue;
        $this->level = $driver->database->connection->transactionLevel();
    }

    public function getJobId(): string
    {
        return (string) $this->lease->id;
    }

    public function getRawBody(): string
    {
        return $this->body;
    }

    public function attempts(): int
    {
        return $this->lease->attempts;
    }

    /** Laravel's worker selects an entry by attempts(), which counts releases. So it gets only this failure's entry. */
    public function backoff(): mixed
    {
        $backoff = parent::backoff();
        if ($this->error === null || $this->lease->releases === 0 || $this->isDeletedOrReleased()) {
            return $backoff;
        }

        $entries = explode(',', (string) ($backoff ?? Consumer::$workerBackoff));
        if (count($entries) === 1) {
            return $backoff;
        }

        $failures = $this->attempts() - $this->lease->releases;

        return $entries[$failures - 1] ?? end($entries);
    }

    public function fire(): void
    {
        $this->closingTransactions(parent::fire(...));
    }

    public function fail(mixed $e = null): void
    {
        $this->error = $e;
        if ($e instanceof TimeoutExceededException) {
            $this->cleanUpAfterTimeout();
        }

        parent::fail($e);
    }

    public function delete(): void
    {
        if ($this->isDeleted()) {
            return;
        }

        parent::delete();
        if ($this->hasFailed()) {
            $this->recordFailure();
        } else {
            $this->lease->ack();
        }
    }

    public function release(mixed $delay = 0): void
    {
        if ($this->isDeleted()) {
            $this->releaseAfterDelete($delay);

            return;
        }

        // The next attempt would fail without running, and hide this error.
        if ($this->error !== null && $this->retryUntil() && $this->availableAt($delay) > $this->retryUntil()) {
            $this->fail($this->error);

            return;
        }

        parent::release($delay);
        $this->releaseSeconds = $this->driver->delaySeconds($delay);
        $this->recordRelease();
        if ($this->lease->outcome() === 'dead') {
            Log::warning('vtq dead-lettered a job instead of retrying it.', $this->lease->logContext());
        }
    }

    /**
     * Keeps the exception of this attempt, which Laravel does not pass to release().
     *
     * @internal
     */
    public function rememberError(Throwable $error): void
    {
        $this->error = $error;
    }

    /**
     * Records the cause before Laravel kills the worker. The job is due after lease_margin.
     *
     * @internal
     */
    public function recordTimeout(): void
    {
        $this->cleanUpAfterTimeout();
        if ($this->isDeletedOrReleased()) {
            return;
        }

        $error = ['outcome' => 'timed_out'] + self::describe(TimeoutExceededException::forJob($this));
        $this->lease->fail($error, $this->driver->settings->leaseMargin);
    }

    /**
     * Ends a transaction that failed() or a listener has left open.
     *
     * @internal
     */
    public function finish(): void
    {
        $this->rollBackTo($this->level);
        if ($this->isReleased()) {
            // The job's own rollback may have undone release(), and its key would then last for the whole lease.
            $this->repeatOutcomeIfUndone($this->level);
        }
    }

    protected function resolve(mixed $class): mixed
    {
        if ($class !== CallQueuedHandler::class || $this->container->bound($class)) {
            return parent::resolve($class);
        }

        $dispatcher = new GuardedDispatcher($this->container->make(Dispatcher::class), $this->closingTransactions(...));

        return $this->container->make($class, ['dispatcher' => $dispatcher]);
    }

    /** In a transaction that stays open, the outcomes of this job and of all later ones would never commit. */
    private function closingTransactions(callable $action): mixed
    {
        $level = $this->driver->database->connection->transactionLevel();
        try {
            $result = $action();
        } catch (Throwable $error) {
            $this->hasThrown = true;
            // After a lost connection, the rollback's error must not replace the job's.
            rescue(fn () => $this->rollBackTo($level));

            throw $error;
        }

        if ($this->rollBackTo($level) && ! $this->isDeletedOrReleased()) {
            throw new LogicException(
                "The job {$this->resolveName()} returned with an open transaction, so its writes were rolled back. "
                    . 'It must call commit() or rollBack().',
            );
        }

        return $result;
    }

    /** Returns whether the job has lost writes. */
    private function rollBackTo(int $level): bool
    {
        $database = $this->driver->database;
        if ($database->connection->transactionLevel() <= $level) {
            return false;
        }

        $hasLostWrites = $database->rollBackTo($level);
        $context = ['job' => $this->resolveName()] + $this->lease->logContext();
        Log::warning('vtq rolled back a transaction that a job left open.', $context);
        $this->repeatOutcomeIfUndone($level);

        return $hasLostWrites;
    }

    /** A job that threw after delete() has lost its writes, so it is not completed. It returns when its lease ends. */
    private function repeatOutcomeIfUndone(int $level): void
    {
        $seconds = $this->driver->settings->leaseFor((int) ($this->timeout() ?? Consumer::$workerTimeout));
        // Only a lease without an outcome can be extended.
        if (! $this->lease->wasSettledAbove($level) || ! $this->lease->extend($seconds)) {
            return;
        }

        if ($this->isReleased()) {
            $this->recordRelease();
        } elseif ($this->hasFailed()) {
            $this->recordFailure();
            // The rollback has also undone the failure of the job's batch, and the writes of its method failed().
            $this->failed($this->error);
        } elseif (! $this->hasThrown) {
            $this->lease->ack();
        }
    }

    private function recordRelease(): void
    {
        $seconds = $this->releaseSeconds;
        if ($this->error === null) {
            // As a failure, a rate limit would give the queue the state "failing".
            $this->lease->defer($seconds);
        } else {
            $this->lease->fail(self::describe($this->error), $seconds);
        }
        $this->driver->consumer->testClock->noteDelay(QueueName::inVtq($this->queue), $this->lease->id, $seconds);
    }

    private function recordFailure(): void
    {
        $letters = $this->driver->deadLetters;
        if ($this->lease->isCopy && ! $this->isReleased()) {
            // With a dead letter for each of its messages, `queue:retry all` would run the job several times.
            $letters->forget((string) $this->uuid());
        }

        $this->lease->deadLetter('permanent_failure', self::describe($this->error ?? new ManuallyFailedException()));
        $letters->lacksLastFailure = $this->isReleased() && $this->lease->outcome() !== 'dead';
    }

    /** As with the database driver, the job returns, and keeps its count of attempts. */
    private function releaseAfterDelete(mixed $delay): void
    {
        if ($this->isReleased()) {
            return;
        }

        parent::release($delay);
        $this->releaseSeconds = $this->driver->delaySeconds($delay);
        // The message still exists if a rollback has undone delete().
        $this->lease->defer($this->releaseSeconds);
        if (in_array($this->lease->outcome(), ['done', 'dead'], true)) {
            $this->driver->sendCopy($this->queue, $this->body, $this->lease, $delay);
        }
    }

    /** A timeout can interrupt a transaction of the job, and an outcome in that transaction would never commit. */
    private function cleanUpAfterTimeout(): void
    {
        $this->driver->database->connection->rollBack(toLevel: 0);
        // The outcome passes the exclusive key to the next job, which needs the lock.
        OverlapLocks::release();
    }

    /** @return array<string, string> */
    private static function describe(Throwable $error): array
    {
        return [
            'class' => Str::before($error::class, "\0"),
            'message' => str_replace("\0", '\0', $error->getMessage()),
            'detail' => str_replace("\0", '\0', (string) $error),
        ];
    }
}
