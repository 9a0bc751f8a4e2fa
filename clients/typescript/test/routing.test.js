// Topics, queue patterns and schedule keys.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App, publish } from 'vtq-postgres';
import { drain, run } from 'vtq-postgres/testing';

import { database, until } from './support.js';

const { databaseUrl, pool, rows } = await database();
const nothing = () => {};

test('each subscriber receives a copy', async () => {
  const app = new App({ databaseUrl });
  const received = [];
  const record = (payload, { kind, topic, maxAttempts, headers }) => received.push([kind, topic, payload, maxAttempts, headers.a]);
  app.job('receipt', { queue: 'mail', subscribe: 'order.*', maxAttempts: 7 }, record);
  app.job('audit', { queue: 'audit', subscribe: ['order.#', 'refund.#'] }, record);
  await app.migrate();

  assert.deepEqual(await publish(pool, 'order.paid', { id: 1 }, { headers: { a: 1 } }), [
    { queue: 'audit', msgId: '1' },
    { queue: 'mail', msgId: '1' },
  ]);
  assert.deepEqual(await publish(pool, 'refund.card.sent', {}, { delay: '1h' }), [{ queue: 'audit', msgId: '2' }]);
  assert.deepEqual(await publish(pool, 'user.created'), []);
  await drain(app);

  assert.deepEqual(received.toSorted(), [
    ['audit', 'order.paid', { id: 1 }, 10, 1],
    ['receipt', 'order.paid', { id: 1 }, 7, 1],
  ]);
});

test('a publish with a unique key can be repeated', async () => {
  const app = new App({ databaseUrl });
  app.job('invoice', { queue: 'invoices', subscribe: 'invoice.*' }, nothing);
  await app.migrate();
  const once = () => publish(pool, 'invoice.paid', {}, { uniqueKey: 'paid/7', uniqueFor: '1h' });

  await once();
  await drain(app);

  assert.deepEqual(await once(), [{ queue: 'invoices', msgId: '1' }]);
});

test('invalid topics and subscriptions are rejected', async () => {
  await new App({ databaseUrl }).migrate();

  await assert.rejects(publish(pool, 'order.*'), { code: '22023' });
  await assert.rejects(publish(pool, { id: 1 }), /topic is .*: it must be a string/);
  await assert.rejects(publish(pool, 'a', { n: NaN }), { name: 'PayloadError' });
  await assert.rejects(publish(pool, 'a', {}, { priority: 1 }), /no option 'priority'/);
  assert.throws(() => new App().job('a', { subscribe: 'a', uniqueKey: 'k' }, nothing), /both subscribe and uniqueKey/);
});

test('a worker finds a matching queue that is created later', async () => {
  const app = new App({ databaseUrl });
  const received = [];
  const sync = app.job('sync', { queue: 'tenant_*' }, (_, { queue }) => received.push(queue));
  const special = app.job('sync', { queue: 'tenant_vip' }, () => received.push('special'));
  await app.migrate();
  const controller = new AbortController();
  const worker = app.run({ queues: { 'tenant_*': 2 }, signal: controller.signal, flags: ['--quiet'] });

  try {
    await special.enqueue(pool);
    await until(() => received.length === 1);
    await rows("SELECT vtq.create_queue('tenant_7')");
    await sync.inQueue('tenant_7').enqueue(pool);
    await until(() => received.length === 2);
  } finally {
    controller.abort();
    await worker;
  }
  await sync.inQueue('tenant_7').enqueue(pool);
  await drain(app, { queues: ['tenant_7'] });
  await run(sync.inQueue('tenant_8'));

  assert.deepEqual(received, ['special', 'tenant_7', 'tenant_7', 'tenant_8']);
});

test('a job on a pattern needs a matching queue', async () => {
  const app = new App();
  const job = app.job('sync', { queue: 'tenant_*' }, nothing);

  await assert.rejects(job.enqueue(pool), /select a queue with inQueue/);
  for (const queue of ['default', 'tenant_1*']) assert.throws(() => job.inQueue(queue), /needs the name of a queue that matches/);
  assert.throws(() => app.job('a', { queue: 'other_*', schedule: '* * * * *' }, nothing), /both schedule and a queue pattern/);
});

test('a schedule has the keys of its job', async () => {
  const app = new App({ databaseUrl });
  const cron = '0 3 1 1 *';
  app.job('skips', { queue: 'cron', schedule: cron, uniqueKey: 'u' }, nothing);
  app.job('waits', { queue: 'cron', schedule: { cron, payload: { shop: 'g' } }, groupKey: ({ shop }) => shop }, nothing);
  await app.migrate();

  await rows("SELECT vtq.schedule_run(name) FROM unnest('{skips,waits,waits}'::text[]) AS name");

  const keys = await rows("SELECT unique_key, group_key FROM vtq.find('cron') ORDER BY msg_id");
  assert.deepEqual(keys.map(Object.values), [['u', null], [null, 'g'], [null, 'g']]);
});
