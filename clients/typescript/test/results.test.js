import assert from 'node:assert/strict';
import { test } from 'node:test';

import pg from 'pg';
import { App, PermanentError, ResultError } from 'vtq-postgres';
import { drain, run, runJobs } from 'vtq-postgres/testing';

import { database, until } from './support.js';

const { databaseUrl, pool, rows } = await database();
const wait = { timeout: 120 };

async function setUp(queue, handler, options = { keepResult: true }) {
  const app = new App({ databaseUrl });
  const job = app.job('job', { queue, ...options }, handler);
  await app.migrate();
  return { job, work: (more) => drain(app, { onError: () => {}, ...more }) };
}

test('a result is the JSON form of the return value', async () => {
  const values = [{ at: new Date(0) }, 0, null, undefined];
  const { job, work } = await setUp('values', (index) => values[index], { keepResult: '1h' });
  const sent = await job.enqueueBatch(pool, values.keys());
  await work();

  const expected = [{ at: '1970-01-01T00:00:00.000Z' }, 0, null, undefined];
  assert.deepEqual(await Promise.all(sent.map(({ msgId }) => job.result(pool, msgId, wait))), expected);
  assert.deepEqual(await job.result(pool, sent[0].msgId, { timeout: 0 }), expected[0]);
  assert.deepEqual(await run(job, 0), expected[0]);
});

test('a return value is encoded only on request', async () => {
  const { job, work } = await setUp('requested', () => new Map(), {});
  const [ignored, wanted] = [await job.enqueue(pool), await job.enqueue(pool, {}, { keepResult: true })];

  assert.deepEqual(await work(), { done: 2, retried: 0, dead: 0, released: 0 });

  await assert.rejects(job.result(pool, ignored.msgId, wait), { name: 'ResultError', state: 'unknown', message: /keepResult/ });
  await assert.rejects(job.result(pool, wanted.msgId, wait), { state: 'invalid_result' });
});

test('a return value that cannot be stored is reported, and its job is done', async () => {
  const cycle = {};
  cycle.self = cycle;
  const values = [new Set(), NaN, 1n, '\0', cycle, () => {}, { toJSON: assert.fail }];
  const warnings = [];
  const ignore = () => {};
  const app = new App({ databaseUrl, logger: { debug: ignore, info: ignore, error: ignore, warn: (fields) => warnings.push(fields) } });
  const job = app.job('job', { queue: 'odd', keepResult: true }, (index) => values[index]);
  await app.migrate();

  for (const work of [() => drain(app), () => runJobs(pool, app)]) {
    const sent = await job.enqueueBatch(pool, values.keys());
    assert.deepEqual(await work(), { done: values.length, retried: 0, dead: 0, released: 0 });
    for (const { msgId } of sent) await assert.rejects(job.result(pool, msgId, wait), { name: 'ResultError', state: 'invalid_result' });
  }

  assert.equal(warnings.filter(({ event }) => event === 'result_invalid').length, values.length);
  await assert.rejects(job.result(pool, String(values.length + 1), wait), /the result of job "job" is an instance of Set/);
});

test('a parent fails if the result of its child cannot be stored', async () => {
  const app = new App({ databaseUrl });
  const child = app.job('child', { queue: 'family' }, () => new Map());
  const parent = app.job('parent', { queue: 'family', keepResult: true }, (_, ctx) => ctx.call('child', [child.prepare()]).catch(({ name }) => name));
  await app.migrate();
  const { msgId } = await parent.enqueue(pool);

  await drain(app);

  assert.equal(await parent.result(pool, msgId, { timeout: 0 }), 'ChildFailed');
});

test('a finished job keeps a result that has methods, functions or undefined elements', async () => {
  class Invoice {
    cents = 5;
    format() {}
  }
  const handlers = [
    () => Promise.all([Promise.resolve(), Promise.resolve()]),
    () => new Invoice(),
    () => ({ cents: 5, format() {} }),
    () => pool.query('SELECT 1 AS n'),
    (ctx) => ctx.step('query', () => pool.query('SELECT 1 AS n')),
  ];
  const { job, work } = await setUp('odd', (index, ctx) => handlers[index](ctx));
  const sent = await job.enqueueBatch(pool, handlers.keys());
  await work();

  const results = await Promise.all(sent.map(({ msgId }) => job.result(pool, msgId, wait)));
  assert.deepEqual(results.map((result) => result.rows ?? result), [[null, null], { cents: 5 }, { cents: 5 }, [{ n: 1 }], [{ n: 1 }]]);
});

