<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\Attributes\TestWith;
use Vtq\Laravel\Tests\Jobs\LimitedProbe;
use Vtq\Laravel\Tests\Support\Scenario;

final class BackoffTest extends Scenario
{
    /**
     * @param list<int>|null $backoff
     * @param list<int> $delays
     */
    #[TestWith(['limit limit throw throw limit throw throw throw', [10, 60, 300], '0', [10, 60, 300, 300]])]
    #[TestWith(['limit limit throw throw throw', null, '10,60,300', [10, 60]])]
    #[TestWith(['throw limit copy throw throw', [10, 60, 300], '0', [10, 60]])]
    #[TestWith(['throw throw throw', [10, 60, 300], '20,40', [10, 60]])]
    #[TestWith(['limit throw throw', [10], '20,40', [10]])]
    #[TestWith(['limit throw throw', null, '20', [20]])]
    public function testOnlyFailuresAdvanceTheBackoff(string $plan, ?array $backoff, string $flag, array $delays): void
    {
        $actions = explode(' ', $plan);
        LimitedProbe::dispatch($actions, $backoff);

        for ($attempt = 1; $attempt <= count($actions); $attempt++) {
            DB::select("SELECT vtq.run_now_all('default', '{}')");
            $this->artisan('queue:work', '--once', '--sleep=0', "--backoff=$flag");
        }

        $recorded = DB::select(<<<'SQL'
            SELECT extract(epoch FROM vt - ended_at)::int AS delay
            FROM vtq.default_attempts
            WHERE error_class IS NOT NULL AND vt IS NOT NULL
            ORDER BY msg_id, read_ct
            SQL);
        $this->assertSame($delays, array_column($recorded, 'delay'));
        $this->assertSame([0, 1], [Queue::size(), DB::table('vtq.default_dlq')->count()]);
    }
}
