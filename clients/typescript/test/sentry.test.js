// A job continues its sender's Sentry trace.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as Sentry from '@sentry/node';
import { App, PermanentError, RetryAfter } from 'vtq-postgres';
import { z } from 'zod';

import { database } from './support.js';

const events = [];
Sentry.init({
  dsn: 'http://key@localhost/1',
  defaultIntegrations: false,
  tracesSampleRate: 1,
  transport: () => ({ send: async () => ({}), flush: async () => true }),
  beforeSend({ tags, contexts }) {
    events.push({ outcome: tags['vtq.outcome'], trace: contexts.trace.trace_id });
    return null;
  },
});

const { databaseUrl, pool } = await database();
const app = new App({ databaseUrl, onError() {} });
const fail = app.job('fail', { schema: z.number() }, () => Promise.reject(new PermanentError('no')));
const poll = app.job('poll', () => Promise.reject(new RetryAfter('1h')));
await app.migrate();

async function eventsOfRun() {
  await app.run({ once: true, flags: ['--quiet'] });
  await Sentry.flush();
  return events.splice(0);
}

test('a job continues the trace of its sender', async () => {
  const traces = ['a'.repeat(32), 'b'.repeat(32)];
  const request = () => Sentry.startSpan({ name: 'request' }, () => fail.enqueue(pool, 1));
  for (const trace of traces) await Sentry.continueTrace({ sentryTrace: `${trace}-${'c'.repeat(16)}-1` }, request);

  assert.deepEqual((await eventsOfRun()).map(({ trace }) => trace).sort(), traces);
});

test('a job without a valid trace starts its own', async () => {
  for (const payload of ['1', '"undecodable"']) {
    for (const invalid of [undefined, undefined, 7, 'sentry-sample_rate=%,;']) {
      await pool.query("SELECT vtq.send('default', $1, $2)", [payload, { vtq_kind: 'fail', 'sentry-trace': invalid, baggage: invalid }]);
    }
  }

  const dead = (await eventsOfRun()).filter(({ outcome }) => outcome === 'dead');
  assert.equal(new Set(dead.map(({ trace }) => trace)).size, 8);
});

test('a requested retry is an event only on the last attempt', async () => {
  for (const maxAttempts of [1, 2]) await poll.enqueue(pool, {}, { maxAttempts });

  assert.deepEqual((await eventsOfRun()).map(({ outcome }) => outcome), ['dead']);
});
