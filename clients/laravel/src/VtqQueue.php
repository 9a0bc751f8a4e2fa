<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Closure;
use Illuminate\Contracts\Queue\ClearableQueue;
use Illuminate\Contracts\Queue\Queue as QueueContract;
use Illuminate\Events\CallQueuedListener;
use Illuminate\Queue\Attributes\Delay;
use Illuminate\Queue\Queue;
use Illuminate\Support\Arr;
use Illuminate\Support\Carbon;
use Illuminate\Support\Collection;

/** The queue driver. Only the methods that Laravel defines for its drivers are meant for applications. */
final class VtqQueue extends Queue implements ClearableQueue, QueueContract
{
    /** @internal */
    public readonly Settings $settings;

    /** @internal */
    public readonly Consumer $consumer;

    /** @internal */
    public readonly DeadLetters $deadLetters;

    private readonly Producer $producer;

    private readonly QueuedJobs $jobs;

    private ?Lease $lastLease = null;

    /**
     * @param array<string, mixed> $config
     * @param (Closure(Consumer):void)|null $beforePop
     */
    public function __construct(
        public readonly Database $database,
        array $config,
        private readonly ?Closure $beforePop = null,
    ) {
        $this->dispatchAfterCommit = (bool) ($config['after_commit'] ?? false);
        $this->settings = new Settings($config);
        $this->producer = new Producer($database, $this->settings);
        $this->consumer = new Consumer($database, $this->settings);
        $this->deadLetters = new DeadLetters($database);
        $this->jobs = new QueuedJobs($database);
    }

    public function push(mixed $job, mixed $data = '', mixed $queue = null): ?int
    {
        return $this->later(null, $job, $data, $queue);
    }

    public function later(mixed $delay, mixed $job, mixed $data = '', mixed $queue = null): ?int
    {
        UniqueLocks::noteDispatch($job);

        return UniqueLocks::releaseOnError($job, function () use ($delay, $job, $data, $queue): ?int {
            $name = $this->getQueue($queue);
            $payload = $this->createPayload($job, $name, $data, $delay);
            // With after_commit, an unsupported job must fail now, while the caller can still roll back.
            $entry = [$job, $this->producer->describe($name, $payload) + Keys::of($job), $delay];
            $send = fn () => UniqueLocks::releaseOnError($job, fn () => $this->send($name, [$entry]));
            // Laravel's own callbacks omit the lock of a unique listener.
            if ($job instanceof CallQueuedListener && $this->shouldDispatchAfterCommit($job)) {
                Database::afterRollBack(fn () => UniqueLocks::release($job));
            }

            return $this->enqueueUsing($job, $payload, $queue, $delay, $send);
        });
    }

    public function bulk(mixed $jobs, mixed $data = '', mixed $queue = null): void
    {
        $name = $this->getQueue($queue);
        $prepare = fn (mixed $job): array => [
            $job,
            $this->producer->describe($name, $this->createPayload($job, $name, $data)) + Keys::of($job),
            is_object($job) ? $this->optionOf($job, Delay::class, 'delay') : null,
        ];
        // Before 13.25, the database driver also ignores after_commit here.
        [$afterCommit, $immediate] = method_exists($this, 'partitionJobsByAfterCommit')
            ? $this->partitionJobsByAfterCommit(array_values((array) $jobs))
            : [[], array_values((array) $jobs)];
        $deferred = array_map($prepare, $afterCommit);

        $this->send($name, array_map($prepare, $immediate));
        foreach ($afterCommit as $job) {
            $this->registerRollbackCallbacksForJobsThatDispatchAfterCommit($job);
        }
        if ($deferred !== []) {
            $this->database->connection->afterCommit(fn () => $this->send($name, $deferred));
        }
    }

    /** @param array<string, mixed> $options @unused-param */
    public function pushRaw(mixed $payload, mixed $queue = null, array $options = []): ?int
    {
        $name = $this->getQueue($queue);

        return $this->deadLetters->redriveIfListed($payload)
            ?? $this->send($name, [[null, $this->producer->describe($name, $payload), null]]);
    }

    public function pop(mixed $queue = null): ?VtqJob
    {
        $this->beforePop?->__invoke($this->consumer);
        $name = $this->getQueue($queue);
        $next = $this->consumer->next(QueueName::inVtq($name));
        if ($next === null) {
            return null;
        }

        [$lease, $message] = $next;
        $this->lastLease = $lease;

        return new VtqJob($this, $lease, $message->body, $name);
    }

    public function clear(mixed $queue = null): int
    {
        return $this->jobs->cancel($this->vtqName($queue));
    }

    public function size(mixed $queue = null): int
    {
        return $this->jobs->count($this->vtqName($queue), QueuedJobs::ALL);
    }

    public function pendingSize(mixed $queue = null): int
    {
        return $this->jobs->count($this->vtqName($queue), QueuedJobs::PENDING);
    }

    public function pendingJobs(mixed $queue = null): Collection
    {
        return $this->jobs->inspect([$this->vtqName($queue)], QueuedJobs::PENDING);
    }

