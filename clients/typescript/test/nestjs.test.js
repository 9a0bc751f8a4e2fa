// Runs examples/nestjs with this package's dependencies.

import assert from 'node:assert/strict';
import { cp, readFile, rm } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';

import { declareJob } from 'vtq-postgres/sender';

import { command, database, scratchDirectory } from './support.js';

const root = join(import.meta.dirname, '../../..');
const require = createRequire(import.meta.url);
const { databaseUrl, pool, rows } = await database();

test('the NestJS example declares the versions that it is tested with', async () => {
  const { dependencies, devDependencies } = JSON.parse(await readFile(join(root, 'examples/nestjs/package.json'), 'utf8'));

  for (const [name, range] of Object.entries({ ...dependencies, ...devDependencies })) {
    assert.equal(range, require('../package.json').devDependencies[name], name);
  }
});

test('the NestJS example passes its tests, and its worker runs a job', async (t) => {
  const cwd = await scratchDirectory('nestjs-');
  t.after(() => rm(cwd, { recursive: true }));
  await cp(join(root, 'examples/nestjs'), cwd, { recursive: true });
  // An installed package is in node_modules, where Jest transforms nothing.
  await cp(join(import.meta.dirname, '..'), join(cwd, 'node_modules/vtq-postgres'), { recursive: true });
  const node = (...args) => command(process.execPath, args, { cwd, env: { ...process.env, DATABASE_URL: databaseUrl } });
  await node(require.resolve('typescript/bin/tsc'));
  await node('dist/migrate.js');

  const report = await node(require.resolve('jest/bin/jest'), '--json', '--testTimeout=60000', `--cacheDirectory=${join(cwd, 'cache')}`);

  assert.equal(JSON.parse(report).numPassedTests, 3);
  assert.deepEqual(await rows('SELECT id FROM "order" UNION ALL SELECT msg_id FROM vtq.orders_dlq'), []);

  const [{ id }] = await rows('INSERT INTO "order" (cents) VALUES (700) RETURNING id');
  await declareJob('charge-order', { queue: 'orders' }).enqueue(pool, { orderId: id });
  assert.match(await node('dist/worker.js', '--once'), /Charged 700 cents/);
  assert.deepEqual(await rows("SELECT vtq.schedule_remove('delete-unpaid') AS removed"), [{ removed: true }]);
});
