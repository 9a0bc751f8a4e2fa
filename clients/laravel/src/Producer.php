<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Facades\Log;
use Illuminate\Support\Str;
use InvalidArgumentException;
use stdClass;

/**
 * Sends Laravel's payloads as messages, and creates their queues. Queue names are Laravel's.
 *
 * @internal
 */
final class Producer
{
    /** If vtq dead-lettered a job itself, Laravel would not call failed(), end its batch or release its lock. */
    private const MAX_ATTEMPTS = 32767;

    public function __construct(private readonly Database $database, private readonly Settings $settings)
    {
    }

    /** @return array<string, mixed> a description for vtq.enqueue */
    public function describe(string $queue, string $payload): array
    {
        $fields = (array) json_decode($payload, true);
        if (! is_string($fields['job'] ?? null)) {
            throw new InvalidArgumentException(
                "A payload for the queue \"$queue\" names no job: it must be a JSON object with the string \"job\".",
            );
        }

        // The name of an anonymous class continues with U+0000 and a path.
        $kind = mb_substr(Str::before((string) ($fields['displayName'] ?? $fields['job']), "\0"), 0, 200) ?: 'unnamed';
        $timeout = (int) ($fields['timeout'] ?? 0);
        $limit = Settings::MAX_LEASE - $this->settings->leaseMargin;
        if ($timeout > $limit) {
            throw new InvalidArgumentException("The timeout of $kind is $timeout seconds, but must be at most $limit.");
        }

        $message = new Message((string) ($fields['uuid'] ?? Str::uuid()), $queue, $payload);

        return ['kind' => $kind, 'payload' => $message->toArray()];
    }

    /**
     * @param non-empty-list<array<string, mixed>> $descriptions
     * @return list<stdClass> the msg_id and the outcome of each
     */
    public function send(string $queue, array $descriptions): array
    {
        $name = QueueName::inVtq($queue);
        $connection = $this->database->connection;
        $connection->reconnectIfMissingConnection();
        $pdo = $connection->getPdo();

        $sent = $this->sendIfQueueExists($name, $descriptions);
        if ($sent === []) {
            $this->database->ensureQueue($name);
            $sent = $this->sendIfQueueExists($name, $descriptions);
        }
        if ($connection->getPdo() !== $pdo) {
            Log::warning('Laravel repeated a dispatch after a lost connection, so its jobs may be queued twice.', [
                'queue' => $name,
                'msg_id' => $sent[0]->msg_id ?? null,
            ]);
        }

        return $sent;
    }

    /**
     * @param non-empty-list<array<string, mixed>> $descriptions
     * @return list<stdClass>
     */
    private function sendIfQueueExists(string $queue, array $descriptions): array
    {
        // vtq.enqueue would spend a quarter of such a call on reading its options.
        if (count($descriptions) === 1 && array_keys($descriptions[0]) === ['kind', 'payload']) {
            return $this->database->rowsIfQueueExists(
                $queue,
                "SELECT vtq.send(?, ?, ?, max_attempts => ?) AS msg_id, 'sent' AS outcome",
                $queue,
                Database::json($descriptions[0]['payload']),
                Database::json(['vtq_kind' => $descriptions[0]['kind']]),
                self::MAX_ATTEMPTS,
            );
        }

        return $this->database->rowsIfQueueExists(
            $queue,
            'SELECT msg_id, outcome FROM vtq.enqueue(?::jsonb, ?::jsonb)',
            Database::json($descriptions),
            Database::json(['queue' => $queue, 'max_attempts' => self::MAX_ATTEMPTS]),
        );
    }
}
