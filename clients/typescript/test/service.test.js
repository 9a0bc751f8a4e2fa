// `vtq-postgres start` under a process manager, in a container, and with a slow reader of its output.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { command, database, scratchDirectory, until } from './support.js';

const { databaseUrl, pool } = await database();
const COMMAND = join(import.meta.dirname, '../dist/command.js');
const START = [COMMAND, 'start', 'jobs.mjs'];
const LINES = 2000;
const cwd = await scratchDirectory('service-');
after(() => rm(cwd, { recursive: true }));
const write = (name, text = '') => writeFile(join(cwd, name), text);

await write('jobs.mjs', `import { execSync } from 'node:child_process';
  import { existsSync, writeFileSync } from 'node:fs';
  import inspector from 'node:inspector';
  import { setTimeout as sleep } from 'node:timers/promises';
  import { App } from 'vtq-postgres';

  const waitFor = async (condition) => { while (!condition()) await sleep(20); };
  if (process.env.SLOW_IMPORT) await waitFor(() => writeFileSync('importing', ''));

  export const app = new App();
  app.job('parent', () => console.log(process.ppid));
  app.job('ports', () => console.log(inspector.url()?.split('/')[2], globalThis.exporter.listening));
  app.job('inspect', () => (console.log('started'), waitFor(inspector.url)));
  app.job('wait', ({ file }) => (console.log('started'), waitFor(() => existsSync(file))));
  app.job('orphan', () => console.log('orphan', Number(execSync('sleep 0.1 >/dev/null 2>&1 & echo $!'))));
  app.job('print', ({ crash }) => {
    writeFileSync('printing', '');
    for (let line = 0; line < ${LINES}; line++) console.log('line', 'x'.repeat(200));
    if (crash) process.kill(process.pid, 'SIGKILL');
  });`);
const env = { ...process.env, DATABASE_URL: databaseUrl };
await command(process.execPath, [COMMAND, 'migrate', 'jobs.mjs'], { cwd, env });

const send = (kind, payload = {}) => pool.query("SELECT vtq.send('default', $1, $2, max_attempts => 1)", [payload, { vtq_kind: kind }]);

function run(t, program, args, options = {}) {
  const child = spawn(program, args, { cwd, ...options, env: { ...env, ...options.env } });
  const output = { stdout: '', stderr: '' };
  for (const name of Object.keys(output)) child[name].on('data', (text) => (output[name] += text));
  let exit;
  child.on('close', (...status) => (exit = status));
  t.after(() => child.kill('SIGKILL'));
  const finish = async (code = 0) => {
    await until(() => exit);
    assert.deepEqual(exit, [code, null], output.stderr);
    return output.stdout.trim();
  };
  return { child, output, finish };
}

const childrenOf = (pid) =>
  readdirSync(`/proc/${pid}/task`).flatMap((thread) => readFileSync(`/proc/${pid}/task/${thread}/children`, 'utf8').match(/\d+/g) ?? []);

/** Starts the command as process 1 of a new process table. */
async function container(t, options) {
  const asRoot = process.getuid() === 0 ? [] : ['--user', '--map-root-user'];
  const worker = run(t, 'unshare', [...asRoot, '--pid', '--fork', '--mount-proc', '--kill-child', process.execPath, ...START], options);
  await until(() => childrenOf(worker.child.pid).length > 0);
  return { ...worker, init: Number(childrenOf(worker.child.pid)[0]) };
}

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

test('the command becomes the engine', async (t) => {
  await send('parent');
  const { child, finish } = run(t, process.execPath, [...START, '--once']);

  assert.equal(Number(await finish()), child.pid);
});

