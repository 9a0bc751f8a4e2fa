import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App } from 'vtq-postgres';
import { assertEnqueued, enqueued } from 'vtq-postgres/testing';

import { database } from './support.js';

const { databaseUrl, pool, rows } = await database();
const app = new App({ databaseUrl, queues: { default: { priorities: [10, 0], rate: { limit: 5, interval: '1m' } } } });
const nothing = () => {};
const defaults = { maxAttempts: 3, delay: '1h', backoff: { kind: 'list', delays: ['1m'] }, headers: { team_Name: 'a' } };
const tuned = app.job('tuned', defaults, nothing);
const plain = app.job('plain', nothing);
const bulk = app.job('bulk', nothing);
const schedule = { cron: '0 3 1 1 *', timezone: 'Europe/Berlin', missed: 'once', payload: { n: 1 }, expiresIn: '1h' };
app.job('yearly', { schedule, maxAttempts: 2, timeout: '5s' }, nothing);
await app.migrate();

async function stored({ msgId }) {
  const [row] = await rows(`SELECT * FROM vtq.default WHERE msg_id = ${msgId}`);
  return { ...row, minutes: Math.round((row.vt - row.enqueued_at) / 60_000) };
}

function assertHas(actual, expected) {
  assert.deepEqual(Object.fromEntries(Object.keys(expected).map((key) => [key, actual[key]])), expected);
}

test('migrate applies queue options and schedules', async () => {
  assert.equal((await stored(await plain.enqueue(pool, 1, { priority: 10 }))).priority, 10);
  const [row] = await rows('SELECT *, expires_in::text FROM vtq.schedule_list()');
  assertHas(row, { name: 'yearly', timezone: 'Europe/Berlin', missed: 'once', message: { n: 1 }, max_attempts: 2 });
  assertHas(row, { expires_in: '01:00:00', headers: { vtq_kind: 'yearly' } });
});

test("a send overrides the job's defaults, except with undefined", async () => {
  const first = await stored(await tuned.enqueue(pool, 1, { maxAttempts: undefined, headers: { b: 2 } }));
  assertHas(first, { max_attempts: 3, minutes: 60, headers: { team_Name: 'a', b: 2, vtq_kind: 'tuned' } });
  assert.deepEqual(first.policy.backoff.delays, [60]);

  const [visibleAt, retryUntil, expiresAt] = [2100, 2101, 2102].map((year) => new Date(Date.UTC(year)));
  const second = await stored(await tuned.enqueue(pool, 2, { maxAttempts: 7, visibleAt, retryUntil, expiresAt }));
  assertHas(second, { max_attempts: 7, vt: visibleAt, retry_until: retryUntil, expires_at: expiresAt });
});

test('unique keys report their outcome', async () => {
  const { msgId } = await plain.enqueue(pool, 1, { uniqueKey: 'k', uniqueFor: '1d' });
  assert.deepEqual(await plain.enqueue(pool, 2, { uniqueKey: 'k' }), { msgId, outcome: 'skipped' });
  await assert.rejects(plain.enqueue(pool, 3, { uniqueKey: 'k', onConflict: 'error' }), { code: 'VT007' });

  const debounce = { uniqueKey: 'd', uniqueUntil: 'started', onConflict: 'replace', maxWait: '10m' };
  await plain.enqueue(pool, 4, { ...debounce, delay: '1m' });
  const replaced = await plain.enqueue(pool, 5, { ...debounce, delay: '5m' });
  assert.equal(replaced.outcome, 'replaced');
  assertHas(await stored(replaced), { message: 5 });
});

test('a batch computes the keys of each payload', async () => {
  const sent = await plain.enqueueBatch(pool, [{ key: 'x' }, {}, { key: 'x' }], { uniqueKey: ({ key }) => key, groupKey: 'g' });
  assert.deepEqual(sent.map(({ outcome }) => outcome), ['sent', 'sent', 'skipped']);
  assertHas(await stored(sent[1]), { unique_key: null, group_key: 'g', message: {} });
  const exclusive = await plain.enqueue(pool, 1, { exclusiveKey: 'e' });
  assert.deepEqual(await rows(`SELECT msg_id FROM vtq.find('default', '{"exclusive_key": "e"}')`), [{ msg_id: exclusive.msgId }]);
});

test('a batch may be empty, but must be a list', async () => {
  assert.deepEqual(await plain.enqueueBatch(pool, []), []);
  for (const payloads of ['abc', { n: 1 }]) await assert.rejects(plain.enqueueBatch(pool, payloads), /takes an array/);
});

test('the test helpers find every queued job of a kind', async () => {
  const payloads = Array.from({ length: 1001 }, (_, n) => ({ n, tags: ['a'] }));
  await bulk.enqueueBatch(pool, payloads);

  assert.deepEqual(await enqueued(pool, bulk), payloads);
  await assertEnqueued(pool, bulk, { n: 0 });
  await assert.rejects(assertEnqueued(pool, bulk, { n: 0, tags: [] }), /job 'bulk' was not enqueued with { n: 0, tags: \[\] }/);
});

test('an invalid option is named in the error', async () => {
  const cases = [
    [{ dealy: 1 }, /a send has no option 'dealy'/],
    [{ delay: '5 moments' }, /delay is '5 moments': it must be/],
    [{ delay: -1 }, /delay is -1/],
    [{ maxAttempts: NaN }, /maxAttempts is NaN/],
    [{ visibleAt: new Date(NaN) }, /visibleAt is Invalid Date/],
    [{ uniqueKey: () => 7 }, /uniqueKey is 7: it must be a string/],
    [{ headers: { vtq_kind: 'other' } }, /vtq_kind is reserved/],
    [{ backoff: { bass: 1 } }, /bass/],
  ];
  for (const [options, error] of cases) await assert.rejects(plain.enqueue(pool, 1, options), error);
});

test('an invalid definition is rejected', async () => {
  assert.throws(() => app.job('plain', nothing), /already has a job of the kind 'plain'/);
  assert.throws(() => app.job('a', { retries: 1 }, nothing), /job 'a' has no option 'retries'/);
  assert.throws(() => app.job('a', { timeout: 'long' }, nothing), /timeout is 'long'/);
  assert.throws(() => app.job('a', {}), /needs a handler/);
  assert.throws(() => app.job('a', nothing, {}), /takes its handler last/);
  assert.throws(() => app.job('a', { schema: {} }, nothing), /Standard Schema/);
  assert.throws(() => app.job('a', { schedule: '* * * * *', uniqueFor: 5 }, nothing), /both schedule and uniqueFor/);

  const other = new App({ databaseUrl });
  other.job('a', { schedule: 'nightly' }, nothing);
  await assert.rejects(other.migrate(), /^EngineError: could not migrate: .*nightly/s);
});
