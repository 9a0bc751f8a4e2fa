// A call belongs to the transaction that its connection has at the moment of the call, even if nothing awaits it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { trace } from '@opentelemetry/api';
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import { Kysely, PostgresDialect, sql } from 'kysely-0.27';
import pg from 'pg';
import { App, cancelBatch, createBatch, enqueueBatch, fanOut, pause, publish, resume, scheduleAdd, scheduleRemove, sealBatch } from 'vtq-postgres';
import { drain, enqueued } from 'vtq-postgres/testing';
import { z } from 'zod';

import { libraries } from './libraries.js';
import { database } from './support.js';

new NodeTracerProvider().register();
const main = await database();
const { databaseUrl, pool, rows } = main;
const nothing = () => {};
const schemaAfter = (wait) => ({ '~standard': { version: 1, vendor: 'test', validate: (value) => wait().then(() => ({ value })) } });

const app = new App({ databaseUrl, queues: { steps: {}, paused: {} } });
const plain = app.job('plain', { subscribe: 'topic' }, nothing);
const jobs = {
  'no schema': plain,
  'a synchronous schema': app.job('zod', { schema: z.number() }, nothing),
  'a schema that awaits a value': app.job('soon', { schema: schemaAfter(() => Promise.resolve()) }, nothing),
  'a schema that awaits a timer': app.job('later', { schema: schemaAfter(() => sleep(1)) }, nothing),
};
await app.migrate();

const dead = await plain.enqueue(pool, 0);
await rows("SELECT vtq.dead_letter('default', msg_id, read_ct) FROM vtq.read('default')");
const queued = await plain.enqueue(pool, 0);
const batchId = await createBatch(pool);
await scheduleAdd(pool, plain, '0 0 1 1 *');
await pause(pool, 'paused');

const CALLS = {
  publish: (tx) => publish(tx, 'topic', 1),
  pause: (tx) => pause(tx, 'default'),
  resume: (tx) => resume(tx, 'paused'),
  scheduleRemove: (tx) => scheduleRemove(tx, 'plain'),
  sealBatch: (tx) => sealBatch(tx, batchId),
  signal: (tx) => plain.signal(tx, queued.msgId, 'go'),
  cancel: (tx) => plain.cancel(tx, queued.msgId),
  cancelBatch: (tx) => cancelBatch(tx, batchId),
  retryDeadLetters: (tx) => plain.retryDeadLetters(tx, [dead.msgId]),
  purgeDeadLetters: (tx) => plain.purgeDeadLetters(tx),
};
for (const [name, job] of Object.entries(jobs)) {
  Object.assign(CALLS, {
    [`enqueue with ${name}`]: (tx) => job.enqueue(tx, 1),
    [`enqueueBatch with ${name}`]: (tx) => job.enqueueBatch(tx, [1, 2]),
    [`enqueueBatch of prepared jobs with ${name}`]: (tx) => enqueueBatch(tx, [plain.prepare(1), job.prepare(2, { uniqueKey: name })]),
    [`scheduleAdd with ${name}`]: (tx) => scheduleAdd(tx, job, { name, cron: '0 0 1 1 *', payload: 1 }),
    [`fanOut with ${name}`]: (tx) => fanOut(tx, [plain.prepare(1), job.prepare(2)]),
    [`createBatch with ${name}`]: (tx) => createBatch(tx, { onEnd: job.prepare(1) }),
  });
}

const state = () =>
  rows(`SELECT ARRAY(SELECT msg_id FROM vtq.default) AS queued, ARRAY(SELECT msg_id FROM vtq.default_dlq) AS dead,
    ARRAY(SELECT state FROM vtq.batches()) AS batches, ARRAY(SELECT name FROM vtq.steps('default', ${queued.msgId})) AS signals,
    ARRAY(SELECT name FROM vtq.schedule_list()) AS schedules, ARRAY(SELECT m.paused_until FROM unnest('{default,paused}'::text[]) AS q, vtq.metrics(q) AS m) AS pauses`);

/** Starts the calls in a transaction, rolls it back at once, and waits until they have ended. */
async function abandon(transaction, calls) {
  let settled;
  const work = async (tx) => {
    settled = Promise.allSettled(calls.map((call) => call(tx)));
    throw new Error('roll back');
  };
  await assert.rejects(transaction(work), /^Error: roll back$/);
  // A call with wrong arguments would also write nothing.
  for (const { reason } of await settled) assert.ok(!(reason instanceof TypeError), reason);
}

