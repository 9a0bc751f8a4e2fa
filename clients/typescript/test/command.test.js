// The command `vtq-postgres`. The conformance suite covers handlers that hang or crash.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { database, scratchDirectory, until } from './support.js';

const { databaseUrl, pool, rows } = await database();
const COMMAND = join(import.meta.dirname, '../dist/command.js');
const directory = await scratchDirectory('command-');
after(() => rm(directory, { recursive: true }));

const JOBS = `
import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { App } from 'vtq-postgres';

export const app = new App();
app.job('pid', () => console.log(process.pid));
app.job('wait', async ({ file }) => {
  console.log('started');
  while (!existsSync(file)) await sleep(20);
});
app.job('spin_later', async () => {
  await sleep(100);
  for (;;);
});
app.job('compute', async () => {
  await sleep(10);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 700);
});
app.job('compute_in_slices', async (_, ctx) => {
  let count = 0;
  for (; !ctx.signal.aborted; count++) {
    await sleep(2);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);
  }
  console.log(String(count));
});
app.job('exit_at_signal', () => {
  process.on('SIGTERM', () => process.exit(0));
  console.log(String(process.pid));
  return sleep(600_000);
});
app.job('reject_later', () => new Promise(() => setTimeout(() => Promise.reject(new Error('unhandled')), 100)));
app.job('forget_await', () => void sleep(300).then(() => Promise.reject(new Error('unhandled'))));
if (process.argv[2] === 'run') await app.run();`;

const WITH_SENTRY = `
import * as Sentry from '@sentry/node';
import { App } from 'vtq-postgres';

const print = ({ tags, exception, user }) => console.log(JSON.stringify([tags['vtq.kind'], exception.values[0].type, user?.id ?? null]));
const send = async ([, items]) => (items.filter(([{ type }]) => type === 'event').forEach(([, event]) => print(event)), {});
Sentry.init({ dsn: 'http://key@localhost/1', transport: () => ({ send, flush: async () => true }) });

export const app = new App();
app.job('succeed', () => Sentry.setUser({ id: 'other' }));
app.job('anonymous', () => Promise.reject(new RangeError('no')));
app.job('named', async () => {
  await null;
  Sentry.setUser({ id: 'ann' });
  throw new TypeError('no');
});
app.job('stuck', () => new Promise(() => Sentry.setUser({ id: 'kim' })));`;

await writeFile(join(directory, 'jobs.mjs'), JOBS);
await writeFile(join(directory, 'sentry.mjs'), WITH_SENTRY);

function node(t, ...args) {
  const child = spawn(process.execPath, args, { cwd: directory, env: { ...process.env, DATABASE_URL: databaseUrl }, detached: true });
  const output = { stdout: '', stderr: '' };
  for (const name of Object.keys(output)) child[name].on('data', (text) => (output[name] += text));
  const closed = once(child, 'close');
  t.after(() => child.kill('SIGKILL'));
  const finish = async (code = 0) => {
    assert.deepEqual(await closed, [code, null], output.stderr);
    return output.stdout.trim().split('\n');
  };
  return { child, output, finish };
}

function send(kind, payload = {}, policy = {}) {
  return pool.query("SELECT vtq.send('default', $1, $2, max_attempts => 1, policy => $3)", [payload, { vtq_kind: kind }, policy]);
}

const dead = async () => (await rows('DELETE FROM vtq.default_dlq RETURNING headers')).map(({ headers }) => headers.vtq_kind);

test('migrate creates the queues, and start passes flags to the engine', async (t) => {
  await node(t, COMMAND, 'migrate', 'jobs.mjs').finish();
  for (let count = 0; count < 3; count++) await send('pid');

  const [a, b, c] = await node(t, COMMAND, 'start', 'jobs.mjs:app', '--once', '--concurrency=1', '--max-jobs', '2').finish();

  assert.ok(a === b && b !== c && c !== undefined);
});

