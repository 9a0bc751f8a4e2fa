// Measures the participants in interleaved rounds, and prints the medians as a Markdown table. Start it with ./run.
//
// A participant is a program with three commands. It uses the empty database in DATABASE_URL, and N is the variable JOBS.
//
//   fill     Installs the schema, and enqueues N jobs with the payload {"n": INDEX}.
//   work     Runs a worker until SIGTERM. It prints `first` for job 1, `last` for job N, and `ping` if n is negative.
//            vtq's participants use their package's worker command instead.
//   sql      Prints two lines: a statement that enqueues {"n": -1}, and a query that counts the unfinished jobs.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import pg from 'pg';

const PINGS = 40;
/** After a burst, a vtq worker polls for five seconds before it relies on notifications again. */
const IDLE_MS = 6000;
const LIMIT_MS = 120_000;

const { values, positionals } = parseArgs({
  options: { rounds: { type: 'string', default: '3' }, jobs: { type: 'string', default: '60000' } },
  allowPositionals: true,
});
const jobs = Number(values.jobs);
const python = process.env.BENCH_PYTHON;
// As many jobs are in flight as in Graphile Worker's local queue.
const flags = ['--concurrency', '500', '--quiet'];
const typescript = {
  program: [process.execPath, 'vtq_typescript.js'],
  work: ['../typescript/dist/command.js', 'start', 'vtq_typescript.js', ...flags],
  jobs,
};
const inPython = (...more) => ({ program: [python, 'vtq_python.py'], work: ['-m', 'vtq', 'start', 'vtq_python', ...more] });
const computing = (processes) => ({ ...inPython('--quiet', '--processes', processes), jobs: Math.ceil(jobs / 100), env: { COMPUTE: '1' } });
const participants = [
  { name: 'vtq, TypeScript', ...typescript },
  // Graphile Worker also deletes completed jobs. The others keep them.
  { name: 'vtq, TypeScript, delete on ack', ...typescript, env: { ON_ACK: 'delete' } },
  { name: 'Graphile Worker', program: [process.execPath, 'graphile_worker.js'], jobs },
  { name: 'pg-boss', program: [process.execPath, 'pg_boss.js'], jobs },
  { name: 'vtq, Python', ...inPython(...flags), jobs },
  { name: 'vtq, Python, CPU-bound, 1 process', ...computing(1) },
  { name: 'vtq, Python, CPU-bound, 2 processes', ...computing(2) },
  // It is much slower than the others.
  { name: 'Procrastinate', program: [python, 'procrastinate_python.py'], jobs: Math.ceil(jobs / 30) },
].filter(({ program }) => positionals.length === 0 || positionals.some((word) => program[1].includes(word)));

function percentile(numbers, fraction) {
  return numbers.toSorted((a, b) => a - b)[Math.ceil(numbers.length * fraction) - 1];
}

/** Adds up the peak resident memory of a process and its descendants. */
function peakMebibytes(pid) {
  const own = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))[1] / 1024;
  const children = readdirSync(`/proc/${pid}/task`).flatMap(
    (thread) => readFileSync(`/proc/${pid}/task/${thread}/children`, 'utf8').match(/\d+/g) ?? [],
  );
  return children.reduce((sum, child) => sum + peakMebibytes(child), own);
}

async function measure({ program: [command, script], work = [script, 'work'], jobs }, db, env, pings) {
  const call = (...args) => execFileSync(command, [script, ...args], { env, encoding: 'utf8' });
  call('fill');
  const [ping, unfinished] = call('sql').split('\n');
  await db.query('VACUUM ANALYZE');
  await db.query('CHECKPOINT');

  const worker = spawn(command, work, { env, stdio: ['ignore', 'pipe', 'inherit'], timeout: LIMIT_MS });
  const exit = once(worker, 'exit');
  const lines = createInterface(worker.stdout)[Symbol.asyncIterator]();
  const timeOf = async (expected) => {
    const { value } = await lines.next();
    if (value !== expected) throw new Error(`${script} printed ${value ?? 'nothing more'} instead of ${expected}`);
    return performance.now();
  };
  try {
    const start = await timeOf('first');
    await timeOf('last');
    while (Number((await db.query(unfinished)).rows[0].count) > 0) await sleep(5);
    const rate = (jobs * 1000) / (performance.now() - start);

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
  }
}

async function inNewDatabase(server, work) {
  const url = new URL(process.env.DATABASE_URL);
  const name = `vtq_clients_bench_${process.pid}`;
  url.pathname = name;
  await server.query(`CREATE DATABASE ${name}`);
  const db = new pg.Client(url.href);
  try {
    await db.connect();
    return await work(db, { ...process.env, DATABASE_URL: url.href });
  } finally {
    await db.end();
    await server.query(`DROP DATABASE ${name} WITH (FORCE)`);
  }
}

const server = new pg.Client(process.env.DATABASE_URL);
await server.connect();
const results = new Map(participants.map((participant) => [participant, []]));
for (let round = 1; round <= Number(values.rounds); round++) {
  for (const participant of participants) {
    const pings = round === 1 ? PINGS : 0;
    const result = await inNewDatabase(server, (db, env) => measure(participant, db, { ...env, JOBS: participant.jobs, ...participant.env }, pings));
    console.error(`round ${round}, ${participant.name}: ${Math.round(result.rate)} jobs/s`);
    results.get(participant).push(result);
  }
}
const { rows } = await server.query("SELECT current_setting('server_version') AS version, current_setting('fsync') AS fsync");
await server.end();

const whole = (number) => Math.round(number).toLocaleString('en-US');
console.log(`PostgreSQL ${rows[0].version}, fsync ${rows[0].fsync}, Node.js ${process.version}, ${values.rounds} rounds.\n`);
console.log('| Worker | Jobs per second | Range | Pickup latency, median | 95th percentile | Peak memory | Connections |');
console.log('|---|--:|--:|--:|--:|--:|--:|');
for (const [{ name }, runs] of results) {
  const rates = runs.map(({ rate }) => rate);
  const latencies = runs.flatMap((run) => run.latencies);
  const cells = [
    name,
    whole(percentile(rates, 0.5)),
    `${whole(Math.min(...rates))} to ${whole(Math.max(...rates))}`,
    ...[0.5, 0.95].map((fraction) => `${percentile(latencies, fraction).toFixed(1)} ms`),
    `${whole(percentile(runs.map(({ memory }) => memory), 0.5))} MiB`,
    percentile(runs.map(({ connections }) => connections), 0.5),
  ];
  console.log(`| ${cells.join(' | ')} |`);
}