for (const [library, open] of Object.entries(libraries)) {
  test(`${library} keeps nothing of a call that a rollback follows at once`, async (t) => {
    const { transaction, close } = await open(main);
    t.after(() => close?.());
    const before = await state();

    await trace.getTracer('test').startActiveSpan('request', async () => {
      for (const [name, calls] of [...Object.entries(CALLS), ['all calls together', Object.values(CALLS)]]) {
        await abandon(transaction, [calls].flat());
        assert.deepEqual(await state(), before, name);
      }
    });
  });

  test(`${library} commits jobs with an asynchronous schema and their trace, in and outside a transaction`, async (t) => {
    const { db, transaction, close } = await open(main);
    t.after(() => close?.());
    const job = jobs['a schema that awaits a timer'];

    const [traceId, sent] = await trace.getTracer('test').startActiveSpan('request', async (span) => {
      const all = [await job.enqueue(db, 1)];
      await transaction(async (tx) => all.push(...(await Promise.all([job.enqueue(tx, 2), job.enqueue(tx, 3)]))));
      return [span.spanContext().traceId, all];
    });

    const found = await Promise.all(sent.map(({ msgId }) => job.lookup(pool, msgId)));
    assert.deepEqual(found.map(({ payload, headers }) => [payload, headers.traceparent.split('-')[1]]), [1, 2, 3].map((n) => [n, traceId]));
  });
}

test('no library keeps a step or an acknowledgement that a rollback follows at once', async (t) => {
  const worker = new App({ databaseUrl });
  const seen = {};
  const job = worker.job('job', { queue: 'steps', maxAttempts: 1 }, async (library, ctx) => {
    const { transaction, close } = await libraries[library](main);
    t.after(() => close?.());
    await abandon(transaction, [(connection) => ctx.step('first', nothing, { connection })]);
    await abandon(transaction, [(connection) => ctx.step('second', nothing, { connection })]);
    await abandon(transaction, [ctx.complete]);
    seen[library] = [await rows(`SELECT name FROM vtq.steps('steps', ${ctx.msgId}) WHERE kind <> 'failure'`), (await job.lookup(pool, ctx.msgId)).state];
  });
  await job.enqueueBatch(pool, Object.keys(libraries));

  await drain(worker);

  assert.deepEqual(seen, Object.fromEntries(Object.keys(libraries).map((library) => [library, [[], 'in_flight']])));
});

test("a call that an old Kysely has queued does not join the connection's next transaction", async (t) => {
  const db = new Kysely({ dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString: databaseUrl, max: 1 }) }) });
  t.after(() => db.destroy());
  const job = new App().job('queued', nothing);
  const wait = (tx) => sql`SELECT pg_sleep(0.3)`.execute(tx);
  let sent;

  const first = abandon((work) => db.transaction().execute(work), [wait, wait, (tx) => (sent = job.enqueue(tx, 1))]);
  await Promise.all([first, db.transaction().execute(() => sent.catch(nothing))]);

  await assert.rejects(sent, /the transaction ended before this call/);
  assert.deepEqual(await enqueued(pool, job), []);
});

test('a call with an asynchronous schema succeeds after a long wait for a lock', async (t) => {
  const { transaction, close } = await libraries['postgres-3'](main);
  const blocker = await pool.connect();
  t.after(() => Promise.all([close(), blocker.release(true)]));
  const job = new App().job('blocked', { schema: schemaAfter(() => sleep(1)) }, nothing);
  await blocker.query('BEGIN; LOCK vtq.default');

  await Promise.all([transaction((tx) => job.enqueue(tx, 1)), blocker.query('SELECT pg_sleep(1.5); COMMIT')]);

  assert.deepEqual(await enqueued(pool, job), [1]);
});

test('many calls that postgres.js 3 forgets end and write nothing, even if their checks become due together', { timeout: 120_000 }, async (t) => {
  const { transaction, close } = await libraries['postgres-3'](main);
  t.after(close);
  const before = await state();
  const job = jobs['a schema that awaits a timer'];
  // Timers that expire while the event loop is blocked run together.
  const blockEventLoop = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);

  await abandon((work) => transaction(work).finally(blockEventLoop), Array(50).fill((tx) => job.enqueue(tx, 1)));

  assert.deepEqual(await state(), before);
});

const CHANGES = [
  [['BEGIN'], ['COMMIT', 'BEGIN'], /the transaction ended before this call/],
  [['BEGIN'], ['ROLLBACK', 'BEGIN'], /the transaction ended before this call/],
  [['BEGIN', 'SAVEPOINT a'], ['ROLLBACK TO a'], /the transaction ended before this call/],
  [[], ['BEGIN'], /a transaction began before this call/],
];

for (const [before, meanwhile, error] of CHANGES) {
  test(`a call fails if ${meanwhile.join(' and ')} run while its schema waits, and the open transaction stays usable`, async (t) => {
    const client = await pool.connect();
    t.after(() => client.release(true));
    const run = (statements) => Promise.all(statements.map((text) => client.query(text)));
    const job = new App().job('slow', { schema: schemaAfter(() => sleep(1).then(() => run(meanwhile))) }, nothing);
    await run(before);

    await assert.rejects(job.enqueue(client, 1), error);

    assert.deepEqual(await enqueued(client, job), []);
  });
}

test('a job with a synchronous schema commits although nothing awaits it before COMMIT', async (t) => {
  const client = await pool.connect();
  t.after(() => client.release(true));
  const job = new App().job('eager', { schema: z.number() }, nothing);

  await Promise.all([client.query('BEGIN'), job.enqueue(client, 1), client.query('COMMIT'), client.query('BEGIN'), client.query('ROLLBACK')]);

  assert.deepEqual(await enqueued(pool, job), [1]);
});
