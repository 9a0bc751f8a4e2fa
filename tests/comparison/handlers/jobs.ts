// A worker with a slow import, a connection pool, buffered writes and a health port. jobs.py has the same jobs.

import { EventEmitter, once } from 'node:events';
import { appendFileSync, existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';

import pg from 'pg';
import { App } from 'vtq-postgres';

const LISTEN = process.env.APP_LISTEN;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: 2 }).on('error', console.error);
const buffer: string[] = [];
const jobs = new EventEmitter();
let initialized = Promise.resolve();

export const app = new App({ onShutdown: () => pool.end() });

function record(event: string, msgId = '0'): void {
  appendFileSync('events', `${event} ${msgId} ${process.pid}\n`);
}

async function listen(): Promise<void> {
  const server = createServer((_, response) => response.end('ok'));
  await once(server.listen(Number(process.env.APP_PORT), '127.0.0.1'), 'listening');
}

async function flush(): Promise<void> {
  await sleep(50);
  for (const msgId of buffer.splice(0)) record('flush', msgId);
}

/** Every job outlasts the initialization, so that a late conflict interrupts it on a machine of any speed. */
function job(kind: string, body: (msgId: string) => unknown): void {
  app.job(kind, async (_: object, ctx) => {
    const msgId = String(ctx.msgId);
    record('start', msgId);
    jobs.emit('start');
    await initialized;
    await body(msgId);
    await pool.query('SELECT 1');
    record('end', msgId);
  });
}

job('short', () => {});
job('ingest', (msgId) => buffer.push(msgId));
job('long', async () => {
  while (existsSync('hold')) await sleep(100);
  await sleep(500);
});
job('hang', () => new Promise(() => {}));
job('crash', async () => {
  await sleep(200);
  process.kill(process.pid, 'SIGKILL');
});

record('import');
await sleep(1000);
if (LISTEN === 'port') {
  await listen();
} else if (LISTEN === 'optional-port') {
  await listen().catch(() => {
    if (!process.env.VTQ_EXTRA_PROCESS) record('conflict');
  });
} else if (LISTEN === 'late-port') {
  // A conflict is an unhandled rejection, which ends the process.
  initialized = new Promise((resolve) => {
    void Promise.race([sleep(1000), once(jobs, 'start')]).then(listen).then(resolve);
  });
}
process.on('SIGTERM', flush);
