// Measures the cases in interleaved rounds, and prints the medians as Markdown tables. Start it with ./run.

import { writeFileSync } from 'node:fs';
import { parseArgs } from 'node:util';

import examples from '@octokit/webhooks-examples' with { type: 'json' };
import pg from 'pg';

import { cases, EVENTS } from './cases.js';
import { measureSends, measureWorker } from './measure.js';
import { percentile } from './percentile.js';
import { withPreviousBuild } from './previous.js';

const PINGS = 40;

const { values, positionals } = parseArgs({
  options: { rounds: { type: 'string', default: '5' }, scale: { type: 'string', default: '1' } },
  allowPositionals: true,
});
const isSelected = (name) => positionals.length === 0 || positionals.some((pattern) => new RegExp(pattern).test(name));
const rows = cases.flatMap((one) =>
  one.participants
    .filter((participant) => isSelected(`${one.name}: ${participant.name}`))
    .flatMap(withPreviousBuild)
    .map((participant) => ({ case: one, participant, runs: [] })),
);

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

writeFileSync(EVENTS, JSON.stringify(examples.flatMap((event) => event.examples)));
const server = new pg.Client(process.env.DATABASE_URL);
await server.connect();
for (let round = 1; round <= Number(values.rounds); round++) {
  // The order alternates, so that no participant always follows the same one.
  const turns = round % 2 ? rows : rows.toReversed();
  for (const { case: { name, jobs, env: caseEnv, hasPings }, participant, runs } of turns) {
    const JOBS = Math.ceil(jobs * Number(values.scale) * (caseEnv.BULK ? 1 : (participant.share ?? 1)));
    const measure = caseEnv.BULK ? measureSends : measureWorker;
    const pings = hasPings && round === 1 ? PINGS : 0;
    runs.push(await inNewDatabase(server, (db, env) => measure(participant, db, { ...env, JOBS, ...caseEnv, ...participant.env }, pings)));
    console.error(`round ${round}, ${name}: ${participant.name}: ${Math.round(runs.at(-1).rate)} jobs/s`);
  }
}
const settings = await server.query("SELECT current_setting('server_version') AS version, current_setting('fsync') AS fsync");
await server.end();

const whole = (number) => Math.round(number).toLocaleString('en-US');
const median = (runs, key) => percentile(runs.map((run) => run[key]), 0.5);
const withRange = (numbers, format) => `${format(percentile(numbers, 0.5))} (${format(Math.min(...numbers))}..${format(Math.max(...numbers))})`;

/** Divides the rates of the same round. */
const ratio = (row, other) => withRange(row.runs.map(({ rate }, round) => rate / other.runs[round].rate), (number) => number.toFixed(2));

/** Compares vtq with the fastest peer in the same case and language. */
function ratioToPeer(ours) {
  const { case: one, participant } = ours;
  const peers = rows.filter((row) => row.case === one && !row.participant.isVtq && row.participant.program[0] === participant.program[0]);
  const fastest = peers.toSorted((a, b) => median(b.runs, 'rate') - median(a.runs, 'rate'))[0];
  return participant.isVtq && fastest ? ratio(ours, fastest) : '';
}

function ratioToPreviousBuild(ours) {
  const previous = rows.find((row) => row.case === ours.case && row.participant.current === ours.participant);
  return previous ? ratio(ours, previous) : '';
}

console.log(`PostgreSQL ${settings.rows[0].version}, fsync ${settings.rows[0].fsync}, Node.js ${process.version}, ${values.rounds} rounds.\n`);
console.log('| Case | Queue | Jobs per second | Ratio to the fastest peer | Ratio to the previous build |\n|---|---|--:|--:|--:|');
for (const row of rows) {
  console.log(`| ${row.case.name} | ${row.participant.name} | ${withRange(row.runs.map(({ rate }) => rate), whole)} | ${ratioToPeer(row)} | ${ratioToPreviousBuild(row)} |`);
}
console.log('\n| Worker | Pickup latency, median | 95th percentile | Peak memory | Connections |\n|---|--:|--:|--:|--:|');
for (const { participant, runs } of rows.filter((row) => row.case.hasPings)) {
  const latencies = [0.5, 0.95].map((fraction) => `${percentile(runs[0].latencies, fraction).toFixed(1)} ms`);
  console.log(`| ${[participant.name, ...latencies, `${whole(median(runs, 'memory'))} MiB`, median(runs, 'connections')].join(' | ')} |`);
}
