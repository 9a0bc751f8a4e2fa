<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Support\Arr;
use Illuminate\Support\Facades\Config;
use Illuminate\Support\Str;
use InvalidArgumentException;

/**
 * The validated settings of a queue connection.
 *
 * @internal
 */
final class Settings
{
    /** vtq's longest lease, in seconds. */
    public const MAX_LEASE = 12 * 3600;

    public readonly string $queue;

    public readonly int $leaseMargin;

    private readonly int $shortestLease;

    /** @param array<string, mixed> $config */
    public function __construct(array $config)
    {
        $margin = $config['lease_margin'] ?? 30;
        $seconds = filter_var($margin, FILTER_VALIDATE_INT, ['options' => ['min_range' => 1, 'max_range' => 3600]]);
        if ($seconds === false) {
            throw new InvalidArgumentException(
                'lease_margin is ' . Database::json($margin) . ', but must be 1 to 3600 whole seconds.',
            );
        }

        // As the manual says, a value that is not a number is ignored.
        $retryAfter = $config['retry_after'] ?? null;
        $this->shortestLease = is_numeric($retryAfter) ? (int) $retryAfter : 0;
        $this->leaseMargin = $seconds;
        $this->queue = (string) ($config['queue'] ?? 'default');
    }

    /** @return array<string, array<string, mixed>> the configuration of each queue connection with this driver */
    public static function all(): array
    {
        $connections = Config::array('queue.connections');

        return array_filter($connections, fn (mixed $config) => ($config['driver'] ?? null) === 'vtq');
    }

    /**
     * Like all(), but omits a tenant's connection while no tenant is selected.
     *
     * @return array<string, array<string, mixed>>
     */
    public static function withDatabase(): array
    {
        return array_filter(self::all(), function (array $config): bool {
            $name = Str::before(Names::text($config['connection'] ?? null), '::');

            return $name === '' || Arr::get(Config::array('database.connections'), $name) !== null;
        });
    }

    /** Nothing can extend a lease while PHP runs a job, so it outlasts the timeout at which Laravel kills the job. */
    public function leaseFor(int $timeout): int
    {
        $seconds = max($timeout + $this->leaseMargin, $this->shortestLease);

        return $timeout > 0 ? min($seconds, self::MAX_LEASE) : self::MAX_LEASE;
    }
}
