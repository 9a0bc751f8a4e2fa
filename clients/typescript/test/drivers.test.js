import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App, batchStatus, cancelBatch, createBatch, enqueueBatch, fanOut, metrics, pause, publish, resume, scheduleAdd, scheduleRemove, sealBatch } from 'vtq-postgres';
import { drain, enqueued, runJobs, withRollback } from 'vtq-postgres/testing';
import { z } from 'zod';

import { libraries } from './libraries.js';
import { database } from './support.js';

const main = await database();
const unmigrated = await database();
const { databaseUrl, rows } = main;
await new App({ databaseUrl, queues: { steps: {} } }).migrate();

for (const [queue, open] of Object.entries(libraries)) {
  test(`${queue} enqueues and completes jobs in its transactions`, async (t) => {
    const { db, transaction, close } = await open(main);
    t.after(() => close?.());
    const app = new App({ databaseUrl });
    const job = app.job('copy', { queue, maxAttempts: 1 }, (payload, { complete }) =>
      transaction(async (tx) => {
        await complete(tx);
        if (payload === null) throw new Error('roll back');
      }).then(() => Promise.reject(new Error('ignored, because the job is complete'))),
    );
    await app.migrate();
    const payloads = [{ snake_case: 'é😀 \' " \\ $1 ?' }, [1, [2]], '2030-01-01T00:00:00Z', null];

    const rolledBack = transaction(async (tx) => {
      await job.enqueue(tx, 'lost');
      await job.enqueueBatch(tx, payloads);
      assert.deepEqual(await enqueued(tx, job), ['lost', ...payloads]);
      throw new Error('roll back');
    });
    await assert.rejects(rolledBack, /^Error: roll back$/);
    assert.deepEqual(await enqueued(db, job), []);

    assert.deepEqual(await job.enqueue(db, 0), { msgId: '6', outcome: 'sent' });
    await transaction((tx) => job.enqueueBatch(tx, payloads));
    await drain(app, { onError: () => {} });

    const messages = async (table) =>
      (await rows(`SELECT message FROM vtq."${table}" ORDER BY msg_id`)).map((row) => row.message);
    assert.deepEqual(await messages(`${queue}_archive`), [0, ...payloads.slice(0, 3)]);
    assert.deepEqual(await messages(`${queue}_dlq`), [null]);
  });

  test(`${queue} stores the same message in later sends, and reports a dropped queue`, async (t) => {
    const { db, close } = await open(main);
    t.after(() => close?.());
    const app = new App({ databaseUrl });
    const job = app.job('note', { queue: 'dropped', headers: { tenant: "'?" } }, () => {});
    const stored = 'SELECT DISTINCT message, headers, max_attempts, policy, vt - enqueued_at FROM vtq.dropped';

    for (const options of [{}, { maxAttempts: 3, timeout: '1m', backoff: { base: 1 }, delay: 5 }]) {
      await app.migrate();
      const [first, second] = [await job.enqueue(db, '$1 ?', options), await job.enqueue(db, '$1 ?', options)];
      assert.deepEqual(second, { msgId: `${Number(first.msgId) + 1}`, outcome: 'sent' });
      assert.equal((await rows(stored)).length, 1);

      await rows("SELECT vtq.drop_queue('dropped')");
      const error = await job.enqueue(db, null, options).catch((thrown) => thrown);
      assert.match(error.message, /queue "dropped" does not exist/);
      assert.match(`${error.code} ${error.cause?.code} ${error.original?.code} ${error.message}`, /VT001/);
    }
  });

  test(`${queue} saves steps and sends signals in its transactions`, async (t) => {
    const { db, transaction, close } = await open(main);
    t.after(() => close?.());
    const app = new App({ databaseUrl });
    const value = { snake_case: 'é😀 \' " \\ $1 ?' };
    const seen = [];
    let runs = 0;
    const job = app.job('job', { queue: 'steps', maxAttempts: 1 }, async (_, ctx) => {
      const save = (connection) => ctx.step('a', () => (runs++, value), { connection });
      const note = (error) => seen.push(error.name);
      await transaction((tx) => save(tx).then(() => Promise.reject(new RangeError()))).catch(note);
      await transaction(async (tx) => seen.push(await save(tx)));
      await transaction((tx) => save(tx)).catch(note);
      seen.push(await ctx.wait('go'));
      // The database rejects a checkpoint whose name another kind of step has taken.
      const takeName = () => rows(`SELECT vtq.step_start('steps', ${ctx.msgId}, ${ctx.readCt}, 'b', '[]')`);
      await transaction((tx) => ctx.step('b', takeName, { connection: tx })).catch(note);
    });
    const { msgId } = await job.enqueue(db);

    await transaction((tx) => job.signal(tx, msgId, 'go', value));
    await drain(app);

    assert.deepEqual(seen, ['RangeError', value, 'InvalidStep', value, 'InvalidStep']);
    assert.equal(runs, 3);
  });

  test(`${queue} supports batches, results and topics`, async (t) => {
    const { db, transaction, close } = await open(main);
    t.after(() => close?.());
    const app = new App({ databaseUrl });
    const options = { queue: `${queue}-album` };
    const payload = { snake_case: 'é😀 \' " \\ $1 ?' };
    const received = [];
    const member = app.job('member', { ...options, keepResult: true }, (value) => value);
    const summary = app.job('summary', { ...options, subscribe: `${queue}.*` }, (value) => void received.push(value));
    await app.migrate();
    const wait = { timeout: 120 };

    let sealed, opened, msgId;
    await transaction(async (tx) => {
      sealed = await fanOut(tx, [member.prepare(payload)], { onSuccess: summary.prepare(payload) });
      opened = await createBatch(tx, { name: payload.snake_case });
      ({ msgId } = await member.enqueue(tx, payload, { batchId: opened }));
      assert.equal(await sealBatch(tx, opened), true);
      assert.equal(await cancelBatch(tx, await createBatch(tx)), 0);
      assert.deepEqual(await publish(tx, `${queue}.created`, payload), [{ ...options, msgId: '3' }]);
      await assert.rejects(member.result(tx, msgId, wait), /commit first/);
    });
    const [result] = await Promise.all([member.result(db, msgId, wait), drain(app)]);

    assert.deepEqual([result, ...received], [payload, payload, payload]);
    assert.equal(await member.progress(db, msgId), undefined);
    const keyed = await enqueueBatch(db, [1, 2].map((n) => member.prepare(n, { uniqueKey: 'key' })));
    assert.deepEqual(keyed.map(({ outcome }) => outcome), ['sent', 'skipped']);
    assert.deepEqual([await pause(db, options.queue), (await metrics(db, options.queue)).ready, await resume(db, options.queue)], [true, 1, true]);
    assert.deepEqual([await scheduleAdd(db, summary, { name: queue, cron: '0 0 1 1 *', payload }), await scheduleRemove(db, queue)], [true, true]);
    assert.equal((await batchStatus(db, sealed)).state, 'succeeded');
    assert.equal((await batchStatus(db, opened)).name, payload.snake_case);
  });

  test(`${queue} runs and operates on jobs in a transaction that is rolled back`, async (t) => {
    const { db, close } = await open(main);
    t.after(() => close?.());
    const app = new App({ databaseUrl, onError: () => {} });
    const options = { queue: `${queue}-inline`, maxAttempts: 2, keepResult: true };
    // The queue does not exist, so this send aborts the transaction.
    const missing = new App().job('missing', { queue: 'missing' }, () => {});
    let current;
    const job = app.job('double', options, (n) => (n === 0 ? missing.enqueue(current) : 2 * n));
    await app.migrate();

    await withRollback(db, async (tx) => {
      current = tx;
      const [bad, good, cancelled] = await job.enqueueBatch(tx, [0, 21, 1]);
      assert.equal(await job.cancel(tx, cancelled.msgId), true);
      assert.deepEqual(await runJobs(tx, app, { skipDelays: true }), { done: 1, retried: 1, dead: 1, released: 0 });
      assert.equal(await job.result(tx, good.msgId, { timeout: 0 }), 42);
      assert.equal((await job.lookup(tx, bad.msgId)).state, 'dead');
      assert.equal(await job.retryDeadLetters(tx), 1);
    });

    assert.deepEqual(await enqueued(db, job), []);
    await job.enqueue(db, 1);
    assert.equal((await runJobs(db, app)).done, 1);
  });

  test(`${queue} rolls back a nested withRollback separately`, async (t) => {
    const { db, close } = await open(main);
    t.after(() => close?.());
    const app = new App({ databaseUrl });
    const job = app.job('job', { queue: `${queue}-nested` }, () => {});
    await app.migrate();

    await withRollback(db, async (tx) => {
      await job.enqueue(tx, 1);
      assert.equal((await withRollback(tx, (inner) => job.enqueue(inner, 2))).outcome, 'sent');
      await job.enqueue(tx, 3);
      assert.deepEqual(await enqueued(tx, job), [1, 3]);
    });

    assert.deepEqual(await enqueued(db, job), []);
  });

  test(`${queue} reports that the schema must be migrated`, async (t) => {
    const { db, close } = await open(unmigrated);
    t.after(() => close?.());

    const error = await new App().job('copy', () => {}).enqueue(db).catch((error) => error);

    assert.notEqual(error.constructor, Error);
    for (const text of [error.message, error.stack]) assert.match(text, /call app\.migrate\(\) first/);
  });
}

test('withRollback includes the nested transactions of a TypeORM query runner', async (t) => {
  const { db, close } = await libraries.typeorm(main);
  t.after(close);
  const app = new App({ databaseUrl });
  const job = app.job('job', { queue: 'runner' }, () => {});
  await app.migrate();

  await withRollback(db.createQueryRunner(), (manager) => manager.transaction((tx) => job.enqueue(tx)));

  assert.deepEqual(await enqueued(db, job), []);
});

test('a first argument that is no connection is rejected', async () => {
  const job = new App().job('copy', { schema: z.string() }, () => {});
  for (const value of [undefined, { query: 'a payload' }, databaseUrl]) {
    await assert.rejects(job.enqueue(value), /^TypeError: the first argument must be a client, pool or transaction/);
  }
});
