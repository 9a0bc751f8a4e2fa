// Takes one measurement of one participant.
//
// A participant is a program with three commands. It uses the empty database in DATABASE_URL, and N is the variable JOBS.
//
//   send     Installs the schema, enqueues N jobs with BULK in each call, and prints their rate. A payload is {"n": INDEX}.
//            If EVENTS names a file with a JSON array, its elements are added in turn as "event".
//   work     Runs a worker with SLOTS slots until SIGTERM. A handler prints `first` for job 1, `last` for job N, and `ping`
//            if n is negative. It then sleeps for SLEEP_MS. vtq's participants use their package's worker command instead.
//   sql      Prints two lines: a statement that enqueues {"n": -1}, and a query that counts the unfinished jobs.
//
// ROUND_TRIP_MS adds a delay between the worker and the database.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

import { delayed } from './delay.js';

/** After a burst, a vtq worker polls for five seconds before it relies on notifications again. */
const IDLE_MS = 6000;
const LIMIT_MS = 120_000;

function call({ program: [command, script], directory }, argument, env) {
  return execFileSync(command, [script, argument], { cwd: directory, env, encoding: 'utf8' });
}

/** Commits do not wait for the disk, so the rate shows the cost of a call inside a transaction. */
export async function measureSends(participant, db, env) {
  await db.query(`ALTER DATABASE ${db.database} SET synchronous_commit = off`);
  return { rate: Number(call(participant, 'send', env)) };
}

/** Drains a backlog, and then measures the pickup latency of `pings` jobs. */
export async function measureWorker(participant, db, env, pings) {
  const { program, directory, work = () => [program[1], 'work'] } = participant;
  call(participant, 'send', { ...env, BULK: 1000 });
  const [ping, unfinished] = call(participant, 'sql', env).split('\n');
  await db.query('VACUUM ANALYZE');
  await db.query('CHECKPOINT');

  const distant = env.ROUND_TRIP_MS ? await delayed(db, env.ROUND_TRIP_MS) : undefined;
  const workerEnv = { ...env, DATABASE_URL: distant?.url ?? env.DATABASE_URL };
  const worker = spawn(program[0], work(env.SLOTS), { cwd: directory, env: workerEnv, stdio: ['ignore', 'pipe', 'inherit'], timeout: LIMIT_MS });
  const exit = once(worker, 'exit');
  const lines = createInterface(worker.stdout)[Symbol.asyncIterator]();
  const timeOf = async (expected) => {
    const { value } = await lines.next();
    if (value !== expected) throw new Error(`${program[1]} printed ${value ?? 'nothing more'} instead of ${expected}`);
    return performance.now();
  };
  try {
    const start = await timeOf('first');
    await timeOf('last');
    while (Number((await db.query(unfinished)).rows[0].count) > 0) await sleep(5);
    const rate = (env.JOBS * 1000) / (performance.now() - start);

    const latencies = [];
    if (pings > 0) await sleep(IDLE_MS);
    while (latencies.length < pings) {
      await sleep(40);
      const sent = performance.now();
      const [started] = await Promise.all([timeOf('ping'), db.query(ping)]);
      latencies.push(started - sent);
    }
    const sessions = await db.query('SELECT FROM pg_stat_activity WHERE datname = current_database() AND usename IS NOT NULL');
    return { rate, latencies, connections: sessions.rowCount - 1, memory: peakMebibytes(worker.pid) };
  } finally {
    worker.kill('SIGTERM');
    await exit;
    distant?.proxy.close();
  }
}

/** Adds up the peak resident memory of a process and its descendants. */
function peakMebibytes(pid) {
  const own = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))[1] / 1024;
  const children = readdirSync(`/proc/${pid}/task`).flatMap(
    (thread) => readFileSync(`/proc/${pid}/task/${thread}/children`, 'utf8').match(/\d+/g) ?? [],
  );
  return children.reduce((sum, child) => sum + peakMebibytes(child), own);
}
