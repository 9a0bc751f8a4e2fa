// Work that is dropped or changed causes a warning or an error.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';

import { App } from 'vtq-postgres';
import { drain, enqueued, run, runJobs } from 'vtq-postgres/testing';
import { z } from 'zod';

import { database } from './support.js';

const { databaseUrl, pool } = await database();
const nothing = () => {};
const wait = { timeout: 120 };

function newApp(options) {
  const warnings = [];
  const logger = { debug: nothing, info: nothing, error: nothing, warn: (fields, text) => warnings.push({ ...fields, text }) };
  return { app: new App({ databaseUrl, logger, ...options }), warnings };
}

async function twoKinds(queue, queueOptions = {}) {
  const { app, warnings } = newApp({ queues: { [queue]: queueOptions } });
  const [welcome, invoice] = ['welcome', 'invoice'].map((kind) => app.job(kind, { queue, uniqueKey: String, keepResult: true }, () => kind));
  await app.migrate();
  return { app, warnings, welcome, invoice };
}

test('each kind has its own unique keys and signals', async () => {
  const { welcome, invoice } = await twoKinds('keys');
  const outcomes = [];

  for (const job of [welcome, invoice, invoice]) {
    outcomes.push((await job.enqueue(pool, 'ann')).outcome, await job.signal(pool, { uniqueKey: 'ann' }, 'paid'));
  }

  assert.deepEqual(outcomes, ['sent', 'stored', 'sent', 'stored', 'skipped', 'duplicate']);
});

test('a result never comes from another kind, before or after its job has run', async () => {
  const { app, welcome, invoice } = await twoKinds('results');
  await welcome.enqueue(pool, 'ann');
  const { msgId } = await invoice.enqueue(pool, 'ann', { uniqueScope: 'queue' });
  const error = { name: 'ResultError', state: 'other_kind', message: /its kind is welcome, not invoice/ };
  await assert.rejects(invoice.result(pool, msgId, wait), error);

  await runJobs(pool, app);

  for (const options of [wait, { timeout: 0 }]) await assert.rejects(invoice.result(pool, msgId, options), error);
  assert.equal(await welcome.result(pool, msgId, wait), 'welcome');
});

test('a result is still returned if its kind cannot be looked up', async (t) => {
  const { app, welcome } = await twoKinds('hidden');
  const { msgId } = await welcome.enqueue(pool, 'ann');
  await runJobs(pool, app);
  const [client, role] = [await pool.connect(), `worker_${randomUUID().slice(0, 8)}`];
  t.after(() => client.release(true));

  await client.query(`BEGIN; CREATE ROLE ${role}; SELECT vtq.grant('hidden', '${role}', 'work'); SET LOCAL ROLE ${role}`);

  assert.equal(await welcome.result(client, msgId, { timeout: 0 }), 'welcome');
});

test('migrate rejects the options of a job that no send can use', async () => {
  const migrate = (options) => {
    const app = new App({ databaseUrl });
    app.job('job', { queue: 'checked', ...options }, nothing);
    return app.migrate();
  };

  // Each send can supply the key.
  await migrate({ onConflict: 'replace', uniqueUntil: 'started', delay: '1m', maxWait: '5m', timeout: null, keepResult: '1h' });
  for (const options of [{ backoff: { base: '10m' } }, { priority: 1 }, { maxAttempts: 0 }]) {
    await assert.rejects(migrate(options), /job `job` in queue `checked` cannot be enqueued/);
  }
});

test('migrate reports a queue option that the app no longer declares', async (t) => {
  await new App({ databaseUrl, queues: { limited: { rate: { limit: 1, interval: '1h' } } } }).migrate();
  const write = t.mock.method(process.stderr, 'write', () => true);
  const printed = () => write.mock.calls.map((call) => call.arguments[0]).join('');
  const app = new App({ databaseUrl, queues: { limited: {} } });

  await app.migrate();
  assert.equal(printed(), '', 'without a handler, the queue may belong to another app');

  app.job('job', { queue: 'limited' }, () => {});
  await app.migrate();
  assert.match(printed(), /queue `limited` .* rate/);
});

