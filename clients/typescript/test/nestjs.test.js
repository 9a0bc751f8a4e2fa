// Runs examples/nestjs with this package's dependencies.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cp, readFile, rm } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';

import { declareJob } from 'vtq-postgres/sender';

import { command, database, scratchDirectory, until } from './support.js';

const root = join(import.meta.dirname, '../../..');
const require = createRequire(import.meta.url);
const { databaseUrl, pool, rows } = await database();

test('the NestJS example declares the versions that it is tested with', async () => {
  const { dependencies, devDependencies } = JSON.parse(await readFile(join(root, 'examples/nestjs/package.json'), 'utf8'));

  for (const [name, range] of Object.entries({ ...dependencies, ...devDependencies })) {
    assert.equal(range, require('../package.json').devDependencies[name], name);
  }
});

test('the NestJS example passes its tests, and its worker finishes a job after SIGTERM', async (t) => {
  const cwd = await scratchDirectory('nestjs-');
  t.after(() => rm(cwd, { recursive: true }));
  await cp(join(root, 'examples/nestjs'), cwd, { recursive: true });
  // An installed package is in node_modules, where Jest transforms nothing.
  await cp(join(import.meta.dirname, '..'), join(cwd, 'node_modules/vtq-postgres'), { recursive: true });
  const options = { cwd, env: { ...process.env, DATABASE_URL: databaseUrl } };
  const node = (...args) => command(process.execPath, args, options);
  await node(require.resolve('typescript/bin/tsc'));
  await node('dist/migrate.js');

  const jest = ['--experimental-vm-modules', require.resolve('jest/bin/jest')];
  const report = await node(...jest, '--json', '--testTimeout=60000', `--cacheDirectory=${join(cwd, 'cache')}`);

  assert.equal(JSON.parse(report).numPassedTests, 4);
  assert.deepEqual(await rows('SELECT id FROM "order" UNION ALL SELECT msg_id FROM vtq.orders_dlq'), []);

  const [{ id }] = await rows('INSERT INTO "order" (cents) VALUES (700) RETURNING id');
  await declareJob('charge-order', { queue: 'orders' }).enqueue(pool, { orderId: id }, { headers: { 'x-request-id': 'r1' } });
  // The job's first statement waits for this lock, so its second one needs TypeORM after the signal.
  const blocker = await pool.connect();
  t.after(() => blocker.release(true));
  await blocker.query('BEGIN; LOCK "order"');
  const worker = spawn(process.execPath, ['node_modules/vtq-postgres/dist/command.js', 'start', 'dist/worker.js'], { ...options, detached: true });
  t.after(() => worker.kill('SIGKILL'));
  const closed = once(worker, 'close');
  let output = '';
  for (const stream of [worker.stdout, worker.stderr]) stream.on('data', (text) => (output += text));
  const isWaiting = async () => (await rows(`SELECT FROM pg_locks WHERE relation = '"order"'::regclass AND NOT granted`)).length > 0;
  await until(async () => worker.exitCode !== null || (await isWaiting()));

  process.kill(-worker.pid, 'SIGTERM');
  await until(() => output.includes('stopping'));
  await blocker.query('ROLLBACK');

  assert.deepEqual(await closed, [0, null], output);
  assert.match(output, /Charged 700 cents for request r1/);
  assert.doesNotMatch(output, /error|warn/i);
  assert.deepEqual(await rows('SELECT "isPaid" FROM "order"'), [{ isPaid: true }]);
  assert.deepEqual(await rows("SELECT vtq.schedule_remove('delete-unpaid') AS removed"), [{ removed: true }]);
});
