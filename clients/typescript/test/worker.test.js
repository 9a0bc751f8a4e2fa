// The conformance suite covers leases, signals and crashes. These tests cover what is specific to this package.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { mock, test } from 'node:test';

import { trace } from '@opentelemetry/api';
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import { App, Defer, LeaseLost, PermanentError } from 'vtq-postgres';
import { drain, run } from 'vtq-postgres/testing';
import { z } from 'zod';

import { database, until } from './support.js';

const { databaseUrl, pool, rows } = await database();
await new App({ databaseUrl }).migrate();

async function setUp(queue, handler, options = {}) {
  const app = new App({ databaseUrl });
  const job = app.job('job', { queue, maxAttempts: 1, ...options }, handler);
  await pool.query('SELECT vtq.create_queue($1)', [queue]);
  return { app, job };
}

const deadLetters = (queue) => rows(`SELECT reason, error_class, error_message FROM vtq.dlq_list('${queue}') ORDER BY msg_id`);

test("an error's class, code, stack and causes are recorded", async () => {
  class Declined extends Error {
    code = 'do_not_honor';
    token = 'secret';
  }
  const errors = [new Declined('no', { cause: new RangeError('inner') }), new PermanentError('gone'), 'text', undefined];
  const { app, job } = await setUp('errors', function chargeCard(index) {
    Error.captureStackTrace(errors[0]);
    throw errors[index];
  });
  await job.enqueue(pool, 0);
  await drain(app);
  const [{ error_code, error_detail }] = await rows('SELECT * FROM vtq.errors_attempts');
  await job.enqueueBatch(pool, [1, 2, 3]);

  assert.deepEqual(await drain(app), { done: 0, retried: 0, dead: 3, released: 0 });
  assert.equal(error_code, 'do_not_honor');
  assert.match(error_detail, /chargeCard.*\nCaused by: RangeError: inner/s);
  assert.doesNotMatch(error_detail, /secret/);
  assert.deepEqual(
    (await deadLetters('errors')).map((row) => `${row.error_class}: ${row.error_message}`),
    ['Declined: no', 'PermanentError: gone', 'Error: text', 'Error: undefined'],
  );
});

test('the message of a failed fetch includes its cause', async (t) => {
  const server = createServer((socket) => socket.once('data', () => socket.end()));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const refusals = new AggregateError([new Error('connect ECONNREFUSED ::1:80')]);
  const { app, job } = await setUp('fetches', async (isRefused) => {
    if (isRefused) throw new TypeError('fetch failed', { cause: refusals });
    await fetch(`http://127.0.0.1:${server.address().port}/`);
  });
  await job.enqueueBatch(pool, [false, true]);

  await drain(app);

  assert.deepEqual(
    (await deadLetters('fetches')).map((row) => `${row.error_class}: ${row.error_message}`),
    ['TypeError: fetch failed: other side closed', 'TypeError: fetch failed: connect ECONNREFUSED ::1:80'],
  );
});

test('a failed attempt is printed, unless onError replaces that', async (t) => {
  const printed = t.mock.method(console, 'error', () => {}).mock;
  const { app, job } = await setUp('printed', function chargeCard(isDeferred) {
    throw isDeferred ? new Defer('1h') : Object.assign(new Error('declined'), { token: 'secret' });
  });
  const outputWith = async (options) => {
    printed.resetCalls();
    await job.enqueueBatch(pool, [false, true]);
    assert.equal((await drain(app, options)).dead, 1);
    return printed.calls.map((call) => call.arguments.join(' '));
  };

  const [text, ...others] = await outputWith({});
  assert.match(text, /^vtq: job job \(printed\/1\) failed on attempt 1 of 1, and was dead-lettered\nError: declined\n +at chargeCard/);
  assert.doesNotMatch(text, /secret/);
  assert.deepEqual(others, []);

  const seen = [];
  assert.deepEqual(await outputWith({ onError: (error, ctx) => seen.push([error.token, ctx.msgId]) }), []);
  assert.deepEqual(seen, [['secret', '3']]);

  const [broken] = await outputWith({ onError: () => Promise.reject(new Error('no logger')) });
  assert.match(broken, /\(\w+\/\d+\): onError failed: Error: no logger/);
  await assert.rejects(drain(app, { onError: false }), /onError is false: it must be a function/);
});

