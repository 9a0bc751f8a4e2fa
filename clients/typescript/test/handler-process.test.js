// What a handler process reports, and how it ends. Each test takes the engine's end of the socket.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { scratchDirectory, until } from './support.js';

const COMMAND = join(import.meta.dirname, '../dist/command.js');
const directory = await scratchDirectory('handler-');
after(() => rm(directory, { recursive: true }));

const PRELUDE = `
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { App } from 'vtq-postgres';

export const app = new App({ onShutdown: () => console.log('hook') });
app.job('nothing', () => {});
`;
const JOB = { type: 'job', queue: 'default', msg_id: '1', attempt: 1, max_attempts: 1, read_ct: 1, shard: 0, headers: null };

const parse = (text) => text.split('\n').slice(0, -1).map((line) => JSON.parse(line));

async function handlerProcess(t, source) {
  const file = `${randomUUID()}.mjs`;
  await writeFile(join(directory, file), PRELUDE + source);
  const env = { ...process.env, VTQ_SOCKET_FD: '3' };
  const child = spawn(process.execPath, [COMMAND, 'start', file], { cwd: directory, env, stdio: ['ignore', 'pipe', 'pipe', 'pipe'] });
  t.after(() => child.kill('SIGKILL'));
  const closed = once(child, 'close');
  const output = { stdout: '', stderr: '' };
  for (const name of Object.keys(output)) child[name].on('data', (text) => (output[name] += text));
  const socket = child.stdio[3].setEncoding('utf8');
  const reads = [];
  socket.on('data', (text) => reads.push(text));
  await Promise.race([once(socket, 'data'), closed]);
  assert.equal(child.exitCode, null, output.stderr);
  return {
    child,
    closed,
    output,
    socket,
    early: parse(reads.shift()).slice(1),
    frames: () => parse(reads.join('')).filter(({ type }) => type !== 'started' && type !== 'blocking'),
    start: (kinds, keys) => socket.write(kinds.map((kind, index) => `${JSON.stringify({ ...JOB, ...keys, kind, id: index + 1 })}\t{}\n`).join('')),
  };
}

async function holdPort(t) {
  const holder = createServer().listen(0, '127.0.0.1');
  t.after(() => holder.close());
  await once(holder, 'listening');
  return { holder, port: holder.address().port };
}

test('fixed addresses follow the manifest, and are reported once', async (t) => {
  const { holder, port } = await holdPort(t);
  const peer = await handlerProcess(t, `
    await once(createServer().listen(0, '127.0.0.1'), 'listening');
    await once(createServer().listen('health'), 'listening');
    await once(createSocket('udp4').bind(${port}, '127.0.0.1'), 'listening');
    const server = createServer();
    await once(server.listen('${port}', '127.0.0.1'), 'error');
    await once(server.listen(${port}, '127.0.0.1'), 'error');
    app.job('listen', () => once(server.listen({ port: ${port}, host: '127.0.0.1' }), 'listening'));`);
  assert.deepEqual(peer.early, [
    { type: 'bound', address: `unix:${directory}/health` },
    { type: 'bound', address: `udp:${port}` },
    { type: 'in_use', address: `tcp:${port}` },
  ]);

  holder.close();
  peer.socket.write('{"type":"stopping"}\n');
  peer.start(['listen']);

  await until(() => peer.frames().some(({ type }) => type === 'result'));
  assert.deepEqual(peer.frames(), [{ type: 'bound', address: `tcp:${port}` }, { type: 'result', id: 1, outcome: 'done', overrides_timeout: true }]);
});

test('an unhandled EADDRINUSE ends the process, and its report names the address', async (t) => {
  const { port } = await holdPort(t);
  const peer = await handlerProcess(t, `app.job('listen', () => new Promise(() => createServer().listen(${port}, '127.0.0.1')));`);

  peer.start(['listen']);

  assert.deepEqual(await peer.closed, [1, null]);
  assert.deepEqual(peer.frames().map(({ type, address }) => `${type} ${address}`), [`in_use tcp:${port}`, `fatal tcp:${port}`]);
});

const STRAY = `app.job('stray', () => new Promise(function forget() { Promise.reject(new RangeError('lost')); }));`;

for (const [name, listener, code] of [
  ['exits', `process.on('unhandledRejection', () => process.exit(4));`, 4],
  ['exits later', `process.on('uncaughtException', () => sleep(20).then(() => process.exit(5)));`, 5],
  ['throws', `process.on('uncaughtException', (error) => { throw error; });`, 7],
]) {
  test(`an uncaught error is fatal if its listener ${name}`, async (t) => {
    const peer = await handlerProcess(t, STRAY + listener);

    peer.start(['stray']);

    assert.deepEqual(await peer.closed, [code, null]);
    const detail = peer.frames()[0]?.error.detail;
    assert.deepEqual(peer.frames(), [{ type: 'fatal', error: { class: 'RangeError', message: 'lost', detail } }]);
    assert.match(detail, /at forget/);
  });
}

test('an uncaught error is not fatal if its listener keeps the process alive', async (t) => {
  const peer = await handlerProcess(t, `${STRAY} process.on('uncaughtException', () => console.log('survived'));`);
  peer.start(['stray']);
  await until(() => peer.output.stdout === 'survived\n');

  peer.socket.end();

  assert.deepEqual(await peer.closed, [0, null]);
  assert.deepEqual(peer.frames(), []);
});

for (const [name, keys] of [['together', {}], ['as spares', { pool: 1, slots: 3 }]]) {
  test(`a kill loses no result of a CPU-bound job, if the jobs start ${name}`, async (t) => {
    const peer = await handlerProcess(t, `
      app.job('compute', async () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20));
      app.job('kill', () => process.kill(process.pid, 'SIGKILL'));`);

    peer.start(['nothing', 'nothing', 'nothing', 'compute', 'compute', 'kill'], keys);

    await peer.closed;
    assert.deepEqual(peer.frames().map(({ id }) => id).sort(), [1, 2, 3, 4, 5]);
  });
}

test('SIGTERM listeners run once after the hooks, even if others throw or raise the signal again', async (t) => {
  const peer = await handlerProcess(t, `
    import { onExit } from 'signal-exit';
    setInterval(() => {}, 1000);
    onExit(() => console.log('exit'));
    process.on('SIGTERM', () => { throw new Error('broken'); });
    process.once('SIGTERM', (signal) => process.kill(process.pid, signal));
    // This outlasts the time that open handles get.
    process.on('SIGTERM', () => sleep(900).then(() => console.log('flushed')));`);

  peer.socket.end();

  assert.deepEqual(await peer.closed, [0, null]);
  assert.equal(peer.output.stdout, 'hook\nflushed\nexit\n');
  assert.equal(peer.output.stderr.match(/a SIGTERM listener failed: Error: broken/g).length, 1);
});

test('a SIGTERM listener that has received the signal is not called again', async (t) => {
  const peer = await handlerProcess(t, `process.on('SIGTERM', () => console.log('listener'));`);
  peer.child.kill('SIGTERM');
  await until(() => peer.frames().some(({ type }) => type === 'stop'));

  peer.socket.end();

  assert.deepEqual(await peer.closed, [0, null]);
  assert.equal(peer.output.stdout, 'listener\nhook\n');
});
