// What the application hears: its logger and its hooks.

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { cp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';

import pino from 'pino';
import { App, Defer, PermanentError, RetryAfter } from 'vtq-postgres';
import { drain } from 'vtq-postgres/testing';

import { database, scratchDirectory, until } from './support.js';

const { databaseUrl, pool, rows } = await database();

async function setUp(queue, hooks, options, handler) {
  const app = new App({ databaseUrl, onError() {}, ...hooks });
  const job = app.job('job', { queue, maxAttempts: 1, ...options }, handler);
  await app.migrate();
  return { app, job };
}

test('hooks report each recorded outcome', async () => {
  const heard = [];
  const hooks = {
    onReady: () => heard.push('ready'),
    onError: (error, ctx, outcome) => heard.push(`${outcome} ${ctx.attempt} ${error.message}`),
    onDeadLetter: async () => heard.push(`app ${(await rows("SELECT reason FROM vtq.dlq_list('heard')"))[0].reason}`),
  };
  const onDeadLetter = ({ cents }, error) => heard.push(`job ${cents} ${error.message}`);
  const options = { maxAttempts: 2, backoff: { kind: 'fixed', base: '1h' }, onDeadLetter };
  const { app, job } = await setUp('heard', hooks, options, () => Promise.reject(new Error('declined')));
  await job.enqueue(pool, { cents: 5 });

  await drain(app);
  await rows("SELECT vtq.run_now('heard', 1)");
  await drain(app);

  assert.deepEqual(heard, ['ready', 'retry 1 declined', 'ready', 'dead 2 declined', 'job 5 declined', 'app attempts_exhausted']);
});

test('a timeout and an expiry reach the hooks and a pino logger', async () => {
  const [heard, lines] = [{}, []];
  const logger = pino({}, { write: (line) => lines.push(JSON.parse(line)) });
  const onDeadLetter = (error, { msgId }) => (heard[msgId] = error.errorClass ?? error.name);
  const handler = async (throws, { signal }) => {
    await once(signal, 'abort');
    if (throws) throw new Error('wrapped');
  };
  const { app, job } = await setUp('late', { logger, onDeadLetter }, { timeout: 0.1 }, handler);
  await job.enqueueBatch(pool, [true, false]);
  await rows(`SELECT vtq.send('late', '1', '{"vtq_kind": "job"}', expires_at => now() + interval '0.1 s'), pg_sleep(0.1)`);

  await app.run({ once: true });

  assert.deepEqual(heard, { 1: 'TimeoutError', 2: 'TimeoutError', 3: 'expired' });
  const dead = lines.filter(({ event }) => event === 'dead_lettered').map(({ level, queue, msg_id: id, err }) => [level, queue, id, err.name]);
  assert.deepEqual(dead.sort(), [[50, 'late', '1', 'TimeoutError'], [50, 'late', '2', 'TimeoutError'], [50, 'late', '3', 'AttemptError']]);
  assert.equal(lines.find(({ event }) => event === 'stopped').dead, 2);
  assert.ok(lines.some(({ event }) => event === 'started'));
});

test('each job has its own asynchronous context, which its hooks share', async () => {
  const tenant = new AsyncLocalStorage();
  const seen = [];
  const { app, job } = await setUp('tenants', { onError: () => seen.push(`hook ${tenant.getStore()}`) }, {}, (name) => {
    seen.push(`job ${tenant.getStore()}`);
    tenant.enterWith(name);
    throw new Error('failed');
  });
  await job.enqueueBatch(pool, ['a', 'b']);

  await drain(app, { concurrency: 1 });

  assert.deepEqual(seen.sort(), ['hook a', 'hook b', 'job undefined', 'job undefined']);
});

test('errors keep their meaning from a second copy of the package, and from another thread', async (t) => {
  const directory = await scratchDirectory('dist-');
  await cp(join(import.meta.dirname, '../dist'), directory, { recursive: true });
  t.after(() => rm(directory, { recursive: true }));
  const copy = await import(join(directory, 'index.js'));
  const errors = [
    [new copy.PermanentError('no'), new copy.Defer('1h'), new copy.RetryAfter('1h')],
    [new PermanentError('no'), new Defer('1h'), new RetryAfter('1h')].map((error) => structuredClone(error)),
  ].flat();
  const { app, job } = await setUp('copied', {}, { maxAttempts: 5 }, (index) => Promise.reject(errors[index]));
  await job.enqueueBatch(pool, [...errors.keys()]);

  assert.deepEqual(await drain(app), { done: 0, retried: 2, dead: 2, released: 2 });
  assert.deepEqual(await rows("SELECT 1 FROM vtq.copied WHERE vt < now() + interval '50 min'"), []);
});

test('a job does not time out while another blocks the event loop', async () => {
  const { app, job } = await setUp('blocked', {}, {}, (ms) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms));
  await job.enqueue(pool, 0, { timeout: 2 });
  await job.enqueue(pool, 3000);
  for (let count = 0; count < 5; count++) await job.enqueue(pool, 0, { timeout: 1 });

  assert.deepEqual(await drain(app, { grace: 0.1 }), { done: 7, retried: 0, dead: 0, released: 0 });
});

test('run rejects when every slot is stuck, and a stuck handler keeps its key', async () => {
  const started = [];
  const { app, job } = await setUp('hung', {}, { timeout: 0.1 }, (name) => new Promise(() => started.push(name)));
  for (const name of ['first', 'second']) await job.enqueue(pool, name, { exclusiveKey: 'key' });
  const worker = app.run({ concurrency: 2, grace: 0.1, flags: ['--quiet'] });
  await until(async () => (await rows('SELECT * FROM vtq.stuck_handlers()')).length === 1);

  await job.enqueue(pool, 'without a key');

  await assert.rejects(worker, /^EngineError: .*every slot of a worker pool has a stuck handler/);
  assert.deepEqual(started, ['first', 'without a key']);
});