// pm2 starts a program with such a channel.
for (const [name, stdio] of [['without', 'pipe'], ['with', ['pipe', 'pipe', 'pipe', 'ipc']]]) {
  test(`a preloaded module neither outlives the engine nor cuts the drain short, ${name} a channel to the parent`, async (t) => {
    await write('preload.cjs', `setInterval(() => {}, 1000);
      process.on('SIGTERM', () => process.exit(7));`);
    await send('wait', { file: name });
    const { child, output, finish } = run(t, process.execPath, ['--require', './preload.cjs', ...START], { stdio });
    await until(() => output.stdout === 'started\n');
    assert.equal(child.connected, name === 'with');

    child.kill('SIGTERM');

    await until(() => output.stderr.includes('stopping'));
    await write(name);
    await finish();
    assert.match(output.stderr, /stopped: 1 done/);
  });
}

test("the command runs inside a wrapper, as in pm2's cluster mode", async (t) => {
  await write('wrapper.mjs', `import cluster from 'node:cluster';
    if (cluster.isWorker) await import(${JSON.stringify(COMMAND)});
    else if (process.argv.includes('start')) process.exit(9);
    else {
      cluster.setupPrimary({ args: ['start', 'jobs.mjs', '--once'] });
      cluster.fork().on('exit', (code) => process.exit(code));
    }`);
  await send('parent');

  assert.match(await run(t, process.execPath, ['wrapper.mjs']).finish(), /^\d+$/);
});

test('the handler process gets the ports of the inspector and of a preloaded exporter', async (t) => {
  const [inspector, exporter] = await freePorts(2);
  await write('exporter.cjs', `globalThis.exporter = require('node:http').createServer().unref().listen(${exporter}, '127.0.0.1');`);
  await send('ports');
  const options = { env: { NODE_OPTIONS: '--require ./exporter.cjs' } };

  const { finish } = run(t, process.execPath, [`--inspect=127.0.0.1:${inspector}`, ...START, '--once'], options);

  assert.equal(await finish(), `127.0.0.1:${inspector} true`);
});

test('SIGUSR1 opens the inspector of the handler process', async (t) => {
  await send('inspect');
  const { child, output, finish } = run(t, process.execPath, ['--inspect-port=0', ...START, '--once']);
  await until(() => output.stdout === 'started\n');

  child.kill('SIGUSR1');

  await finish();
  assert.match(output.stderr, /stopped: 1 done/);
});

test('a reader that falls behind gets all output, even of a process that is killed', async (t) => {
  await send('print', { crash: true });
  const { child, output, finish } = run(t, 'sh', ['-c', '"$@" 2>&1 | (read go <&3; cat)', 'sh', process.execPath, ...START, '--once'], {
    stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
  });
  await until(() => existsSync(join(cwd, 'printing')));
  // Without backpressure, the handler reaches its end in this time.
  await pool.query('SELECT pg_sleep(0.5)');

  child.stdio[3].end('\n');

  await finish();
  const count = output.stdout.match(/line x{200}$/gm).length;
  assert.ok(count % LINES === 0, `${count} lines have arrived`);
  assert.match(output.stdout, /stopped: 0 done/);
});

test('as process 1, the command stops at SIGTERM while it loads the module', async (t) => {
  const { init, finish } = await container(t, { env: { SLOW_IMPORT: '1' } });
  await until(() => existsSync(join(cwd, 'importing')));

  process.kill(init, 'SIGTERM');

  await finish();
});

test('as process 1, the command reaps orphans and drains at SIGTERM', async (t) => {
  await send('orphan');
  await send('wait', { file: 'container' });
  const { init, output, finish } = await container(t);
  await until(() => output.stdout.includes('started') && output.stdout.includes('orphan'));

  // The orphan's ID is valid only in the container's own /proc.
  await until(() => !existsSync(join(`/proc/${init}`, 'root', 'proc', /orphan (\d+)/.exec(output.stdout)[1])));
  process.kill(init, 'SIGTERM');

  await until(() => output.stderr.includes('stopping'));
  await write('container');
  await finish();
  assert.match(output.stderr, /stopped: 2 done/);
});
