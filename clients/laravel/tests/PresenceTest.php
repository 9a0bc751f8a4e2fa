<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests;

use Illuminate\Database\Events\QueryExecuted;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Queue;
use PDO;
use PHPUnit\Framework\Attributes\TestWith;
use Symfony\Component\Process\Process;
use Vtq\Laravel\Tests\Jobs\ExpiringOverlap;
use Vtq\Laravel\Tests\Jobs\ExpiringProbe;
use Vtq\Laravel\Tests\Jobs\Probe;
use Vtq\Laravel\Tests\Jobs\UniqueProbe;
use Vtq\Laravel\Tests\Support\Notes;
use Vtq\Laravel\Tests\Support\Scenario;
use WeakReference;

/** Behind a pooler, vtq cannot tell a dead worker from a busy one. */
final class PresenceTest extends Scenario
{
    protected function setUp(): void
    {
        parent::setUp();
        DB::statement('DELETE FROM vtq._worker');
    }

    public function testAUniqueJobResumesWhenItsLockHasExpiredAndItsWorkerHasDied(): void
    {
        $this->start(new ExpiringProbe('a', action: 'wait', timeout: 3600));
        $this->waitUntil(fn () => DB::table('cache_locks')->max('expiration') < time());
        ExpiringProbe::dispatch('while it runs');
        $this->assertSame(1, Queue::size());

        $this->kill();
        ExpiringProbe::dispatch('next');
        $this->runOneWorker();

        $this->assertSame($this->isPooled() ? 'a' : 'a next', Notes::all());
        $this->assertStringContainsString($this->isPooled() ? 'If its worker has died' : 'vtq admitted', $this->log());
    }

    #[TestWith(['reconnect'])]
    #[TestWith(['disconnect'])]
    #[TestWith(['purge'])]
    public function testPresenceFollowsANewConnection(string $action): void
    {
        $this->start(new ExpiringProbe('a', action: $action, timeout: 3600));
        $this->waitUntil(fn () => DB::table('cache_locks')->max('expiration') < time());
        ExpiringProbe::dispatch('while it runs');
        $this->assertSame(1, Queue::size());
        $this->assertFalse($this->isLostAfter('30 min'));
        $this->runOneWorker();
        $this->assertStringNotContainsString('vtq.fail', $this->log());

        $this->kill();
        ExpiringProbe::dispatch('next');
        $this->assertSame($this->isPooled() ? 1 : 2, Queue::size());
    }

    /** The processes that a job forks would share an open connection. */
    public function testAJobIsPresentWhileItsNewConnectionStaysUnopened(): void
    {
        ExpiringProbe::dispatch('a');
        $job = Queue::connection('after_commit')->pop();
        $observer = DB::connectUsing('observer', ['name' => 'observer'] + DB::getConfig(), force: true);
        $ended = $observer->table('pg_stat_activity')->where('pid', DB::scalar('SELECT pg_backend_pid()'));

        DB::reconnect();

        $this->assertNotInstanceOf(PDO::class, DB::getRawPdo());
        $this->waitUntil(fn () => $this->isPooled() || $ended->doesntExist());
        $isConnected = $observer->scalar("SELECT vtq._is_reader_connected('default', msg_id) FROM vtq.default");
        $job->delete();
        DB::purge('observer');
        $this->assertSame($this->isPooled() ? null : true, $isConnected);
    }

    /** In a full session pool, the job would wait for the session that its own worker holds. */
    public function testAJobThatReconnectsGetsASpareSessionOnlyWithoutAPooler(): void
    {
        ExpiringProbe::dispatch('a');
        $job = Queue::connection('after_commit')->pop();
        $records = 0;
        DB::listen(function (QueryExecuted $query) use (&$records): void {
            $records += (int) str_contains($query->sql, '_record_presence');
        });

        DB::reconnect();

        $spares = $records;
        $job->delete();
        $this->assertSame($this->isPooled() ? 0 : 1, $spares);
    }

