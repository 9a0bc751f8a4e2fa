import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App, every, PermanentError, scheduleAdd } from 'vtq-postgres';
import { drain } from 'vtq-postgres/testing';

import { database } from './support.js';

const { databaseUrl, pool, rows } = await database();

async function setUp(queue) {
  const app = new App({ databaseUrl, onError: () => {} });
  const handler = (n) => {
    if (n < 0) throw Object.assign(new PermanentError('negative'), { code: 'E_SIGN' });
  };
  const [job, other] = ['job', 'other'].map((kind) => app.job(kind, { queue }, handler));
  await app.migrate();
  return { app, job, other };
}

test('lookup finds queued, completed and dead jobs of its own kind', async () => {
  const { app, job, other } = await setUp('lookup');
  await job.enqueueBatch(pool, [1, -1]);
  await job.enqueue(pool, null, { delay: '1h', headers: { a: 1 } });
  await drain(app);

  const [done, dead, delayed, unknown] = await Promise.all(['1', '2', '3', '9223372036854775807'].map((id) => job.lookup(pool, id)));

  assert.deepEqual([done.state, done.attempts, done.error, unknown], ['done', 1, null, null]);
  assert.deepEqual([dead.state, dead.payload, dead.error], ['dead', -1, { class: 'PermanentError', code: 'E_SIGN', message: 'negative' }]);
  assert.deepEqual([delayed.state, delayed.payload, delayed.headers.a, delayed.reason], ['delayed', null, 1, null]);
  assert.ok(delayed.enqueuedAt instanceof Date);
  for (const id of ['1', '2', '3']) assert.equal(await other.lookup(pool, id), null);
});

test('cancel removes a job of its own kind by ID or unique key', async () => {
  const { job, other } = await setUp('cancel');
  await job.enqueueBatch(pool, [1, 2], { uniqueKey: (n) => `key "${n}"` });

  for (const target of ['1', { uniqueKey: 'key "2"' }]) {
    assert.deepEqual([await other.cancel(pool, target), await job.cancel(pool, target), await job.cancel(pool, target)], [false, true, false]);
  }
  for (const target of [undefined, 1, {}, { uniqueKey: null }]) await assert.rejects(job.cancel(pool, target), TypeError);
});

test('cancel keeps a copy on request', async () => {
  const { job } = await setUp('keep');
  for (const keep of [undefined, true]) {
    const { msgId } = await job.enqueue(pool, 1);

    assert.deepEqual([await job.cancel(pool, msgId, { keep }), await job.lookup(pool, msgId)], [true, null]);

    await rows(`SELECT vtq.restore('keep', ${msgId})`);
    assert.equal((await job.lookup(pool, msgId))?.state, keep && 'ready');
  }
  await assert.rejects(job.cancel(pool, '1', { keep: 'yes' }), /keep is 'yes'/);
});

test('dead letters are paged, retried and purged by kind', async () => {
  const { app, job, other } = await setUp('dead');
  await job.enqueueBatch(pool, [-1, -2, -3, -4]);
  await other.enqueue(pool, -5);
  await drain(app, { concurrency: 1 });

  const page = await job.deadLetters(pool, { limit: 2 });
  assert.deepEqual(page.map(({ payload }) => payload), [-4, -3]);
  assert.deepEqual([await job.retryDeadLetters(pool, []), await job.purgeDeadLetters(pool, [])], [0, 0]);
  assert.equal(await job.retryDeadLetters(pool, ['3', '5']), 1);
  assert.deepEqual((await job.deadLetters(pool, { before: page.at(-1) })).map(({ payload }) => payload), [-2, -1]);
  assert.equal(await job.purgeDeadLetters(pool, ['1', '5']), 1);
  assert.equal(await job.purgeDeadLetters(pool), 2);
  assert.equal((await other.deadLetters(pool)).length, 1);
  for (const ids of [null, '5', [5]]) await assert.rejects(other.purgeDeadLetters(pool, ids), TypeError);
});

test('retry and purge handle more dead letters than one SQL call does', async () => {
  const { job } = await setUp('many');
  for (const [first, change] of [[100_001, 'purgeDeadLetters'], [200_001, 'retryDeadLetters']]) {
    await job.enqueue(pool, -1);
    await rows(`INSERT INTO vtq.many_dlq
      SELECT (jsonb_populate_record(NULL::vtq.many_dlq, to_jsonb(m) || jsonb_build_object('msg_id', id, 'dead_lettered_at', now()))).*
      FROM (SELECT * FROM vtq.many LIMIT 1) AS m, generate_series(${first}, ${first + 10_000}) AS id`);

    assert.equal(await job[change](pool), 10_001);
  }
});

