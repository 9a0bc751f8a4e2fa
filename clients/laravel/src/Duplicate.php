<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Queue\Events\UniqueJobSkipped;
use Illuminate\Support\Facades\Log;

/**
 * A unique job that got the cache lock, although an earlier job still has the key in vtq. The queue name is vtq's.
 *
 * @internal
 */
final class Duplicate
{
    /** @param int $holder the earlier job's message */
    public function __construct(
        private readonly Database $database,
        private readonly object $job,
        private readonly string $queue,
        private readonly int $holder,
    ) {
    }

    /** Returns true if the job must be sent without its key. Otherwise, reports that the job was skipped. */
    public function admitOrSkip(): bool
    {
        if ($this->wasUnlockedByApplication()) {
            return true;
        }

        $context = ['job' => $this->job::class, 'msg_id' => $this->holder];
        $isConnected = (new Presence($this->database))->isWorkerConnected($this->queue, $this->holder);
        if ($isConnected === false) {
            Log::warning('vtq admitted a unique job, because the worker of an earlier one has disconnected.', $context);

            return true;
        }

        UniqueLocks::release($this->job);
        $message = 'vtq skipped a unique job, because an earlier one has not finished.';
        if ($isConnected === null && $this->isHolderRunning()) {
            Log::warning("$message If its worker has died, the key stays until the lease expires.", $context);
        } else {
            Log::info($message, $context);
        }
        if (class_exists(UniqueJobSkipped::class)) {
            event(new UniqueJobSkipped($this->job));
        }

        return false;
    }

    private function wasUnlockedByApplication(): bool
    {
        $seconds = UniqueLocks::lockOf($this->job)?->secondsSinceOverride();
        if ($seconds === null) {
            return false;
        }

        // The release does not apply to a job that was sent after it.
        $sql = 'SELECT enqueued_at > statement_timestamp() - make_interval(secs => ?) FROM vtq.find(?, ?)';

        return ! $this->database->valueOrNull($sql, $seconds, $this->queue, "{\"msg_id\": $this->holder}");
    }

    private function isHolderRunning(): bool
    {
        $sql = 'SELECT outcome FROM vtq.outcomes(?, ARRAY[?::bigint])';

        return $this->database->valueOrNull($sql, $this->queue, $this->holder) === 'running';
    }
}
