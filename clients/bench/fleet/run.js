// Measures fleets in interleaved rounds, and prints the medians as a Markdown table. Start it with ../run fleet.

import { parseArgs } from 'node:util';

import pg from 'pg';

import { percentile } from '../percentile.js';
import { withPreviousBuild } from '../previous.js';
import { measureFleet } from './measure.js';

const ours = withPreviousBuild({ name: 'vtq', isVtq: true, program: 'vtq' });
const graphile = { name: 'Graphile Worker', program: 'graphile' };
const pgBoss = { name: 'pg-boss', program: 'pgBoss' };
const all = [...ours, graphile, pgBoss, { name: 'BullMQ', program: 'bullmq' }];

const cases = [
  { workers: 2, queues: 4, rate: 2, participants: all },
  { workers: 8, queues: 8, rate: 10, participants: all },
  { workers: 24, queues: 8, rate: 50, participants: all },
  { workers: 8, queues: 1, rate: 100, participants: all },
  { workers: 8, queues: 8, rate: 0, participants: all },
  { workers: 8, queues: 8, rate: 10, variant: 'PgBouncer', isPooled: true, participants: [...ours, pgBoss] },
  { workers: 8, queues: 8, rate: 10, variant: 'mixed', isMixed: true, participants: [...ours, graphile] },
];
const DIGITS = { cpu: 2, connections: 0, memory: 0, reads: 1, median: 1, p99: 0 };

const { values, positionals } = parseArgs({
  options: { rounds: { type: 'string', default: '3' }, seconds: { type: 'string', default: '20' } },
  allowPositionals: true,
});
const rows = cases
  .flatMap(({ participants, ...workload }) => {
    const name = [workload.workers, workload.queues, workload.rate].concat(workload.variant ?? []).join(', ');
    return participants.map((participant) => ({ name, workload, participant, runs: [] }));
  })
  .filter(({ name, participant }) => new RegExp(positionals.join('|')).test(`${name}: ${participant.name}`));

/** @type {(row: (typeof rows)[number], runs: Record<string, number>[]) => string} */
function format({ name, participant }, runs) {
  const cells = Object.entries(DIGITS).map(([key, digits]) => {
    const median = percentile(runs.map((run) => run[key]), 0.5);
    return Number.isFinite(median) ? median.toFixed(digits) : '';
  });
  return `| ${[name, participant.name, ...cells].join(' | ')} |`;
}

const server = new pg.Client(process.env.DATABASE_URL);
await server.connect();
await server.query('CREATE EXTENSION pg_stat_statements');
for (let round = 1; round <= Number(values.rounds); round++) {
  // The order alternates, so that no participant always follows the same one.
  for (const row of round % 2 ? rows : rows.toReversed()) {
    row.runs.push(await measureFleet(server, row.workload, row.participant, Number(values.seconds)));
    console.error(`round ${round} ${format(row, row.runs.slice(-1))}`);
  }
}
await server.end();

console.log('| Workers, queues, jobs per second | Queue | Server CPU, % of a core | Connections | Memory, MiB | Reads per job | Median pickup, ms | p99, ms |');
console.log('|---|---|--:|--:|--:|--:|--:|--:|');
for (const row of rows) console.log(format(row, row.runs));
