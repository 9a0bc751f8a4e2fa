import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { App } from 'vtq-postgres';
import { drain } from 'vtq-postgres/testing';

import { command, database, scratchDirectory, until } from './support.js';

const { databaseUrl, pool } = await database();
const cwd = await scratchDirectory('lifecycle-');
after(() => rm(cwd, { recursive: true }));
const env = { ...process.env, DATABASE_URL: databaseUrl };
const COMMAND = join(import.meta.dirname, '../dist/command.js');
const cli = (...args) => command(process.execPath, [COMMAND, ...args], { cwd, env });
const write = (name, text) => writeFile(join(cwd, name), `import { App } from 'vtq-postgres';\n${text}`);

async function enqueue(queue, payloads, hooks, handler = () => {}) {
  const app = new App({ databaseUrl, ...hooks });
  const job = app.job('job', { queue }, handler);
  await app.migrate();
  await job.enqueueBatch(pool, payloads);
  return { app, job };
}

test('app.run awaits startup hooks in order, and shutdown hooks in reverse', async () => {
  const events = [];
  const hook = (name) => async () => events.push(await pool.query('SELECT 1').then(() => name));
  const { app } = await enqueue('order', [1], { onStartup: [hook('a'), hook('b')], onShutdown: [hook('A'), hook('B')] }, hook('job'));

  await drain(app);

  assert.deepEqual(events, ['a', 'b', 'job', 'B', 'A']);
});

test('a startup hook that is a generator surrounds the jobs, and also ends if a later hook fails', async () => {
  const events = [];
  async function* lifespan() {
    events.push('open');
    yield;
    events.push('close');
  }
  const { app } = await enqueue('lifespan', [1], { onStartup: lifespan, onShutdown: () => events.push('down') }, () => events.push('job'));

  await drain(app);
  await assert.rejects(drain(app, { onStartup: [lifespan, assert.fail] }), assert.AssertionError);

  assert.deepEqual(events, ['open', 'job', 'down', 'close', 'open', 'close']);
});

test('the commands await an exported promise or factory', async () => {
  const build = (queue) => `const build = async () => { const app = new App(); app.job('job', { queue: '${queue}' }, () => console.log('ran')); return app; };`;
  await write('promise.js', `${build('promise')} export const app = build();`);
  await write('factory.js', `${build('factory')} export default build;`);
  await write('wrong.js', 'export const app = async () => 7;');
  await write('never.js', 'export const app = new Promise(() => {});');

  for (const name of ['promise', 'factory']) {
    await cli('migrate', `${name}.js`);
    await new App().job('job', { queue: name }, () => {}).enqueue(pool);
    assert.equal(await cli('start', `${name}.js`, '--once'), 'ran\n');
  }
  await assert.rejects(cli('start', 'wrong.js'), /the export app of wrong\.js has produced 7: it must produce an App/);
  await assert.rejects(cli('migrate', 'never.js'), /the export app of never\.js is a promise that never settles/);
});

test('a blocked migrate names the session while it waits, and ends at its timeout', async (t) => {
  await write('blocked.js', 'export const app = new App({ queues: { blocked: {} } });');
  const blocker = await pool.connect();
  t.after(() => blocker.release(true));
  await blocker.query('BEGIN; LOCK vtq._queue');

  await assert.rejects(cli('migrate', 'blocked.js', '--timeout', 'soon'), /error: --timeout is 'soon': it must be/);
  const child = spawn(process.execPath, [COMMAND, 'migrate', 'blocked.js'], { cwd, env, stdio: ['ignore', 'ignore', 'pipe'] });
  const exit = once(child, 'exit');
  let errors = '';
  child.stderr.on('data', (text) => (errors += text));
  await assert.rejects(cli('migrate', 'blocked.js', '--timeout=100ms'), /error: could not migrate/);
  await until(() => errors.includes(String(blocker.processID)));
  await blocker.query('ROLLBACK');

  assert.deepEqual(await exit, [0, null]);
});

test('each handler process runs the hooks, also a replacement', async () => {
  await enqueue('replaced', [1, 2]);
  await write('replaced.js', `import { appendFile } from 'node:fs/promises';
    const note = (name) => () => appendFile('events', process.pid + ' ' + name + '\\n');
    export const app = new App({ onStartup: note('up'), onShutdown: note('down') });
    app.job('job', { queue: 'replaced' }, note('job'));`);

  await cli('start', 'replaced.js', '--once', '--max-jobs=1', '--concurrency=1');

  const events = {};
  for (const [, pid, name] of (await readFile(join(cwd, 'events'), 'utf8')).matchAll(/(\d+) (\w+)/g)) (events[pid] ??= []).push(name);
  assert.deepEqual(Object.values(events).filter((names) => names.includes('job')), Array(2).fill(['up', 'job', 'down']));
});

test('a startup hook that fails stops the worker, and uses no attempt', async () => {
  const { app, job } = await enqueue('failing', [1], { onStartup: () => Promise.reject(new Error('no cache')) });
  await write('failing.js', `export const app = new App({ onStartup: () => Promise.reject(new Error('no cache')) });
    app.job('job', { queue: 'failing' }, () => {});`);

  await assert.rejects(drain(app), /no cache/);
  await assert.rejects(cli('start', 'failing.js'), /no cache/);

  const { state, attempts } = await job.lookup(pool, '1');
  assert.deepEqual([state, attempts], ['ready', 0]);
});

test('the commands reject an app without a job', async () => {
  await write('empty.js', 'export const app = new App();');

  for (const name of ['migrate', 'start']) await assert.rejects(cli(name, 'empty.js'), /error: the App in empty\.js has no job: .* import/);
});

test('migrate accepts an app that has only queue options', async () => {
  await write('queues.js', 'export const app = new App({ queues: { foreign: { maxAttempts: 2 } } });');

  await cli('migrate', 'queues.js');

  await pool.query("SELECT vtq.send('foreign', '{}'::jsonb)");
  await assert.rejects(cli('start', 'queues.js'), /has no job/);
});
