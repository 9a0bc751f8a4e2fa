// The TypeScript package's application of chaos.py. jobs.py has the same jobs.

import { appendFileSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { App } from 'vtq-postgres';

await sleep(1000 * Number(readFileSync('import-seconds', 'utf8')));

export const app = new App();
const leaked = [];

function read(path) {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}

const isAlive = (pid) => pid !== '' && /\) [^ZX] /.test(read(`/proc/${pid}/stat`));

/** Defines a job that records its start and its end, and whether another handler still has its key. */
function recorded(kind, body) {
  app.job(kind, async ({ seconds, key }, ctx) => {
    const record = (event) => appendFileSync('events', `${event} ${ctx.msgId} ${process.pid}\n`);
    const holder = `key-${key}`;
    if (key && isAlive(read(holder))) record('overlap');
    if (key) writeFileSync(holder, String(process.pid));
    record('start');
    try {
      await body(1000 * seconds, ctx);
      record('end');
    } finally {
      if (key) rmSync(holder, { force: true });
    }
  });
}

recorded('wait', (ms, { signal }) => sleep(ms, undefined, { signal }));
recorded('work', (ms) => sleep(ms));
recorded('wait_for_gate', async (ms) => {
  while (!existsSync('gate')) await sleep(ms);
});
recorded('leak', () => leaked.push(Buffer.alloc(Number(process.env.LEAK_MB) << 20, 1)));
recorded('crash_later', (ms) => void sleep(ms).then(() => Promise.reject(new Error('nothing awaits this promise'))));
recorded('crash', (ms) => sleep(ms).then(() => process.kill(process.pid, 'SIGKILL')));
recorded('hang', () => new Promise(() => {}));
recorded('spin', async (ms) => {
  await sleep(ms);
  for (;;);
});
recorded('hold_interpreter', () => /(a+)+$/.test(`${'a'.repeat(100)}b`));
