<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Cache\DatabaseStore;
use Illuminate\Cache\FileStore;
use Illuminate\Cache\RedisStore;
use Illuminate\Contracts\Cache\Store;
use Illuminate\Database\Connection;
use Illuminate\Redis\Connections\PhpRedisConnection;
use Illuminate\Support\Arr;
use Illuminate\Support\Str;

/**
 * Tells tenants apart as their cache does. Their locks have the same names, but their jobs share a queue.
 *
 * @internal
 */
final class CacheScope
{
    /** @var list<mixed> the prefixes before a tenant was selected */
    private static array $configured = [];

    public static function rememberConfiguration(): void
    {
        self::$configured = Arr::flatten([
            config('cache.prefix'),
            data_get(config('cache.stores'), '*.prefix'),
            data_get(config('database.redis'), '*.prefix'),
            data_get(config('database.redis'), '*.options.prefix'),
        ]);
    }

    /** Returns text that differs between two stores whose locks are independent. */
    public static function of(Store $store): string
    {
        $place = self::place($store);

        return ($place === [] ? '' : hash('xxh3', serialize($place)) . ':') . implode(self::prefixes($store));
    }

    /** Returns the prefixes that were selected after the application started. */
    public static function ofTenant(Store $store): string
    {
        return implode(array_diff(self::prefixes($store), self::$configured));
    }

    /** @return list<string> */
    private static function prefixes(Store $store): array
    {
        return [$store instanceof RedisStore ? self::connectionPrefix($store) : '', (string) $store->getPrefix()];
    }

    private static function connectionPrefix(RedisStore $store): string
    {
        $connection = $store->lockConnection();
        $client = $connection->client();

        return (string) (
            $connection instanceof PhpRedisConnection ? $client->_prefix('') : $client->getOptions()->prefix
        );
    }

    /** @return list<mixed> */
    private static function place(Store $store): array
    {
        if ($store instanceof RedisStore) {
            return [(int) config("database.redis.{$store->lockConnection()->getName()}.database")];
        }
        if ($store instanceof DatabaseStore) {
            $connection = $store->getConnection();

            return $connection instanceof Connection
                ? [$connection->getDatabaseName(), $connection->getConfig('search_path'), $connection->getTablePrefix()]
                : [];
        }

        // The application's own directory can change with each deployment.
        return $store instanceof FileStore ? [Str::after($store->getDirectory(), base_path())] : [];
    }
}
