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
  return { warnings, stop };
}

test('a late restart keeps the new schedule', async (context) => {
  await new App({ databaseUrl }).migrate();
  await (await start(context, 1, 1)).stop();
  await start(context, 2, 1);

  const old = await start(context, 1, 2);
  await old.stop();

  assert.match(old.warnings.join(), /the schedule invoice of queue billing was not updated/);
  assert.deepEqual(await rows('SELECT cron FROM vtq.schedule_list()'), [{ cron: '0 2 29 2 *' }]);
});
