<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Vtq\Laravel\Tests\Support\Installation;

final class OtherDriversTest extends Installation
{
    public function testTheirJobsStayOutOfVtq(): void
    {
        $this->shell('php artisan migrate && php artisan greet Ann');

        $this->assertSame('0', $this->sql("SELECT vtq.count('default')"));
        $this->assertSame("Hello, Ann\n", $this->shell(self::WORK));
    }

    public function testAnUndeclaredConnectionIsInstalledAndListsItsFailedJobs(): void
    {
        $this->addCommand('send', 'Queue::connection("vtq")->push("MissingClass@handle");');
        $this->addCommand('failures', 'echo count(app("queue.failer")->all());');
        $this->assertStringContainsString('php artisan migrate', $this->shell('! php artisan send 2>&1'));

        $this->shell('php artisan migrate && php artisan send && php artisan queue:work vtq --once');
        $this->assertSame('1', $this->shell('php artisan failures'));
    }

    public function testAnUndeclaredConnectionReplacesACancelledUniqueJob(): void
    {
        $this->addCommand('send', <<<'PHP'
            class GreetOnce extends App\Jobs\Greet implements Illuminate\Contracts\Queue\ShouldBeUnique {}
            GreetOnce::dispatch('Ann')->onConnection('vtq');
            PHP);
        $this->shell('php artisan migrate && php artisan send');
        $this->sql("SELECT vtq.cancel('default', 1)");
        $this->shell('php artisan send && php artisan send');

        $this->assertSame('2', $this->sql("SELECT msg_id FROM vtq.keys('default')"));
    }

    protected function shell(string $command): string
    {
        return parent::shell("export QUEUE_CONNECTION=database; $command");
    }
}
