<?php

declare(strict_types=1);

namespace Vtq\Laravel;

/**
 * The stored form of a job. Laravel's payload stays text, because serialize() writes U+0000, which jsonb rejects.
 *
 * @internal
 */
final class Message
{
    /** The fields that distinguish Laravel's jobs from other messages. */
    public const MARKER = ['format' => 'laravel'];

    /** @param string $queue Laravel's name of the queue */
    public function __construct(
        public readonly string $uuid,
        public readonly string $queue,
        public readonly string $body,
    ) {
    }

    /** Returns null for a message that is not a Laravel job. */
    public static function decode(string $json, string $vtqQueue): ?self
    {
        $fields = (array) json_decode($json, true);
        foreach (['uuid', 'queue', 'body'] as $name) {
            if (! is_string($fields[$name] ?? null)) {
                return null;
            }
        }
        if (! is_string(json_decode($fields['body'], true)['job'] ?? null)) {
            return null;
        }

        $wasMoved = QueueName::inVtq($fields['queue']) !== $vtqQueue;

        return new self($fields['uuid'], $wasMoved ? $vtqQueue : $fields['queue'], $fields['body']);
    }

    /** Restores the job object of a payload. Returns null if it has none, or after reporting an error. */
    public static function command(string $body): mixed
    {
        $data = json_decode($body, true)['data'] ?? [];
        if (! isset($data['commandName'], $data['command'])) {
            return null;
        }

        $command = $data['command'];

        return rescue(fn () => unserialize(str_starts_with($command, 'O:') ? $command : decrypt($command)));
    }

    /** @return array<string, string> */
    public function toArray(): array
    {
        return self::MARKER + ['uuid' => $this->uuid, 'queue' => $this->queue, 'body' => $this->body];
    }
}
