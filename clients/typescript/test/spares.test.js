// A process holds spare jobs while its handlers are fast.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { App } from 'vtq-postgres';

import { Slots } from '../dist/slots.js';
import { command, database, scratchDirectory, until } from './support.js';

const { databaseUrl, pool, rows } = await database();
const numbers = (length) => Array.from({ length }, (_, number) => number);

test('each pool runs as many jobs at once as it has slots, and a single slot keeps the order', async () => {
  const app = new App({ database: databaseUrl });
  const queues = { one: 1, two: 2, three: 3 };
  const seen = Object.fromEntries(Object.keys(queues).map((queue) => [queue, { running: 0, most: 0, order: [] }]));
  const jobs = Object.keys(queues).map((queue) =>
    app.job('count', { queue }, async (number) => {
      const own = seen[queue];
      own.most = Math.max(own.most, ++own.running);
      own.order.push(number);
      await sleep(1);
      own.running--;
    }),
  );
  await app.migrate();
  for (const job of jobs) await job.enqueueBatch(pool, numbers(500));

  const { done } = await app.run({ queues, once: true });

  assert.deepEqual([done, seen.one.most, seen.two.most, seen.three.most], [1500, 1, 2, 3]);
  assert.deepEqual(seen.one.order, numbers(500));
});

test('spares return to the queue if the slots stay busy, and use no attempt', async () => {
  const app = new App({ database: databaseUrl });
  let [gate, runs] = [undefined, 0];
  const attempts = new Set();
  const job = app.job('gated', { queue: 'gated' }, async (_, ctx) => {
    attempts.add(ctx.attempt);
    runs++;
    await (gate ?? sleep(1));
  });
  await app.migrate();
  await job.enqueueBatch(pool, numbers(3000));
  const returned = () => rows('SELECT read_ct, refunded_ct, started_read_ct FROM vtq.gated WHERE refunded_ct > 0');

  const worker = app.run({ concurrency: 2, once: true });
  let spares = [];
  // The process has no spare at the moment of a read, so this may take another try.
  while (spares.length === 0 && runs < 3000) {
    const goal = Math.min(runs + 100, 3000);
    await until(() => runs >= goal);
    gate = sleep(2500);
    await gate;
    spares = await returned();
    gate = undefined;
  }

  assert.ok(spares.length > 0 && spares.every((row) => row.started_read_ct === 0), JSON.stringify(spares));
  assert.deepEqual([(await worker).done, runs, [...attempts]], [3000, 3000, [1]]);
});

test('a crash neither charges a spare nor repeats the job before it', async (t) => {
  const cwd = await scratchDirectory('spares-');
  t.after(() => rm(cwd, { recursive: true }));
  const source = `
    import { appendFileSync } from 'node:fs';
    import { App } from 'vtq-postgres';

    export const app = new App();
    app.job('crash', { queue: 'crash' }, (number, ctx) => {
      // With one slot occupied, the other jobs run one after the other.
      if (number === 0 && ctx.readCt === 1) return new Promise(() => {});
      if (number === 299 && ctx.attempt === 1) process.kill(process.pid, 'SIGKILL');
      appendFileSync('runs', number + ' ' + ctx.attempt + '\\n');
    });`;
  await writeFile(join(cwd, 'jobs.mjs'), source);
  const vtq = (...args) =>
    command(process.execPath, [join(import.meta.dirname, '../dist/command.js'), ...args], { cwd, env: { ...process.env, DATABASE_URL: databaseUrl } });
  await vtq('migrate', 'jobs.mjs');
  await rows(`SELECT vtq.send('crash', to_jsonb(n), policy => '{"backoff": {"base": 0.001}}') FROM generate_series(0, 399) AS n`);

  await until(async () => {
    await vtq('start', 'jobs.mjs', '--concurrency', '2', '--once');
    return (await rows('SELECT FROM vtq.crash')).length === 0;
  });

  const runs = (await readFile(join(cwd, 'runs'), 'utf8')).trim().split('\n');
  // The culprit is charged only for its crash in isolation.
  assert.deepEqual(runs.sort(), numbers(400).map((number) => `${number} ${number === 299 ? 2 : 1}`).sort());
});

test('a redelivered job that has finished is not repeated if the next one crashes in the same turn', async (t) => {
  const cwd = await scratchDirectory('redelivered-');
  t.after(() => rm(cwd, { recursive: true }));
  const source = `
    import { appendFileSync } from 'node:fs';
    import { App } from 'vtq-postgres';

    export const app = new App();
    app.job('again', { queue: 'again' }, (number, ctx) => {
      if (number === 9 && ctx.readCt === 2) process.kill(process.pid, 'SIGKILL');
      appendFileSync('runs', number + '\\n');
    });`;
  await writeFile(join(cwd, 'jobs.mjs'), source);
  const vtq = (...args) =>
    command(process.execPath, [join(import.meta.dirname, '../dist/command.js'), ...args], { cwd, env: { ...process.env, DATABASE_URL: databaseUrl } });
  await vtq('migrate', 'jobs.mjs');
  await rows(`SELECT vtq.send('again', to_jsonb(n), policy => '{"backoff": {"base": 0.001}}') FROM generate_series(0, 9) AS n`);
  await rows(`SELECT vtq.release('again', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('again', qty => 10)`);

  await until(async () => {
    await vtq('start', 'jobs.mjs', '--once');
    return (await rows('SELECT FROM vtq.again')).length === 0;
  });

  const runs = (await readFile(join(cwd, 'runs'), 'utf8')).trim().split('\n');
  assert.deepEqual(runs.map(Number).sort(), numbers(10));
});

test('a job that blocks the event loop holds back at most one spare for each slot, and none runs twice', async () => {
  const app = new App({ database: databaseUrl });
  const runs = [];
  const countLeased = () => Number(execFileSync('psql', [databaseUrl, '-XAtc', 'SELECT count(*) FROM vtq.blocked WHERE vt > now()']));
  const leased = [];
  const job = app.job('blocked', { queue: 'blocked' }, (number) => {
    if (runs.push(number) % 1200 > 0) return;
    for (let tries = 0; tries < 100 && countLeased() > 4; tries++) execFileSync('sleep', ['0.2']);
    leased.push(countLeased());
  });
  await app.migrate();
  await job.enqueueBatch(pool, numbers(3000));

  await app.run({ concurrency: 2, once: true });

  assert.ok(Math.max(...leased) <= 4, String(leased));
  assert.deepEqual(runs.sort((a, b) => a - b), numbers(3000));
});

test('after a job has blocked the event loop, a pending cancellation precedes the start of a spare', async () => {
  const slots = new Slots(() => {});
  const frames = [1, 2, 3].map((id) => ({ id, pool: 1, slots: 1 }));
  const started = [];
  for (const frame of frames) slots.add(frame, () => started.push(frame.id));
  execFileSync('sleep', ['0.02']);

  slots.free(frames[0]);
  setImmediate(() => slots.remove(2));

  await until(() => started.length === 2);
  assert.deepEqual(started, [1, 3]);
});
