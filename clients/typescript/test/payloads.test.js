import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App, publish } from 'vtq-postgres';
import { drain, run } from 'vtq-postgres/testing';
import { z } from 'zod';

import { parse, stringify } from '../dist/json.js';
import { database } from './support.js';

const { databaseUrl, pool } = await database();
const app = new App();
const echo = app.job('echo', (payload) => payload);
const schema = z.object({ id: z.coerce.bigint(), at: z.coerce.date().optional() });
const typed = app.job('typed', { schema }, (payload) => payload);

test('values that JSON would change are rejected', async () => {
  for (const value of [1n, NaN, Infinity, 2 ** 53, new Map(), new Set(), () => {}, 'a\0', '\ud800']) {
    await assert.rejects(run(echo, { field: value }), /^PayloadError: the payload of job "echo" at "field" (is|contains) /);
  }
});

class Account {
  #balance = 1;
  get balance() {
    return this.#balance;
  }
}
class Wallet extends Account {
  currency = 'EUR';
}
class Secret {
  #text = 'a';
  reveal() {
    return this.#text;
  }
}
const OPAQUE = [
  new Error('no'),
  new URLSearchParams('a=1'),
  new Headers({ a: '1' }),
  new Blob(['a']),
  new ArrayBuffer(1),
  new Uint8Array(1),
  new Date(NaN),
  /a/,
  Promise.resolve(),
  new WeakMap(),
  new Account(),
  new Wallet(),
  new Secret(),
  new (class Declined extends Error {
    code = 402;
  })(),
  Object.create({ inherited: 1 }),
  new Number(NaN),
];

test('objects whose state JSON cannot see are rejected', async () => {
  for (const value of OPAQUE) await assert.rejects(run(echo, { field: value }), /^PayloadError: the payload of job "echo" at /);
});

test('data classes, toJSON and objects without a prototype are accepted', async () => {
  const point = new (class Point {
    x = 1;
  })();
  const payload = { point, url: new URL('https://example.com/'), bare: Object.create(null), absent: undefined };

  assert.deepEqual(await run(echo, payload), { point: { x: 1 }, url: 'https://example.com/', bare: {} });
});

test('a payload is what it was at the call', async () => {
  const seen = [];
  const shared = new App({ databaseUrl });
  const job = shared.job('job', { queue: 'shared', schema: z.object({ n: z.number() }) }, ({ n }) => seen.push(n));
  await shared.migrate();
  const payload = { n: 0 };

  await Promise.all([1, 2, 3].map((n) => job.enqueue(pool, Object.assign(payload, { n }))));
  await Promise.all([4, 5].map((n) => job.enqueueBatch(pool, [Object.assign(payload, { n })])));

  await drain(shared);
  assert.deepEqual(seen.sort(), [1, 2, 3, 4, 5]);
});

test('results, schedule payloads and published messages are checked in the same way', async () => {
  const other = new App({ databaseUrl });
  const job = other.job('job', { queue: 'opaque', keepResult: true }, () => new Headers());
  await other.migrate();
  const { msgId } = await job.enqueue(pool);
  await drain(other);

  await assert.rejects(job.result(pool, msgId, { timeout: 0 }), { state: 'invalid_result' });
  await assert.rejects(publish(pool, 'topic', new Headers()), /^PayloadError: .* instance of Headers/);
  await assert.rejects(async () => {
    other.job('tick', { schedule: { cron: '0 0 1 1 *', payload: new Headers() } }, () => {});
    await other.migrate();
  }, /^PayloadError: .* instance of Headers/);
});

test('random values arrive equal or are rejected', async () => {
  let seed = 7;
  const random = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  const pick = (items) => items[random(items.length)];
  const text = () => pick(['', 'a', '__proto__', 'toJSON', '1', '\t\n', 'é😀', '\\u0000', '12345678901234567890']);
  const number = () => (random(2e9) - 1e9) / pick([1, 7, 1e-6, 1e30, 1e300]);
  const leaves = [text, text, number, number, () => pick([true, false, null])];
  const hostile = () => pick([...OPAQUE, NaN, 1n, '\0', new Map([[1, 2]]), Symbol('a'), () => {}]);
  const many = (make) => Array.from({ length: random(4) }, make);
  const value = (depth) => {
    if (depth === 3 || random(3) === 0) return (random(20) === 0 ? hostile : pick(leaves))();
    return random(2) ? many(() => value(depth + 1)) : Object.fromEntries(many(() => [text(), value(depth + 1)]));
  };
  const [sent, received] = [{}, {}];
  const worker = new App({ databaseUrl });
  const job = worker.job('job', { queue: 'random' }, (payload, { msgId }) => void (received[msgId] = payload));
  await worker.migrate();
  let rejected = 0;

  for (let round = 0; round < 600; round++) {
    const payload = value(0);
    await job.enqueue(pool, payload).then(
      ({ msgId }) => (sent[msgId] = payload),
      (error) => (error.name === 'PayloadError' ? rejected++ : assert.fail(error)),
    );
  }
  await drain(worker);

  assert.deepEqual(received, sent);
  assert.ok(rejected > 10 && rejected < 200, `${rejected} were rejected`);
});

test('a schema restores bigints and dates', async () => {
  for (const id of [5n, 2n ** 53n + 1n, -(10n ** 30n)]) {
    assert.deepEqual(await run(typed, { id, at: new Date(0) }), { id, at: new Date(0) });
  }
  await assert.rejects(run(typed, { id: 'x' }), /^PayloadError: .* does not match its schema: id: /);
});

test('only inexact numbers become strings', () => {
  const text =
    '[9007199254740991, 9007199254740992, 0.30000000000000004, 0.30000000000000003, 1.50000000000000000, 0.00000000000000001]';
  assert.deepEqual(parse(text), [2 ** 53 - 1, '9007199254740992', 0.1 + 0.2, '0.30000000000000003', 1.5, 1e-17]);
  const tiny = `0.${'0'.repeat(400)}1`;
  assert.equal(parse(tiny), tiny);
});

test('random values survive the round trip', () => {
  let seed = 1;
  const random = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  const pieces = ['"', '\\', '\\u0000', '12345678901234567890', '-1.5e', '😀', '\n', '"\\u00007"'];
  const text = () => Array.from({ length: random(5) }, () => pieces[random(pieces.length)]).join('');
  const generators = [
    text,
    () => (random(2e9) - 1e9) / 7 / 10 ** random(30),
    () => 2n ** 53n + BigInt(random(2e9)) ** 3n,
    (depth) => Array.from({ length: random(4) }, () => value(depth + 1)),
    (depth) => Object.fromEntries(Array.from({ length: random(4) }, () => [text(), value(depth + 1)])),
  ];
  const value = (depth) => generators[random(depth < 3 ? 5 : 3)](depth);

  for (let round = 0; round < 3000; round++) {
    const original = value(0);
    const expected = JSON.stringify(original, (_, item) => (typeof item === 'bigint' ? String(item) : item));
    assert.equal(JSON.stringify(parse(stringify(original, 'the value', true))), expected);
  }
});