    public function testTheSpareSessionMakesWayAtAConnectionLimit(): void
    {
        DB::unprepared('CREATE ROLE limited LOGIN CONNECTION LIMIT 1 IN ROLE postgres');
        $observer = DB::connectUsing('observer', ['name' => 'observer'] + DB::getConfig(), force: true);
        $sessions = $observer->table('pg_stat_activity')->where('usename', 'limited');
        $owner = DB::getConfig('username');
        ExpiringProbe::dispatch('a');
        $job = Queue::connection('after_commit')->pop();
        try {
            // The next connection uses this role, although the object keeps its old settings.
            config(['database.connections.pgsql.username' => 'limited']);
            DB::reconnect();
            $this->assertSame($this->isPooled() ? 0 : 1, $sessions->count());

            $this->assertSame($this->isPooled() ? $owner : 'limited', DB::scalar('SELECT current_user'));
        } finally {
            config(['database.connections.pgsql.username' => $owner]);
            DB::reconnect();
            $job->delete();
            $observer->unprepared('DROP ROLE limited');
            DB::purge('observer');
        }
    }

    public function testJobsThatReconnectLeaveNoConnectionOpen(): void
    {
        $sessions = [];
        DB::listen(function (QueryExecuted $query) use (&$sessions): void {
            if (str_contains($query->sql, '_record_presence')) {
                $sessions[] = WeakReference::create($query->connection->getPdo());
            }
        });
        foreach (['a', 'b', 'c'] as $name) {
            Probe::dispatch($name, timeout: 3600);
            $job = Queue::connection('after_commit')->pop();
            DB::reconnect();
            $job->delete();
        }

        $open = array_filter($sessions, fn (WeakReference $session) => $session->get() !== null);
        $this->assertGreaterThanOrEqual(3, count($sessions));
        $this->assertSame([], array_filter($open, fn (WeakReference $session) => $session->get() !== DB::getPdo()));
    }

    public function testARawTransactionOnANewConnectionHasOnlyTheStatementsOfItsJob(): void
    {
        ExpiringProbe::dispatch('a');
        $job = Queue::connection('after_commit')->pop();
        DB::reconnect();

        DB::unprepared('BEGIN');
        DB::unprepared('SET TRANSACTION ISOLATION LEVEL SERIALIZABLE');
        $transactionId = DB::scalar('SELECT pg_current_xact_id_if_assigned()');
        DB::unprepared('COMMIT');
        $job->delete();

        $this->assertNull($transactionId);
    }

    public function testAKilledJobStaysUniqueWhileItHasItsLock(): void
    {
        $this->start(new UniqueProbe('a', action: 'wait', timeout: 3600));
        $this->kill();
        UniqueProbe::dispatch('b');

        $this->assertSame(1, Queue::size());
    }

    public function testAWarningShowsHowToFreeTheKeyOfAKilledJob(): void
    {
        $this->start(new ExpiringOverlap('a', action: 'wait', timeout: 3600));
        $this->waitUntil(fn () => DB::table('cache_locks')->max('expiration') < time());
        $this->runOneWorker();
        $this->assertSame($this->isPooled(), str_contains($this->log(), 'keeps its key'));

        $this->kill();
        ExpiringOverlap::dispatch('b');
        $this->runOneWorker();
        $this->assertSame('a', Notes::all());

        $this->assertSame(1, preg_match('/keeps its key.* run: (.*?;)/', $this->log(), $match));
        DB::select($match[1]);
        $this->openGate();
        $this->drain();
        $this->assertEqualsCanonicalizing(['a', 'a', 'b'], explode(' ', Notes::all()));
    }

    public function testAWorkerInALongJobIsNotLost(): void
    {
        $this->start(new Probe('a', action: 'wait', timeout: 3600));
        $this->assertFalse($this->isLostAfter('30 min'));
        $this->assertTrue($this->isLostAfter('62 min'));

        $this->kill();
        $this->assertSame(! $this->isPooled(), $this->isLostAfter('3 min'));
    }

    private function start(Probe $job): void
    {
        dispatch($job);
        $this->workers = [new Process([...self::ARTISAN, 'queue:work'], env: ['PGAPPNAME' => 'doomed'])];
        $this->workers[0]->start();
        $this->waitUntil(Notes::all(...));
    }

    private function kill(): void
    {
        $this->workers[0]->stop(0, SIGKILL);
        $sessions = DB::table('pg_stat_activity')->where('application_name', 'doomed');
        $this->waitUntil(fn () => $this->isPooled() || $sessions->doesntExist());
    }

    private function isLostAfter(string $silence): bool
    {
        DB::update('UPDATE vtq._worker SET heartbeat_at = now() - ?::interval', [$silence]);
        $doctor = new Process([getenv('VTQ'), 'doctor', '--json']);
        $doctor->run();

        return str_contains($doctor->getOutput(), 'worker.lost');
    }

    private function isPooled(): bool
    {
        return getenv('DB_PORT') !== getenv('PGPORT');
    }
}