test('a worker warns if no database is configured', async (t) => {
  const warned = t.mock.method(console, 'warn', () => {}).mock;
  const { env } = process;
  t.after(() => (process.env = env));
  const warnings = async (variables, options, flags) => {
    // Without the program, the worker connects to nothing.
    process.env = { VTQ_BINARY: '/nonexistent/vtq', ...variables };
    warned.resetCalls();
    const app = new App(options);
    app.job('job', () => {});
    await assert.rejects(app.run({ flags }), /could not start/);
    return warned.calls.map((call) => call.arguments[0]).join('\n');
  };

  assert.match(await warnings({}), /^.*libpq's defaults: set DATABASE_URL.*$/);
  assert.equal(await warnings({ DATABASE_URL: 'dbname=shop' }), '');
  assert.equal(await warnings({ PGDATABASE: 'shop' }), '');
  assert.equal(await warnings({}, { databaseUrl: 'dbname=shop' }), '');
  assert.equal(await warnings({}, {}, ['--database-url=dbname=shop']), '');
});

test('a payload that is invalid or inexact is dead-lettered without running', async () => {
  const seen = [];
  const { app } = await setUp('inexact', (payload) => seen.push(payload));
  app.job('typed', { queue: 'inexact', schema: z.object({ total: z.string() }) }, (payload) => seen.push(payload));
  const decimal = '0.1234567890123456789012';
  for (const [kind, total] of [['job', decimal], ['typed', decimal], ['typed', 'true']]) {
    await pool.query("SELECT vtq.send('inexact', $1, $2)", [`{"total": ${total}}`, { vtq_kind: kind }]);
  }

  await drain(app);

  assert.deepEqual(seen, [{ total: decimal }]);
  const dead = await deadLetters('inexact');
  assert.deepEqual(dead.map(({ reason }) => reason), ['undecodable', 'undecodable']);
  assert.ok(dead[0].error_message.includes(`contains ${decimal}`));
  assert.match(dead[1].error_message, /does not match its schema: total: /);
});

test("a handler's own invalid send is an ordinary failure", async () => {
  const options = { maxAttempts: 2, backoff: { kind: 'fixed', base: '1h' } };
  const { app, job } = await setUp('nested', () => job.enqueue(pool, NaN), options);
  await job.enqueue(pool);

  assert.deepEqual(await drain(app), { done: 0, retried: 1, dead: 0, released: 0 });
});

test('large payloads arrive intact', async () => {
  const payloads = ['é😀\n'.repeat(200_000), 'small', '😀'.repeat(100_001)];
  const seen = new Set();
  const { app, job } = await setUp('large', (payload) => seen.add(payload));
  await job.enqueueBatch(pool, payloads);

  await drain(app);

  assert.ok(payloads.every((payload) => seen.has(payload)));
});

test("middleware runs in order, in the sender's trace", async () => {
  new NodeTracerProvider().register();
  const events = [];
  const { app, job } = await setUp('traced', (_, ctx) => events.push(`${ctx.kind} ${ctx.attempt}/${ctx.maxAttempts}`));
  for (const name of ['outer', 'inner']) {
    app.middleware(async (_, next, payload) => {
      events.push(`${name} ${payload} ${trace.getActiveSpan()?.spanContext().traceId}`);
      await next();
      events.push(`after ${name}`);
    });
  }
  const traceId = await trace.getTracer('test').startActiveSpan('request', async (span) => {
    await job.enqueue(pool, 7);
    return span.spanContext().traceId;
  });

  await drain(app);
  await run(job, 8, { maxAttempts: 9 });

  assert.deepEqual(events.slice(0, 5), [`outer 7 ${traceId}`, `inner 7 ${traceId}`, 'job 1/1', 'after inner', 'after outer']);
  assert.deepEqual(events.slice(5, 8), ['outer 8 undefined', 'inner 8 undefined', 'job 1/9']);
});

test('complete throws after the job was cancelled', async () => {
  let thrown;
  const { app, job } = await setUp('stale', async (_, ctx) => {
    await pool.query("SELECT vtq.cancel('stale', $1)", [ctx.msgId]);
    await ctx.complete(pool).catch((error) => (thrown = error));
  });
  await job.enqueue(pool);

  await drain(app);

  assert.ok(thrown instanceof LeaseLost);
});

test('the drain timeout aborts a handler, and run rejects', async () => {
  const stop = new AbortController();
  let reason;
  const { app, job } = await setUp('interrupted', async (_, { signal }) => {
    stop.abort();
    await once(signal, 'abort');
    throw (reason = signal.reason);
  });
  await job.enqueue(pool);

  const onError = mock.fn();
  const worker = app.run({ signal: stop.signal, drainTimeout: '100ms', onError, flags: ['--quiet'] });

  await assert.rejects(worker, /^EngineError: the worker interrupted 1 of its handlers/);
  assert.equal(reason.name, 'AbortError');
  assert.equal(onError.mock.callCount(), 0);
  assert.deepEqual(await deadLetters('interrupted'), []);
});

test('a second signal exits while a handler is running', async (t) => {
  const { job } = await setUp('stuck', () => {});
  await job.enqueue(pool);
  const program = `import { App } from 'vtq-postgres';
    const app = new App();
    app.job('job', { queue: 'stuck' }, () => new Promise(() => console.log('started')));
    await app.run({ drainTimeout: '1h', flags: ['--quiet'] });`;
  const env = { ...process.env, DATABASE_URL: databaseUrl };
  const worker = spawn(process.execPath, ['--input-type=module', '-e', program], { env, stdio: ['ignore', 'pipe', 'ignore'] });
  t.after(() => worker.kill('SIGKILL'));
  let hasStarted = false;
  worker.stdout.on('data', () => (hasStarted = true));
  await until(() => hasStarted);

  // Signals in quick succession are one request.
  const signals = setInterval(() => worker.kill('SIGTERM'), 300);
  t.after(() => clearInterval(signals));

  assert.deepEqual(await once(worker, 'exit'), [130, null]);
});

test('a worker processes only the selected queues, and removes its signal handlers', async () => {
  const { app, job } = await setUp('selected', () => {});
  const other = app.job('job', { queue: 'unselected' }, () => {});
  await app.migrate();
  await other.enqueue(pool);
  const listeners = process.listenerCount('SIGTERM');

  for (const queues of [['selected'], { selected: 2 }, 'selected']) {
    await job.enqueue(pool);
    assert.equal((await app.run({ queues, once: true, flags: ['--quiet'] })).done, 1);
  }
  assert.equal(process.listenerCount('SIGTERM'), listeners);
});

test('a worker that cannot start reports why', async (t) => {
  const { app } = await setUp('unstarted', () => {});
  await assert.rejects(new App().run(), /the app has no job/);
  await assert.rejects(app.run({ queues: ['other'] }), /no job in the queue 'other'/);
  await assert.rejects(app.run({ concurrency: 0 }), /concurrency of queue 'unstarted' is 0/);
  await assert.rejects(app.run({ flags: ['--no-such-flag'] }), /^EngineError: .*exited with code 2/);

  const invalid = new App({ databaseUrl, queues: { unstarted: { maxAtempts: 1 } } });
  invalid.job('job', { queue: 'unstarted' }, () => {});
  await assert.rejects(drain(invalid), /^EngineError: .*max_atempts/s);

  const binary = process.env.VTQ_BINARY;
  t.after(() => (process.env.VTQ_BINARY = binary));
  process.env.VTQ_BINARY = '/nonexistent/vtq';
  await assert.rejects(app.run(), /^EngineError: could not start \/nonexistent\/vtq/);
  await assert.rejects(app.migrate(), /^EngineError: could not start \/nonexistent\/vtq/);
});
