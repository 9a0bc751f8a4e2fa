// A worker with old code that starts after a deployment.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App } from 'vtq-postgres';

import { database, until } from './support.js';

const { databaseUrl, rows } = await database();
const nothing = () => {};

async function start(context, hour, workerCount) {
  const warnings = [];
  const warn = (_, text) => warnings.push(text);
  const app = new App({ databaseUrl, logger: { debug: nothing, info: nothing, error: nothing, warn } });
  app.job('invoice', { queue: 'billing', schedule: `0 ${hour} 29 2 *` }, nothing);
  const controller = new AbortController();
  const running = app.run({ signal: controller.signal });
  const stop = () => {
    controller.abort();
    return running;
  };
  context.after(stop);
  await until(async () => (await rows('SELECT 1 FROM vtq._worker WHERE declared IS NOT NULL')).length === workerCount);
  return { app, warnings, stop };
}

async function notesLater() {
  await rows("UPDATE vtq._worker SET started_at = now() - interval '16 min'");
  await rows("UPDATE vtq._declaration SET declared_at = now() - interval '16 min'");
  return rows("SELECT says FROM vtq.doctor() WHERE object = 'schedule invoice'");
}

test('a late restart warns, and doctor reports it', async (context) => {
  await new App({ databaseUrl }).migrate();
  const current = await start(context, 2, 1);
  const old = await start(context, 1, 2);
  assert.deepEqual(await notesLater(), []);

  await old.stop();

  assert.match(old.warnings.join(), /cron from "0 2 29 2 \*" to "0 1 29 2 \*"/);
  assert.match((await notesLater())[0].says, /cron "0 1 29 2 \*" instead of "0 2 29 2 \*"/);
  await current.app.migrate();
  assert.deepEqual(await notesLater(), []);
});
