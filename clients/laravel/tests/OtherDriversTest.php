<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\Queue;
use Vtq\Laravel\Tests\Support\Installation;

final class OtherDriversTest extends Installation
{
    public function testTheirApplicationsGetNoSchemaAndNoHooks(): void
    {
        $this->addCommand('hooks', 'echo app("queue.failer")::class, Cache::lock("laravel_unique_job:")::class;');
        $this->assertSame(2, substr_count(parent::shell('php artisan hooks'), 'Vtq'));

        $this->shell('php artisan migrate && php artisan greet Ann');
        $this->assertSame("Hello, Ann\n", $this->shell(self::WORK));
        $this->assertSame('', $this->sql("SELECT to_regnamespace('vtq')"));
        $this->assertStringNotContainsString('Vtq', $this->shell('php artisan hooks'));

        $cached = 'export APP_CONFIG_CACHE=storage/config.php; php artisan config:cache && php artisan hooks';
        $this->assertStringNotContainsString('Vtq', $this->shell($cached));
    }

    public function testADeclaredConnectionIsInstalled(): void
    {
        $this->addCommand('send', 'App\Jobs\Greet::dispatch("Ann")->onConnection("vtq");');
        $this->assertStringContainsString('config/queue.php', $this->shell('! php artisan send 2>&1'));

        $this->configureConnections('queue', ['vtq' => ['driver' => 'vtq']]);
        $this->shell('php artisan migrate && php artisan send');
        $this->assertSame("Hello, Ann\n", $this->shell(self::WORK . ' vtq'));
    }

    public function testAnUndeclaredConnectionWorksOnAnInstalledSchema(): void
    {
        parent::shell('php artisan migrate');
        $this->addCommand('send', 'Queue::connection("vtq")->push("MissingClass@handle");');
        $output = $this->shell('php artisan send && php artisan queue:work vtq --once && php artisan queue:retry all');
        $this->assertStringContainsString('config/queue.php', $output);
        $this->assertSame('1|0', $this->sql("SELECT vtq.count('default'), vtq.dlq_count('default')"));

        $this->shell('php artisan migrate:fresh');
        $this->assertSame('0', $this->sql("SELECT vtq.count('default')"));
    }

    protected function shell(string $command): string
    {
        return parent::shell("export QUEUE_CONNECTION=database; $command");
    }
}