test('invalid arguments are explained', async (t) => {
  const cases = [
    [['start'], /Usage: vtq-postgres migrate/],
    [['start', 'missing.js'], /the file missing.js does not exist/],
    [['start', 'jobs.mjs:other'], /exports no App named other/],
    [['start', 'jobs.mjs', '--concurrency', 'ten'], /--concurrency is "ten"/],
    [['start', 'jobs.mjs', '--processes', '0'], /--processes/],
  ];
  for (const [args, message] of cases) {
    const { finish, output } = node(t, COMMAND, ...args);
    await finish(2);
    assert.match(output.stderr, message);
  }
});

for (const kind of ['spin_later', 'reject_later']) {
  test(`a job is not charged for the ${kind} job beside it`, async (t) => {
    await send('wait', { file: kind });
    await send(kind, {}, { timeout: 0.5 });
    const { output, finish } = node(t, COMMAND, 'start', 'jobs.mjs', '--once', '--grace', '100ms');
    await until(() => /handler process/.test(output.stderr));

    await writeFile(join(directory, kind), '');

    await finish();
    assert.deepEqual(await dead(), [kind]);
    assert.deepEqual(await rows('SELECT * FROM vtq.default'), []);
  });
}

test('the only running job is not charged for a crash that a finished job has caused', async (t) => {
  await send('forget_await');
  await send('wait', { file: 'innocent' });
  const { output, finish } = node(t, COMMAND, 'start', 'jobs.mjs', '--once');
  await until(() => /handler process/.test(output.stderr));

  await writeFile(join(directory, 'innocent'), '');

  await finish();
  assert.deepEqual(await dead(), []);
});

for (const args of [[COMMAND, 'start', 'jobs.mjs'], ['jobs.mjs', 'run']]) {
  test(`a relayed signal drains the worker of ${args[1]}`, async (t) => {
    for (const signal of ['SIGINT', 'SIGHUP', 'SIGUSR2']) {
      const file = `${args[1]}-${signal}`;
      await send('wait', { file });
      const { child, output, finish } = node(t, ...args);
      await until(() => output.stdout === 'started\n');

      process.kill(-child.pid, signal);
      setTimeout(() => child.kill(signal), 10);

      await until(() => output.stderr.includes('stopping'));
      await writeFile(join(directory, file), '');
      await finish();
      assert.match(output.stderr, /stopped: 1 done, 0 retried, 0 released/);
    }
  });
}

test('Sentry gets one event per failure, with the scope of its job', async (t) => {
  for (const kind of ['succeed', 'anonymous', 'named', 'stuck']) await send(kind, {}, { timeout: 0.5 });

  const lines = await node(t, COMMAND, 'start', 'sentry.mjs', '--once', '--concurrency', '1', '--grace', '100ms').finish();

  assert.deepEqual(lines.sort().map((line) => JSON.parse(line)), [
    ['anonymous', 'RangeError', null],
    ['named', 'TypeError', 'ann'],
    ['stuck', 'TimeoutError', 'kim'],
  ]);
});

test('CPU-bound jobs do not use up the timeouts of each other', async (t) => {
  await dead();
  for (let count = 0; count < 6; count++) await send('compute', {}, { timeout: 2 });

  await node(t, COMMAND, 'start', 'jobs.mjs', '--once').finish();

  assert.deepEqual(await dead(), []);
});

test('the only job of a process uses up its timeout while it computes in slices', async (t) => {
  await send('compute_in_slices', {}, { timeout: 2 });

  const [slices] = await node(t, COMMAND, 'start', 'jobs.mjs', '--once').finish();

  // Four slices fill the timeout. It would take over a dozen if only the time between them counted.
  assert.ok(Number(slices) < 10, slices);
  assert.deepEqual(await dead(), ['compute_in_slices']);
});

test('a job is released if the application exits at a signal for all processes', async (t) => {
  await send('exit_at_signal');
  const { child, output, finish } = node(t, COMMAND, 'start', 'jobs.mjs');
  await until(() => output.stdout.includes('\n'));

  process.kill(Number(output.stdout), 'SIGTERM');
  child.kill('SIGTERM');

  await finish(3);
  assert.deepEqual(await rows('DELETE FROM vtq."default" RETURNING read_ct - refunded_ct AS used, is_suspect'), [{ used: 0, is_suspect: false }]);
});
