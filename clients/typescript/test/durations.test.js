// A duration can be text, with the grammar of the database and of the other libraries.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';

import { App, Defer } from 'vtq-postgres';

import { database } from './support.js';

const CASES = JSON.parse(readFileSync(join(process.env.VTQ_REPOSITORY, 'tests/durations/cases.json'), 'utf8'));
const NUMBERS = ['1', '30', '05', '1.5', '.5', '0'];
const PIECES = [...NUMBERS, ...NUMBERS, ...'  :smMhHdyPTW-+,.é\n', ':00:00', 'min', 'Hours', 'mon', 'ms', 'PT', '2d', '3M', 'e3'];
const SEED = 76;

const { databaseUrl, pool, rows } = await database();
const app = new App({ databaseUrl, queues: { default: { timeout: '1h30m' } } });
const job = app.job('job', { timeout: '15 min' }, () => {});
await app.migrate({ timeout: '00:05:00' });

function assertLength(text, expected) {
  const { seconds } = new Defer(text);
  assert.ok(Math.abs(seconds - expected) <= expected * 1e-12, `${text} is ${seconds} s instead of ${expected} s`);
}

function randomText(index) {
  const [length, ...bytes] = createHash('sha256').update(`${SEED}/${index}`).digest();
  const pieces = bytes.slice(0, 1 + (length % 6)).map((byte) => PIECES[byte % PIECES.length]);
  return pieces.join('');
}

test('each form has its length', () => {
  for (const [text, expected] of Object.entries(CASES.valid)) assertLength(text, expected);
});

test('an error names the option, the text and the rule', () => {
  for (const text of CASES.invalid) assert.throws(() => new Defer(text), new RegExp(`delay is '${text}': it must be`));
  for (const text of CASES.ambiguous) assert.throws(() => new Defer(text), new RegExp(`delay is '${text}': .* could mean`));
});

test(`random text means what it means to the database (seed ${SEED})`, async () => {
  const texts = Array.from({ length: 5000 }, (_, index) => randomText(index));

  const expected = await pool.query('SELECT DISTINCT text, vtq._length(text)::float8 AS length FROM unnest($1::text[]) AS text', [texts]);

  for (const { text, length } of expected.rows) {
    if (length === null) assert.throws(() => new Defer(text), TypeError, text);
    else assertLength(text, length);
  }
  assert.ok(expected.rows.filter(({ length }) => length !== null).length > 200);
});

test('a send stores text as seconds', async () => {
  await job.enqueue(pool, {}, { backoff: { base: '90 s', max: 'PT1H' } });

  const [{ policy }] = await rows('SELECT policy FROM vtq.default');
  assert.deepEqual([policy.timeout, policy.backoff.base, policy.backoff.max], [900, 90, 3600]);
});