test('a key function that returns undefined means no key', async () => {
  const { app } = newApp();
  const options = { queue: 'keyless', uniqueKey: ({ key }) => key, uniqueUntil: 'started', onConflict: 'replace' };
  const job = app.job('job', options, nothing);
  await app.migrate();

  await job.enqueue(pool, {});
  await job.enqueueBatch(pool, [{}, {}]);
  await job.enqueueBatch(pool, [{ key: 'a', n: 1 }, {}, { key: 'a', n: 2 }]);

  assert.deepEqual(await enqueued(pool, job), [{}, {}, {}, { key: 'a', n: 2 }, {}]);
});

test('a key function fails if it misspells a property, or puts a missing value or an object into its key', async () => {
  const { app, warnings } = newApp();
  const job = app.job('job', { queue: 'misspelled' }, nothing);
  await app.migrate();
  const user = Object.freeze({ email: 'ann', userId: 1, line1: 'a', team: { name: 'b' } });
  const send = (uniqueKey) => job.enqueue(pool, user, { uniqueKey });

  for (const key of [(u) => u.emial, (u) => `welcome/${u.mail}`, (u) => u.user_id, (u) => u.team.nane]) {
    await assert.rejects(send(key), /^TypeError: the uniqueKey of job 'job' reads the property '\w+', which the payload lacks: write '(email|userId|name)'/);
  }
  for (const key of [(u) => u.token, (u) => u.userIds, (u) => u.line2, (u) => ('mail' in u ? u.mail : undefined)]) await send(key);
  await assert.rejects(send((u) => `welcome/${u.token}`), /contains "undefined", so it may equal the keys of other jobs: the payload lacks the property 'token'/);
  await assert.rejects(send((u) => `welcome/${u.team}`), /contains "\[object Object\]"/);
  await assert.rejects(job.enqueue(pool, { id: undefined }, { groupKey: ({ id }) => `user/${id}` }), /the groupKey of job 'job' contains "undefined"/);
  for (const text of ['x is undefined', '[object Object]']) await job.enqueue(pool, { text }, { uniqueKey: (error) => error.text });

  assert.deepEqual(warnings, []);
  assert.equal((await enqueued(pool, job)).length, 6);
});

test('a generator as a handler causes a warning, and fails its job unless middleware can run it', async () => {
  const { app, warnings } = newApp();
  const job = app.job('generator', function* () {
    yield 'ran';
  });
  assert.deepEqual(warnings.map(({ event }) => event), ['generator_handler']);
  await assert.rejects(run(job), /the handler of job 'generator' is a generator, and no middleware runs its body/);

  app.middleware(async (_, next) => [...(await next())]);

  assert.deepEqual(await run(job), ['ran']);
});

test('a worker warns once about the keys that its schema removes, but not about those that it renames', async () => {
  const { app, warnings } = newApp();
  const schema = z.object({ days: z.number(), rules: z.array(z.object({ id: z.number() })), limit: z.number().default(1) });
  const purge = app.job('purge', { queue: 'old', schema }, nothing);
  const renamed = app.job('renamed', { queue: 'old', schema: z.object({ user_id: z.number() }).transform(({ user_id }) => ({ userId: user_id })) }, nothing);
  await app.migrate();
  await purge.enqueueBatch(pool, Array(2).fill({ days: 7, dryRun: true, rules: [{ id: 0 }, { id: 1, except: 2 }, { id: 2, except: 3 }] }));
  await renamed.enqueue(pool, { user_id: 1 });

  assert.equal((await drain(app)).done, 3);

  assert.deepEqual(warnings.map(({ event, kind, keys }) => [event, kind, keys.sort()]), [['unknown_arguments', 'purge', ['dryRun', 'rules.1.except']]]);
});

test("middleware that returns nothing keeps the handler's result, and any other value replaces it", async () => {
  const app = new App();
  const job = app.job('job', () => 7);
  app.middleware((_, next, payload) => next().then((result) => (payload === 'replace' ? null : result)));
  app.middleware(async (_, next) => void (await next()));

  assert.deepEqual([await run(job, 'keep'), await run(job, 'replace')], [7, null]);
});
