// Values reach their handlers and callers unchanged, or are rejected when they are sent.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App, PayloadError } from 'vtq-postgres';
import { drain, run } from 'vtq-postgres/testing';
import { z } from 'zod';

import { database } from './support.js';

const { Temporal } = globalThis;
const { databaseUrl, pool, rows } = await database();

/** Returns a function that yields the same numbers from 0 to 1 in every run. */
function seeded(seed) {
  let state = seed;
  return () => (state = (state * 48271) % 2147483647) / 2147483647;
}

const SCALARS = [null, true, false, 0, -7, 2 ** 53 - 1, 5e-324, 0.1 + 0.2, '', 'null', '1e999', '\\u0000', '"😀\n'];
const UNSTORABLE = [NaN, Infinity, 2 ** 53 + 2, 1n, '\0', new Map([[1, 2]]), new Set([1]), new Date(NaN), new Error('lost')];

function randomValue(random, depth = 0) {
  const pick = (values) => values[Math.floor(random() * values.length)];
  const members = () => Array.from({ length: pick([0, 1, 2, 3]) }, () => randomValue(random, depth + 1));
  const leaves = [() => pick(SCALARS), () => pick(SCALARS), () => random() * 10 ** pick([-300, -7, 0, 3, 15]), () => pick(random() < 0.3 ? UNSTORABLE : SCALARS)];
  const object = () => Object.fromEntries(members().map((member) => [pick(['a', '', '7', 'é', '__proto__']), member]));
  return pick(depth < 3 ? [...leaves, members, members, object, object] : leaves)();
}

test('random values survive an enqueue, a step and a result, or are rejected when they are sent', async () => {
  const app = new App({ databaseUrl });
  const echo = app.job('echo', { queue: 'echoes', keepResult: true }, (values, ctx) => ctx.step('copy', () => values));
  await app.migrate();
  const random = seeded(5);
  const accepted = [];
  for (let count = 0; count < 1000; count++) {
    const value = randomValue(random);
    await run(echo, [value]).then(() => accepted.push(value), (error) => assert.ok(error instanceof PayloadError, error));
  }
  const { msgId } = await echo.enqueue(pool, accepted);

  await drain(app);

  assert.deepEqual(await echo.result(pool, msgId, { timeout: 0 }), accepted);
  assert.ok(accepted.length > 500 && accepted.length < 1000);
});

test('complete needs a declared result that is wanted', async () => {
  const app = new App({ databaseUrl, onError: () => {} });
  const cases = [
    [{ keepResult: true }, {}, undefined],
    [{ resultSchema: z.number() }, { keepResult: true }, undefined],
    [{ keepResult: true }, {}, null],
    [{ resultSchema: z.number() }, {}, undefined],
    [{}, { keepResult: true }, undefined],
  ];
  const jobs = cases.map(([options, , result], place) => app.job(`job${place}`, { ...options, queue: 'completed', maxAttempts: 1 }, (_, ctx) => ctx.complete(pool, result)));
  await app.migrate();
  for (const [place, job] of jobs.entries()) await job.enqueue(pool, null, cases[place][1]);

  await drain(app);

  assert.deepEqual(await rows('SELECT msg_id::integer FROM vtq.completed_dlq ORDER BY 1'), [{ msg_id: 1 }, { msg_id: 2 }]);
  await assert.rejects(run(jobs[0], null), /job "job0" declares a result/);
});

test('only sends and schedules default to the first of several queues', async () => {
  const app = new App({ databaseUrl });
  const job = app.job('export', { queue: ['exports', 'urgent'], schedule: '0 0 29 2 *' }, () => {});
  await app.migrate();
  const { msgId } = await job.enqueue(pool, null);
  const calls = {
    ...Object.fromEntries(['lookup', 'cancel', 'progress', 'savedSteps'].map((name) => [name, [msgId]])),
    ...Object.fromEntries(['deadLetters', 'retryDeadLetters', 'purgeDeadLetters'].map((name) => [name, []])),
    result: [msgId, { timeout: 0 }],
    signal: [msgId, 'go'],
    reschedule: [msgId, { delay: 0 }],
    cancelAll: [{ tenant: 'acme' }],
  };

  for (const [name, values] of Object.entries(calls)) await assert.rejects(job[name](pool, ...values), /has the queues 'exports', 'urgent'.*inQueue/, name);

  assert.equal(await job.inQueue('exports').cancel(pool, msgId), true);
});

test('options accept the durations and instants of Temporal', async () => {
  const app = new App({ databaseUrl });
  const minutes = Temporal.Duration.from({ minutes: 90 });
  const job = app.job('job', { queue: 'temporal', timeout: minutes, keepResult: minutes, backoff: { delays: [minutes] } }, (_, ctx) => ctx.sleep('past', minutes.negated()));
  await app.migrate();
  const at = Temporal.Instant.from('2100-01-01T00:00:00Z');

  await job.enqueue(pool, null, { delay: minutes });
  await job.enqueue(pool, null, { visibleAt: at, expiresAt: at.add(minutes).toZonedDateTimeISO('Asia/Tokyo') });

  const [delayed, timed] = await rows('SELECT round(extract(epoch FROM vt - enqueued_at) / 60)::integer AS minutes, vt, expires_at FROM vtq.temporal ORDER BY msg_id');
  assert.deepEqual([delayed.minutes, timed.vt, timed.expires_at], [90, new Date('2100-01-01T00:00:00Z'), new Date('2100-01-01T01:30:00Z')]);
  await run(job, null);
  await assert.rejects(job.enqueue(pool, null, { delay: minutes.negated() }), /delay is .*zero or more seconds/s);
  await assert.rejects(job.enqueue(pool, null, { visibleAt: Temporal.PlainDate.from('2100-01-01') }), /must be a valid Date, a Temporal.Instant/);
});
