// What the function of a step with attempts sees, and what such a step logs.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App, InvalidStep } from 'vtq-postgres';
import { run } from 'vtq-postgres/testing';

test('only a step with attempts knows its try, and gets NUL replaced', async () => {
  const warnings = new Map();
  const app = new App({ logger: { ...console, warn: ({ event }, text) => warnings.set(event, text) } });
  const job = app.job('read', async (_, ctx) => {
    const read = () => (ctx.stepTry === 1 ? Promise.reject(new Error('down')) : { number: ctx.stepTry, text: 'a\0b' });
    const value = await ctx.step('with', read, { attempts: 2 });
    await assert.rejects(ctx.step('without', read), InvalidStep);
    return [value, ctx.stepTry];
  });

  assert.deepEqual(await run(job, null), [{ number: 2, text: 'a\uFFFDb' }, undefined]);
  assert.deepEqual([...warnings.keys()], ['step_try_failed', 'step_nul_replaced']);
  assert.match(warnings.get('step_try_failed'), /ctx\.isSuspended/);
});