test('cancelAll selects jobs of its kind by their payload, and rejects a filter that would match too many', async () => {
  const { job, other } = await setUp('cancel_all');
  await job.enqueueBatch(pool, [...Array(1001).fill({ customer: 7, n: 1 }), { customer: 8, at: new Date(0) }, 5]);
  await other.enqueue(pool, { customer: 7 });

  for (const filter of [undefined, null, {}, { customer: undefined }, { n: 1, customer: undefined }, { customer: {} }, { tags: [] }]) {
    await assert.rejects(job.cancelAll(pool, filter), /would match any value/);
  }
  assert.equal(await job.cancelAll(pool, { customer: 7 }), 1001);
  assert.equal(await job.cancelAll(pool, 5), 1);
  assert.equal(await job.cancelAll(pool, { at: new Date(0) }, { keep: true }), 1);
  await rows("SELECT vtq.restore('cancel_all', 1002)");
  assert.deepEqual(await rows('SELECT msg_id FROM vtq.cancel_all ORDER BY 1'), [{ msg_id: '1002' }, { msg_id: '1004' }]);
});

test('cancelAll takes the values that enqueue was given, even if a schema converts them', async () => {
  const { app } = await setUp('cancel_converted');
  const schema = { '~standard': { version: 1, vendor: 'test', validate: ({ id }) => ({ value: { id: Number(id) } }) } };
  const job = app.job('converted', { queue: 'cancel_converted', schema }, () => {});
  await job.enqueue(pool, { id: '8', at: new Date('2030-01-01T21:00+09:00'), tags: ['a', 'b'] });

  assert.equal(await job.cancelAll(pool, { id: '8', at: new Date('2030-01-01T12:00Z'), tags: ['b'] }), 1);
});

test('the ResultError of a dead job has the class, code and message of its error', async () => {
  const { app, job } = await setUp('dead_result');
  const { msgId } = await job.enqueue(pool, -1, { keepResult: true });
  await drain(app);

  const expected = { state: 'dead', errorClass: 'PermanentError', code: 'E_SIGN', errorMessage: 'negative' };
  await assert.rejects(job.result(pool, msgId, { timeout: 0 }), expected);
});

test('dead letters are purged by age and retried up to a limit', async () => {
  const { app, job, other } = await setUp('aged');
  await other.enqueue(pool, -1);
  await job.enqueueBatch(pool, [-2, -3, -4, -5, -6]);
  await drain(app);
  await rows("UPDATE vtq.aged_dlq SET dead_lettered_at = now() - (7 - msg_id) * interval '1 day'");

  for (const selection of [{}, { olderThan: undefined }, { olderThan: -1 }, { limit: 1 }, new Set(['2'])]) {
    await assert.rejects(job.purgeDeadLetters(pool, selection), TypeError);
  }
  for (const selection of [{}, { limit: 0 }, { limit: '2' }]) await assert.rejects(job.retryDeadLetters(pool, selection), /limit is/);
  assert.deepEqual([await job.purgeDeadLetters(pool, { olderThan: '84h' }), await job.retryDeadLetters(pool, { limit: 2 })], [2, 2]);
  assert.deepEqual((await job.deadLetters(pool)).map(({ payload }) => payload), [-6]);
  assert.equal((await other.deadLetters(pool)).length, 1);
});

test('reschedule changes only a waiting job of its own kind', async () => {
  const { job, other } = await setUp('later');
  const { msgId: id } = await job.enqueue(pool, 1);
  const read = async () => (await rows("SELECT msg_id FROM vtq.read('later')")).length;

  assert.deepEqual([await job.reschedule(pool, id, { delay: '2h' }), await other.reschedule(pool, id, { delay: 0 }), await read()], [true, false, 0]);
  assert.deepEqual([await job.reschedule(pool, id, { visibleAt: new Date(0) }), await read()], [true, 1]);
  assert.equal(await job.reschedule(pool, id, { delay: 0 }), false);
  for (const options of [undefined, {}, { delay: 1, visibleAt: new Date() }]) await assert.rejects(job.reschedule(pool, id, options), TypeError);
});

test('a unique key names the job to look up or reschedule', async () => {
  const { app, job, other } = await setUp('keyed');
  const key = { uniqueKey: 'key "7"' };
  await job.enqueue(pool, 1, key);

  assert.deepEqual([await job.reschedule(pool, key, { delay: '2h' }), await other.reschedule(pool, key, { delay: 0 })], [true, false]);
  assert.deepEqual([(await job.lookup(pool, key)).state, await other.lookup(pool, key)], ['delayed', null]);
  assert.equal(await job.reschedule(pool, key, { visibleAt: new Date(0) }), true);
  await drain(app);
  await other.enqueue(pool, -1, key);
  await drain(app);

  assert.deepEqual([(await job.lookup(pool, key)).state, (await other.lookup(pool, key)).state], ['done', 'dead']);
  assert.equal(await job.reschedule(pool, key, { delay: 0 }), false);
  for (const target of [{}, { uniqueKey: 7 }, { key: 'a' }]) await assert.rejects(job.lookup(pool, target), TypeError);
});

test('an interval is declared or added', async () => {
  const app = new App({ databaseUrl });
  const job = app.job('sync', { queue: 'intervals', schedule: every('90m') }, () => {});

  await app.migrate();
  await scheduleAdd(pool, job, { name: 'added', cron: every(5400) });

  assert.equal((await rows("SELECT name FROM vtq.schedule_list() WHERE cron = '@every 5400s' AND missed = 'once'")).length, 2);
});
