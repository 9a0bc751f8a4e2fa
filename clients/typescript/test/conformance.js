// The TypeScript package's worker for the conformance suite in tests/conformance.

import { existsSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { App, Defer, PermanentError, RetryAfter } from 'vtq-postgres';

import { parse, stringify } from '../dist/json.js';
import { defineProgram, runInMemory } from './step-programs.js';

export const app = new App();
const jobs = {};
const quickRetry = { kind: 'fixed', base: 0.1 };

class Flaky extends Error {}

function record(event, { kind, msgId, attempt }, more) {
  writeSync(1, `${JSON.stringify({ event, kind, msg_id: msgId, attempt, pid: process.pid, ...more })}\n`);
}

function define(kind, options, handler) {
  jobs[kind] = app.job(kind, { queue: 'conformance', ...options }, async (payload, ctx) => {
    record('started', ctx);
    record('finished', ctx, await handler(payload, ctx));
  });
}

async function transaction(end, work) {
  const { Client } = await import('pg');
  const client = new Client({ connectionString: process.env.DATABASE_URL });
  await client.connect();
  try {
    await client.query('BEGIN');
    const value = await work(client);
    await client.query(end);
    return value;
  } finally {
    await client.end();
  }
}

async function waitForFile({ until }, ctx) {
  try {
    while (!existsSync(until)) await sleep(20, undefined, { signal: ctx.signal });
  } catch (error) {
    record('cancelled', ctx);
    throw error;
  }
}

const withBigint = (payload) => ('big' in payload ? { ...payload, big: BigInt(payload.big) } : payload);
const schema = { '~standard': { version: 1, vendor: 'conformance', validate: (json) => ({ value: withBigint(json) }) } };

define('echo', { schema }, (payload) => ({ payload: stringify(payload, 'the payload', true) }));
define('tick', { schedule: process.env.CONFORMANCE_SCHEDULE === '1' ? '* * * * * *' : undefined }, () => {});
define('flaky', { maxAttempts: 3, backoff: quickRetry }, ({ failures }, { attempt }) => {
  if (attempt <= failures) throw new Flaky('try again');
});
define('permanent', {}, () => {
  throw new PermanentError('no such order');
});
define('later', {}, (_, { attempt }) => {
  if (attempt === 1) throw new RetryAfter('1h');
});
define('defer', {}, () => {
  throw new Defer('1h');
});
define('block', {}, ({ until }) => {
  while (!existsSync(until)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
});
define('wait', {}, waitForFile);
define('progress', {}, (payload, ctx) => {
  ctx.reportProgress(40, 'resizing');
  return waitForFile(payload, ctx);
});
jobs.reply = app.job('reply', { queue: 'conformance', keepResult: true }, ({ value }, ctx) => {
  record('started', ctx);
  record('finished', ctx);
  return value;
});
define('slow', { timeout: 0.5, maxAttempts: 1 }, waitForFile);
define('atomic', { maxAttempts: 2, backoff: quickRetry }, (_, { attempt, complete }) =>
  transaction('COMMIT', async (client) => {
    await client.query('INSERT INTO effect (attempt) VALUES ($1)', [attempt]);
    await complete(client);
    if (attempt === 1) throw new Flaky('try again');
  }),
);

jobs.script = app.job('script', { queue: 'conformance' }, async ({ actions }, ctx) => {
  const values = [];
  for (const action of actions) {
    const value = act(action, ctx);
    values.push((await (action.catch ? value.catch(() => 'caught') : value)) ?? null);
  }
  return values;
});

async function act({ do: verb, name, seconds, among, children }, ctx) {
  const delivery = () => ctx.readCt;
  if (verb === 'step') return ctx.step(name, delivery);
  if (verb === 'nested') return ctx.step(name, () => ctx.step('inner', delivery));
  if (verb === 'sleep') return ctx.sleep(name, seconds);
  if (verb === 'wait') return ctx.wait(name, { timeout: seconds });
  if (verb === 'any') return ctx.waitAny(name, among, { timeout: seconds });
  if (verb === 'call') return ctx.call(name, children.map((actions) => jobs.script.prepare({ actions })));
  if (verb === 'fail_first' && ctx.readCt === 1) throw new Flaky('try again');
  if (verb === 'die_first' && ctx.readCt === 1) throw new PermanentError('no such order');
  if (verb !== 'transaction') return null;
  return transaction('COMMIT', (connection) => {
    const insert = () => connection.query('INSERT INTO effect (attempt) VALUES ($1)', [ctx.readCt]).then(delivery);
    return ctx.step(name, insert, { connection });
  });
}

jobs.program = defineProgram(app, (ctx) => transaction('COMMIT', (client) => client.query('SELECT vtq.interrupt($1, $2)', [ctx.queue, ctx.msgId])));

function takeKey({ key_file: file }, ctx) {
  if (!file) return;
  if (existsSync(file) && existsSync(`/proc/${readFileSync(file, 'utf8') || 'none'}`)) record('overlap', ctx);
  writeFileSync(file, String(process.pid));
}

define('good', {}, async (payload, ctx) => {
  takeKey(payload, ctx);
  await sleep(2);
  if (payload.key_file) rmSync(payload.key_file);
});
define('sleep_forever', {}, (payload, ctx) => {
  takeKey(payload, ctx);
  return sleep(3_600_000);
});
define('spin_forever', {}, (payload, ctx) => {
  takeKey(payload, ctx);
  for (;;);
});
define('crash', {}, (payload, ctx) => {
  takeKey(payload, ctx);
  process.exit(70);
});

const [command, kind, json, end] = process.argv.slice(2);
if (command === 'migrate') {
  await app.migrate();
} else if (command === 'send') {
  await transaction(end, async (client) => {
    console.log((await jobs[kind].enqueue(client, withBigint(parse(json)))).msgId);
  });
} else if (command === 'work') {
  await app.run({ concurrency: 4, drainTimeout: 60, grace: 1 });
} else if (command === 'memory') {
  await runInMemory(jobs.program, process.argv[3]);
} else if (command === 'inline') {
  const { runJobs } = await import('vtq-postgres/testing');
  await transaction('COMMIT', (client) => runJobs(client, app, { skipDelays: true }));
}