test('complete stores a result', async () => {
  const { job, work } = await setUp('completed', (_, { complete }) => complete(pool, { id: 7 }).then(() => 'too late'));
  const { msgId } = await job.enqueue(pool);
  await work();

  assert.deepEqual(await job.result(pool, msgId, wait), { id: 7 });
});

test('a waiter that times out, aborts or fails affects no other', async () => {
  const { job, work } = await setUp('independent', () => 7);
  const { msgId } = await job.enqueue(pool);
  const patient = job.result(pool, msgId, wait);
  const controller = new AbortController();
  const aborted = assert.rejects(job.result(pool, msgId, { ...wait, signal: controller.signal }), /^Error: enough$/);

  controller.abort(new Error('enough'));
  await aborted;
  for (const timeout of [0, '50ms']) await assert.rejects(job.result(pool, msgId, { timeout }), { name: 'TimeoutError' });
  await assert.rejects(new App().job('job', { queue: 'missing' }, () => {}).result(pool, '1', wait), { code: 'VT001' });
  await assert.rejects(job.result(pool, { msgId }, wait), /msgId is .*: it must be an ID/);
  await assert.rejects(job.result(pool, msgId), /needs a timeout/);
  await work();

  assert.equal(await patient, 7);
});

test('a wait on a fixed snapshot is rejected', async (t) => {
  const { job } = await setUp('snapshot', () => {});
  const { msgId } = await job.enqueue(pool);
  const client = await pool.connect();
  t.after(() => client.release(true));

  await client.query('BEGIN ISOLATION LEVEL REPEATABLE READ');

  await assert.rejects(job.result(client, msgId, wait), /repeatable read/);
});

test('1,000 waiters share one connection, and return for done, dead and cancelled jobs', async (t) => {
  const { job, work } = await setUp('crowd', (n) => {
    if (n % 4 === 1) throw new PermanentError('refused');
    return n;
  });
  const numbers = [...Array(1000).keys()];
  const early = await job.enqueueBatch(pool, numbers.filter((n) => n % 4 === 3));
  await work();
  const late = await job.enqueueBatch(pool, numbers.filter((n) => n % 4 !== 3));
  const ids = numbers.map((n) => (n % 4 === 3 ? early : late).shift().msgId);
  const waiting = new pg.Pool({ connectionString: databaseUrl, max: 20, idleTimeoutMillis: 0 }).on('error', () => {});
  t.after(() => waiting.end());
  let [opened, ended] = [0, 0];
  waiting.on('connect', () => opened++);

  const stateOf = (error) => (error instanceof ResultError ? error.state : error);
  const waits = ids.map((id) => job.result(waiting, id, wait).catch(stateOf).finally(() => ended++));
  await Promise.all(waits.filter((_, n) => n % 4 === 3));
  assert.equal(ended, 250);
  await rows(`SELECT vtq.cancel_all('crowd', '{"msg_id": [${ids.filter((_, n) => n % 4 === 2)}]}')`);
  await work({ concurrency: 100 });

  assert.deepEqual(await Promise.all(waits), numbers.map((n) => [n, 'dead', 'cancelled', n][n % 4]));
  assert.equal(opened, 1);
});

test('progress is visible while the job runs', async () => {
  let seen;
  const { job, work } = await setUp('progress', async (_, { msgId, reportProgress }) => {
    reportProgress(40, `resizing ${'😀'.slice(0, 1)}`);
    await until(async () => (seen = await job.progress(pool, msgId)));
  });
  const { msgId } = await job.enqueue(pool);
  assert.equal(await job.progress(pool, msgId), undefined);
  await work();

  assert.deepEqual([seen.percent, seen.note, seen.reportedAt.getTime() > 0], [40, 'resizing \uFFFD', true]);
  assert.equal(await job.progress(pool, msgId), undefined);
});

test('invalid progress is rejected', async () => {
  const job = new App().job('job', (values, ctx) => ctx.reportProgress(...values));

  await run(job, [40, 'resizing']);
  for (const values of [[], ['half'], [1, 2]]) await assert.rejects(run(job, values), /^TypeError: .*(percent|note)/);
});
