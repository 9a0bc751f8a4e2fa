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
use Illuminate\Support\ConfigurationUrlParser;
use Illuminate\Support\Str;

/**
 * Tells tenants apart as their cache does. Their locks have the same names, but their jobs share a queue.
 * Only a change after startup marks a tenant, so that keys survive a deployment with another cache.
 *
 * @internal
 */
final class CacheScope
{
    /** @var array<string, mixed> the configuration before a tenant was selected */
    private static array $configured = [];

    public static function rememberConfiguration(): void
    {
        self::$configured = ['cache' => config('cache'), 'database' => config('database')];
    }

    /** Returns text that differs between tenants whose locks are independent, and is empty without a tenant. */
    public static function of(Store $store): string
    {
        $place = self::changedPlace($store);
        $name = config('cache.default');
        if ([$name] !== self::atStartup('cache.default') && $store === app('cache')->getStore()) {
            $place[] = $name;
        }

        return ($place === [] ? '' : hash('xxh3', serialize($place)) . ':') . self::ofTenant($store);
    }

    /** Returns the prefixes that were selected after the application started. */
    public static function ofTenant(Store $store): string
    {
        return implode(array_diff(
            self::prefixes($store),
            self::atStartup('cache.prefix', 'cache.stores.*.prefix'),
            self::atStartup('database.redis.*.prefix', 'database.redis.*.options.prefix'),
        ));
    }

    /** @return list<mixed> */
    private static function atStartup(string ...$patterns): array
    {
        return Arr::flatten(array_map(fn (string $pattern) => data_get(self::$configured, $pattern), $patterns));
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
    private static function changedPlace(Store $store): array
    {
        if ($store instanceof RedisStore) {
            $setting = "database.redis.{$store->lockConnection()->getName()}.database";
            $number = (int) config($setting);

            return $number === (int) Arr::get(self::$configured, $setting) ? [] : [$number];
        }
        if ($store instanceof DatabaseStore) {
            $connection = $store->getConnection();

            return $connection instanceof Connection ? self::changedTables($connection) : [];
        }
        if ($store instanceof FileStore && ! in_array($store->getDirectory(), self::atStartup('cache.stores.*.path'))) {
            // The application's own directory can change with each deployment.
            return [Str::after($store->getDirectory(), base_path())];
        }

        return [];
    }

    /** @return list<mixed> */
    private static function changedTables(Connection $connection): array
    {
        $place = [$connection->getDatabaseName(), $connection->getConfig('search_path'), $connection->getTablePrefix()];
        foreach (self::atStartup('database.default', 'cache.stores.*.connection') as $name) {
            $settings = Arr::get(self::$configured, "database.connections.$name", []);
            $config = (new ConfigurationUrlParser())->parseConfiguration($settings);
            if ($place === [$config['database'] ?? null, $config['search_path'] ?? null, $config['prefix'] ?? '']) {
                return [];
            }
        }

        return $place;
    }
}
