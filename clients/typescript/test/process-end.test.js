// How the worker command ends a handler process, and what it records when the process ends by itself.

import assert from 'node:assert/strict';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { App } from 'vtq-postgres';

import { command, database, scratchDirectory } from './support.js';

const { databaseUrl, pool, rows } = await database();
const COMMAND = join(import.meta.dirname, '../dist/command.js');
const directory = await scratchDirectory('process-end-');
after(() => rm(directory, { recursive: true }));

const sender = new App({ databaseUrl });
const work = sender.job('work', { maxAttempts: 1 }, () => {});
await sender.migrate();

/** Runs one job with the worker command, which must succeed, and returns the standard output. */
async function runOnce(source, { flags = [], env, appOptions = '' } = {}) {
  await writeFile(join(directory, 'jobs.mjs'), `import { App } from 'vtq-postgres';\nexport const app = new App(${appOptions});\n${source}`);
  await work.enqueue(pool);
  const options = { cwd: directory, env: { ...process.env, DATABASE_URL: databaseUrl, ...env } };
  return command(process.execPath, [COMMAND, 'start', 'jobs.mjs', '--once', ...flags], options);
}

for (const [name, ending] of [['exits with an error', 'process.exit(143)'], ['hangs', 'new Promise(() => setInterval(() => {}, 1000))']]) {
  test(`the worker stops cleanly if a SIGTERM listener ${name}`, async () => {
    const source = `
      app.job('work', () => console.log('worked'));
      process.on('SIGTERM', () => {
        console.log('flushed');
        return ${ending};
      });`;

    assert.equal(await runOnce(source, { flags: ['--grace=1s'] }), 'worked\nflushed\n');
  });
}

test('the servers of a preloaded module are observed, and the application keeps its NODE_OPTIONS', async () => {
  await writeFile(join(directory, 'exporter.cjs'), `globalThis.server = require('node:http').createServer().listen(0, '127.0.0.1').unref();`);
  const source = `
    import { errorMonitor } from 'node:events';
    app.job('work', () => console.log(String(server.listenerCount(errorMonitor)), process.env.NODE_OPTIONS));`;

  assert.equal(await runOnce(source, { env: { NODE_OPTIONS: '-r ./exporter.cjs' } }), '1 -r ./exporter.cjs\n');
});

test('the dead letter of a crash has the unhandled rejection and its stack', async () => {
  await runOnce(`app.job('work', () => new Promise(function forgetToAwait() { Promise.reject(new RangeError('card declined')); }));`);

  const [{ headers }] = await rows('SELECT headers::text FROM vtq.default_dlq');
  for (const expected of [/"crashed"/, /card declined/, /forgetToAwait/]) assert.match(headers, expected);
});

test('a SIGTERM listener without a promise can use the grace period', { timeout: 120_000 }, async () => {
  const source = `
    app.job('work', () => void setInterval(() => {}, 1000));
    process.on('SIGTERM', () => {
      setTimeout(() => {
        console.log('flushed');
        process.kill(process.pid, 'SIGTERM');
      }, 1000);
    });`;

  assert.equal(await runOnce(source, { flags: ['--grace=3m'] }), 'flushed\n');
});

test('the listener of signal-exit does not delay the exit', { timeout: 120_000 }, async () => {
  const source = `
    import { onExit } from 'signal-exit';
    app.job('work', () => {
      setInterval(() => {}, 1000);
      onExit(() => console.log('exited'));
    });`;

  assert.equal(await runOnce(source, { flags: ['--grace=3m'] }), 'exited\n');
});

test('the dead letter of an abort names the heap', async () => {
  await rows("SELECT vtq.dlq_purge_all('default', '{}')");
  await runOnce(`app.job('work', () => process.kill(process.pid, 'SIGABRT'));`);

  const [{ error }] = await work.deadLetters(pool);
  assert.match(error.message, /SIGABRT.*heap is out of memory/);
});

test("the application's logger gets the time of a crash, although the line waits for the next import", async () => {
  const source = `
    const importedAt = Date.now();
    function log(fields) {
      console.log(JSON.stringify({ ...fields, importedAt }));
    }
    app.job('work', (_, ctx) => {
      if (ctx.readCt > 1) return;
      log({ event: 'crashing', at: Date.now() });
      process.kill(process.pid, 'SIGKILL');
    });`;
  // A second job keeps the worker running until it has replaced the process.
  await work.enqueue(pool);

  const stdout = await runOnce(source, { appOptions: '{ logger: { debug: log, info: log, warn: log, error: log } }' });

  const lines = stdout.trim().split('\n').map((line) => JSON.parse(line));
  const crashing = lines.find(({ event }) => event === 'crashing');
  const crashed = lines.find(({ event }) => event === 'process_crashed');
  const occurredAt = Date.parse(crashed.occurred_at);
  assert.ok(crashing.at <= occurredAt && occurredAt < crashed.importedAt, stdout);
});
