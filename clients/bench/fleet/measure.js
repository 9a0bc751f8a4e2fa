// Runs one fleet, and measures what it costs a server on this machine.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

import { percentile } from '../percentile.js';

const PROGRAM = 'fleet/participant.js';
const WARM_UP_MS = 8000;
const POOLER_PORT = '6432';
const TICKS_PER_SECOND = 100;

/** @type {(pid: number | string, file: string) => string} */
function readProcess(pid, file) {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch (error) {
    if (error.code !== 'ENOENT' && error.code !== 'ESRCH') throw error;
    return '';
  }
}

/** @type {(numbers: number[]) => number} */
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);
/** @type {(pid: number | string) => number[]} */
const stat = (pid) => readProcess(pid, 'stat').split(') ').at(-1).split(' ').map(Number);

/**
 * The CPU time of all of the server's processes, including those that have ended.
 * @param {number} backend
 */
function serverSeconds(backend) {
  const postmaster = stat(backend)[1];
  const children = readProcess(postmaster, `task/${postmaster}/children`).match(/\d+/g);
  const nanoseconds = [postmaster, ...children].map((pid) => Number(readProcess(pid, 'schedstat').split(' ')[0]));
  return sum(nanoseconds) / 1e9 + sum(stat(postmaster).slice(13, 15)) / TICKS_PER_SECOND;
}

/**
 * @param {import('pg').Client} server
 * @param {{ workers: number, rate: number, isPooled?: boolean }} workload
 * @param {{ program: string, directory?: string, env?: Record<string, string> }} participant
 * @param {number} seconds
 * @returns {Promise<Record<string, number>>}
 */
export async function measureFleet(server, workload, { program, directory, env: ownEnv }, seconds) {
  const url = new URL(process.env.DATABASE_URL);
  const database = `fleet_${Date.now()}`;
  url.pathname = database;
  await server.query(`CREATE DATABASE ${database}`);
  const env = () => ({ ...process.env, ...ownEnv, DATABASE_URL: url.href, CASE: JSON.stringify(workload) });
  execFileSync(process.execPath, [PROGRAM, program, 'setup'], { cwd: directory, env: env() });
  // Otherwise autovacuum would process the new catalog rows during some measurements.
  execFileSync('psql', [url.href, '--quiet', '--command', 'VACUUM ANALYZE', '--command', 'CHECKPOINT']);
  if (workload.isPooled) url.searchParams.set('port', POOLER_PORT);

  const children = [];
  const waits = [];
  const start = (command) => {
    const stdio = ['ignore', 'pipe', command === 'send' ? 'inherit' : 'ignore'];
    const child = spawn(process.execPath, [PROGRAM, program, command], { cwd: directory, env: env(), stdio });
    createInterface(child.stdout).on('line', (line) => waits.push(Number(line)));
    children.push({ child, exit: once(child, 'exit') });
  };
  try {
    for (let n = 0; n < workload.workers; n++) start('work');
    await sleep(2000 + 400 * workload.workers);
    if (workload.rate > 0) start('send');
    await sleep(WARM_UP_MS);
    await server.query('SELECT pg_stat_statements_reset()');
    waits.length = 0;
    const before = serverSeconds(server.processID);
    await sleep(seconds * 1000);
    const cpu = (100 * (serverSeconds(server.processID) - before)) / seconds;
    if (children.some(({ child }) => child.exitCode !== null)) throw new Error(`a process of ${program} has exited`);

    const reads = await server.query(`SELECT sum(calls) FROM pg_stat_statements WHERE query ~ '[.]claim(_quickly)?"|_check_qu'`);
    const backends = await server.query("SELECT pid FROM pg_stat_activity WHERE datname = $1 AND backend_type = 'client backend'", [database]);
    const kibibytes = backends.rows.map(({ pid }) => Number(/Pss_Anon:\s*(\d+)/.exec(readProcess(pid, 'smaps_rollup'))?.[1] ?? 0));
    return {
      cpu,
      connections: backends.rowCount,
      memory: sum(kibibytes) / 1024,
      reads: (reads.rows[0].sum ?? NaN) / waits.length,
      median: percentile(waits, 0.5),
      p99: percentile(waits, 0.99),
    };
  } finally {
    for (const { child } of children) child.kill('SIGTERM');
    await Promise.all(children.map(({ exit }) => exit));
    await server.query(`DROP DATABASE ${database} WITH (FORCE)`);
  }
}