    public function allPendingJobs(): Collection
    {
        return $this->jobs->inspect($this->database->queues(), QueuedJobs::PENDING);
    }

    public function delayedSize(mixed $queue = null): int
    {
        return $this->jobs->count($this->vtqName($queue), QueuedJobs::DELAYED);
    }

    public function delayedJobs(mixed $queue = null): Collection
    {
        return $this->jobs->inspect([$this->vtqName($queue)], QueuedJobs::DELAYED);
    }

    public function allDelayedJobs(): Collection
    {
        return $this->jobs->inspect($this->database->queues(), QueuedJobs::DELAYED);
    }

    public function reservedSize(mixed $queue = null): int
    {
        return $this->jobs->count($this->vtqName($queue), QueuedJobs::RESERVED);
    }

    public function reservedJobs(mixed $queue = null): Collection
    {
        return $this->jobs->inspect([$this->vtqName($queue)], QueuedJobs::RESERVED);
    }

    public function allReservedJobs(): Collection
    {
        return $this->jobs->inspect($this->database->queues(), QueuedJobs::RESERVED);
    }

    public function totalSize(): int
    {
        return $this->jobs->total(QueuedJobs::ALL);
    }

    public function totalPendingSize(): int
    {
        return $this->jobs->total(QueuedJobs::PENDING);
    }

    public function totalDelayedSize(): int
    {
        return $this->jobs->total(QueuedJobs::DELAYED);
    }

    public function totalReservedSize(): int
    {
        return $this->jobs->total(QueuedJobs::RESERVED);
    }

    public function creationTimeOfOldestPendingJob(mixed $queue = null): ?int
    {
        return $this->jobs->oldestReadyAt($this->vtqName($queue));
    }

    public function getQueue(mixed $queue): string
    {
        $name = Names::text($queue) ?: $this->settings->queue;

        return method_exists($this, 'resolveQueue') ? (string) $this->resolveQueue($name) : $name;
    }

    /**
     * Reads a job's option from its property, or from its attribute in Laravel 13.
     *
     * @internal
     */
    public function optionOf(object $job, string $attribute, string $property): mixed
    {
        return method_exists($this, 'getAttributeValue')
            ? $this->getAttributeValue($job, $attribute, $property)
            : $job->$property ?? null;
    }

    /**
     * Converts any of Laravel's delays to seconds on the database's clock, which a test's travel() does not move.
     *
     * @internal
     */
    public function delaySeconds(mixed $delay): int
    {
        $seconds = $delay === null ? 0 : $this->secondsUntil($delay);
        if ($seconds <= 0) {
            return 0;
        }

        return $seconds + (Carbon::hasTestNow() ? max(0, $this->currentTime() - time()) : 0);
    }

    /**
     * Queues a running job again, after its message has been completed or dead-lettered.
     *
     * @internal
     */
    public function sendCopy(string $queue, string $payload, Lease $lease, mixed $delay): void
    {
        $job = Message::command($payload);
        $description = $this->producer->describe($queue, $payload) + Keys::of($job);
        // Such a job has released its key. With the key, its copy would discard a newer job.
        if (($description['unique_until'] ?? null) === 'started') {
            $description = Arr::except($description, Keys::UNIQUE_OPTIONS);
        }
        $description['headers'][Lease::EARLIER_ATTEMPTS] = $lease->attempts;
        $description['headers'][Lease::EARLIER_RELEASES] = $lease->releases + 1;
        $this->send($queue, [[$job, $description, $delay]]);
    }

    private function vtqName(mixed $queue): string
    {
        return QueueName::inVtq($this->getQueue($queue));
    }

    /**
     * Sends jobs in one statement, and returns the ID of the first.
     *
     * @param list<array{0: mixed, 1: array<string, mixed>, 2: mixed}> $entries each job, its description and its delay
     */
    private function send(string $queue, array $entries): ?int
    {
        $descriptions = [];
        foreach ($entries as [, $description, $delay]) {
            $descriptions[] = $description + array_filter(['delay' => $this->delaySeconds($delay)]);
        }
        if ($descriptions === []) {
            return null;
        }

        $name = QueueName::inVtq($queue);
        $sent = $this->producer->send($queue, $descriptions);
        foreach ($sent as $index => $row) {
            [$job] = $entries[$index];
            $description = $descriptions[$index];
            if ($row->outcome === 'skipped') {
                // Laravel has let the running job dispatch its successor, which the job's own key must not discard.
                $isSuccessor = $this->lastLease?->holds($name, (int) $row->msg_id);
                $duplicate = new Duplicate($this->database, $job, $name, (int) $row->msg_id);
                if (! $isSuccessor && ! $duplicate->admitOrSkip()) {
                    continue;
                }

                [$row] = $this->producer->send($queue, [Arr::except($description, Keys::UNIQUE_OPTIONS)]);
                $sent[$index] = $row;
            }

            UniqueLocks::track($job, $this, $name, (int) $row->msg_id);
            $this->consumer->testClock->noteDelay($name, (int) $row->msg_id, $description['delay'] ?? 0);
        }

        // DB::pretend() returns no rows.
        return $sent === [] ? null : (int) $sent[0]->msg_id;
    }
}
