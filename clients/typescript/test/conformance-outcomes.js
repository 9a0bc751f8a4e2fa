// The TypeScript worker for the table of outcomes in tests/conformance.

import { existsSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { App, Defer, RetryAfter } from 'vtq-postgres';

export const app = new App();

app.job('job', { queue: 'outcomes' }, async ({ path, ending, watches }, ctx) => {
  const note = (event) => writeFileSync(`${path}.${event}`, String(process.pid));
  note('started');
  while (!existsSync(`${path}.end`)) {
    if (watches && ctx.signal.aborted) note('cancelled');
    await sleep(20);
  }
  note('ended');
  if (ending === 'deferral') throw new Defer('1h');
  if (ending === 'error') throw new Error('read ECONNRESET');
  if (ending === 'delay') throw new RetryAfter('1h');
  if (ending === 'crash') process.exit(70);
});
