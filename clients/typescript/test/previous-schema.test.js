// An application may be deployed before its migration, so it must still enqueue on the previous release's schema.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { gunzipSync } from 'node:zlib';

import { App } from 'vtq-postgres';

import { database } from './support.js';

const { databaseUrl, pool, rows } = await database();

function restore(dump) {
  assert.ok(process.env.VTQ_REPOSITORY, 'run this test with scripts/node');
  const text = gunzipSync(readFileSync(join(process.env.VTQ_REPOSITORY, 'tests/it/library/released', dump))).toString();
  // An older psql does not know these commands, and a server before 15.20 rejects this option of a column.
  const input = text.replaceAll(/^\\(un)?restrict .*$/gm, '').replaceAll(/^ALTER .* SET \(pg_attver=.*$/gm, '');
  execFileSync('psql', [databaseUrl, '-Xq', '--set=ON_ERROR_STOP=1'], { input });
}

test('senders work before the migration', async () => {
  restore('format_13.sql.gz');
  await rows("SELECT vtq.create_queue('previous')");
  const order = new App({ databaseUrl }).job('order', { queue: 'previous', maxAttempts: 1 }, () => {});
  const sendOnce = async () => (await order.enqueue(pool, { n: 1 }, { uniqueKey: 'once' })).outcome;

  const awaited = await order.enqueue(pool, { n: 0 }, { keepResult: true });
  const unique = [await sendOnce(), await sendOnce()];
  const small = await order.enqueueBatch(pool, Array(3).fill({ n: 2 }));
  const large = await order.enqueueBatch(pool, Array(3).fill({ n: 3, text: 'x'.repeat(600_000) }));
  await rows(`SELECT vtq.fail('previous', msg_id, read_ct, '{"class": "CartError", "code": "sold_out"}') FROM vtq.read('previous', qty => 1)`);

  assert.deepEqual(await rows(`SELECT state FROM vtq.results('previous', '{${awaited.msgId}}')`), [{ state: 'dead' }]);
  assert.deepEqual(unique, ['sent', 'skipped']);
  assert.equal(await order.cancel(pool, { uniqueKey: 'once' }), true);
  assert.equal(await order.cancelAll(pool, { n: 2 }), small.length);
  const stored = await rows('SELECT msg_id FROM vtq.previous ORDER BY 1');
  assert.deepEqual(stored, large.map(({ msgId }) => ({ msg_id: msgId })));
});
