// A large bulk send reaches the server in parts.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App } from 'vtq-postgres';

import { database } from './support.js';

const { databaseUrl, pool, rows } = await database();
const app = new App({ database: databaseUrl });
const job = app.job('large', { queue: 'large' }, () => {});
await app.migrate();
const payloads = [1_100_000, 1, 600_000, 600_000, 1].map((length, n) => ({ n, text: `Zoë\n${'x'.repeat(length)}` }));

test('a large send returns its IDs in order', async () => {
  const sent = await job.enqueueBatch(pool, payloads, { maxAttempts: 3 });

  const stored = await rows('DELETE FROM vtq.large RETURNING msg_id::text, max_attempts, message');
  assert.deepEqual(stored.sort((a, b) => a.msg_id - b.msg_id), payloads.map((message, n) => ({ msg_id: sent[n].msgId, max_attempts: 3, message })));
});

test('a large send stores nothing if its last message fails', async () => {
  await rows(`ALTER TABLE vtq.large ADD CHECK (message ->> 'n' <> '4')`);

  await assert.rejects(job.enqueueBatch(pool, payloads), /check constraint/);

  assert.deepEqual(await rows('SELECT FROM vtq.large'), []);
});
