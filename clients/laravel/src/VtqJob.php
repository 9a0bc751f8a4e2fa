<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Contracts\Queue\Job as JobContract;
use Illuminate\Queue\Jobs\Job;
use Illuminate\Queue\ManuallyFailedException;
use Illuminate\Queue\TimeoutExceededException;
use Illuminate\Support\Facades\Log;
use Illuminate\Support\Str;
use Throwable;

/** A running job. Laravel decides whether it is retried, and vtq records the decision. */
final class VtqJob extends Job implements JobContract
{
    private ?Throwable $error = null;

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

    public function fail(mixed $e = null): void
    {
        $this->error = $e;
        if ($e instanceof TimeoutExceededException) {
            $this->rollBack();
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
        $seconds = $this->driver->delaySeconds($delay);
        if ($this->error === null) {
            // As a failure, a rate limit would give the queue the state "failing".
            $this->lease->defer($seconds);
        } else {
            $this->lease->fail(self::describe($this->error), $seconds);
        }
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
     * Records the cause before Laravel kills the worker. The job is due when its lease would have expired.
     *
     * @internal
     */
    public function recordTimeout(): void
    {
        if ($this->isDeletedOrReleased()) {
            return;
        }

        $this->rollBack();
        $error = ['outcome' => 'timed_out'] + self::describe(TimeoutExceededException::forJob($this));
        $this->lease->fail($error, $this->driver->settings->leaseMargin);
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
        // The message still exists if a rollback has undone delete().
        $this->lease->defer($this->driver->delaySeconds($delay));
        if (in_array($this->lease->outcome(), ['done', 'dead'], true)) {
            $this->driver->sendCopy($this->queue, $this->body, $this->attempts(), $delay);
        }
    }

    /** A timeout can interrupt a transaction of the job, and an outcome in that transaction would never commit. */
    private function rollBack(): void
    {
        $this->driver->database->connection->rollBack(toLevel: 0);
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
