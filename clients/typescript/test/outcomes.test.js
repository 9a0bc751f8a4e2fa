// A job is done only if its work was done. The conformance suite has the table of outcomes for all languages.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { App, Defer } from 'vtq-postgres';
import { drain, fakeSteps, run, runJobs } from 'vtq-postgres/testing';

import { database, until } from './support.js';

const { databaseUrl, pool, rows } = await database();
await new App({ databaseUrl }).migrate();
await rows('CREATE TABLE shipment (step text)');

const TIMEOUT = { timeout: '100ms', maxAttempts: 1 };
const fail = () => Promise.reject(new RangeError('the server is down'));

/** No public member could wait for the cancellation without seeing it. */
const untilCancelled = (ctx) => until(() => ctx.isCancelled);

async function setUp(queue, options, handler, payloads = [0]) {
  const app = new App({ databaseUrl, onError: () => {} });
  const job = app.job('job', { queue, ...options }, handler);
  await rows(`SELECT vtq.create_queue('${queue}')`);
  await job.enqueueBatch(pool, payloads);
  return app;
}

/** Enqueues one job, and runs a worker that the handler can stop. Then a second worker finishes the job. */
async function deploy(queue, handler, { drainTimeout = '1m', middleware } = {}) {
  const stop = new AbortController();
  const events = [];
  const isStopping = Promise.withResolvers();
  const logger = { debug() {}, warn() {}, error() {}, info: ({ event }) => event === 'stopping' && isStopping.resolve() };
  const stopWorker = () => (stop.abort(), isStopping.promise);
  const app = await setUp(queue, { maxAttempts: 1 }, (_, ctx) => handler(ctx, { events, stopWorker, isFirst: ctx.readCt === 1 }));
  if (middleware) app.middleware((ctx, next) => middleware(ctx, next, events));

  await app.run({ signal: stop.signal, drainTimeout, grace: '1m', logger }).catch((error) => assert.match(error.message, /interrupted 1/));
  assert.deepEqual(await rows(`SELECT state, attempts FROM vtq.find('${queue}')`), [{ state: 'ready', attempts: 0 }]);
  events.push('released');
  assert.equal((await drain(app)).done, 1);
  return events;
}

async function inTransaction(work) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await work(client);
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

for (const [name, work] of [['worker', (app) => drain(app, { grace: '1m' })], ['inline', (app) => runJobs(pool, app)]]) {
  test(`a late success or deferral counts unless the handler has seen its timeout: ${name}`, async () => {
    const handlers = {
      late: untilCancelled,
      late_deferral: (ctx) => untilCancelled(ctx).then(() => Promise.reject(new Defer('1h'))),
      read_early: (ctx) => once(AbortSignal.any([ctx.signal]), 'abort'),
      caught_from_step: (ctx) => untilCancelled(ctx).then(() => ctx.step('ship', () => {}).catch(() => {})),
      seen_deferral: (ctx) => once(ctx.signal, 'abort').then(() => Promise.reject(new Defer('1h'))),
    };
    const app = await setUp(`late_${name}`, TIMEOUT, (how, ctx) => handlers[how](ctx), Object.keys(handlers));

    await work(app);

    const payloads = async (suffix) => (await rows(`SELECT message FROM vtq.late_${name}${suffix} ORDER BY message`)).map(({ message }) => message);
    assert.deepEqual(await payloads('_archive'), ['late']);
    assert.deepEqual(await payloads(''), ['late_deferral']);
    assert.deepEqual(await payloads('_dlq'), ['caught_from_step', 'read_early', 'seen_deferral']);
  });
}

test("vtq's own wait for concurrent steps does not count as seeing a timeout", async () => {
  const app = await setUp('own_check', TIMEOUT, async (_, ctx) => {
    // This gives the attempt steps. A call could begin after the timeout, and throw.
    assert.ok(ctx.step);
    await untilCancelled(ctx);
    throw new Defer('1h');
  });

  await drain(app, { grace: '1m' });

  assert.deepEqual(await rows("SELECT attempts FROM vtq.find('own_check')"), [{ attempts: 0 }]);
});

test('run throws a cancellation that the handler has seen, unless it completes the job', async () => {
  const job = new App().job('export', async ({ looks, completes }, ctx) => {
    if (looks) assert.ok(ctx.signal.aborted);
    if (completes) await ctx.complete(pool);
    return 'exported';
  });
  const signal = AbortSignal.abort(new RangeError('too late'));

  assert.equal(await run(job, {}, { signal }), 'exported');
  assert.equal(await run(job, { looks: true, completes: true }, { signal }), 'exported');
  await assert.rejects(run(job, { looks: true }, { signal }), RangeError);
});

test('a step that has stopped early runs again in the next delivery', async () => {
  for (const options of [{}, { attempts: 2 }]) {
    const [timeout, steps] = [new AbortController(), fakeSteps()];
    const copy = (ctx) => (timeout.abort(new RangeError('too late')), ctx.signal.aborted ? 'half' : 'all');
    const job = new App().job('move', (_, ctx) => ctx.step('copy', () => copy(ctx), options));

    await assert.rejects(run(job, 0, { ...steps.delivery(), signal: timeout.signal }), RangeError);
    assert.equal(await run(job, 0, steps.delivery()), 'all');
  }
});

test('a step that finishes late is saved, unless it can have used the signal', async () => {
  for (const [isReadInStep, expected] of [[true, 1], [false, 2]]) {
    const [timeout, steps] = [new AbortController(), fakeSteps()];
    let charges = 0;
    const job = new App().job('order', async (_, ctx) => {
      const lookUp = () => ctx.signal.throwIfAborted();
      await (isReadInStep ? ctx.step('look up', lookUp) : lookUp());
      await ctx.step('charge', () => (timeout.abort(new RangeError('too late')), ++charges));
    });

    await assert.rejects(run(job, 0, { ...steps.delivery(), signal: timeout.signal }), RangeError);
    await run(job, 0, steps.delivery());

    assert.equal(charges, expected);
  }
});

test('the steps that a stop prevents run no catch block, and middleware sees a suspension', async () => {
  const handler = async (ctx, { events, stopWorker }) => {
    await ctx.step('charge', stopWorker);
    const refund = () => events.push('refunded');
    await Promise.all([ctx.step('ship', () => events.push('shipped')).catch(refund), ctx.step('mail', () => {}, { attempts: 2 }).catch(refund)]);
  };
  const middleware = async (ctx, next, events) => {
    await next();
    events.push(ctx.isSuspended ? 'suspended' : 'finished');
  };

  assert.deepEqual(await deploy('prevented', handler, { middleware }), ['suspended', 'released', 'shipped', 'finished']);
});

test('a stop also releases a job whose middleware has a step', async () => {
  const middleware = async (ctx, next, events) => {
    await next();
    await ctx.step('audit', () => events.push('audited')).catch(() => events.push('caught'));
  };

  assert.deepEqual(await deploy('in_middleware', (ctx, { stopWorker }) => ctx.step('charge', stopWorker), { middleware }), ['released', 'audited']);
});

for (const [name, end] of [['throws', (ctx) => ctx.signal.throwIfAborted()], ['returns', () => 'half']]) {
  test(`a step that ${name} at the drain timeout runs no catch block, and is not saved`, async () => {
    const handler = async (ctx, { events, stopWorker, isFirst }) => {
      const ship = () => (isFirst ? Promise.all([once(ctx.signal, 'abort'), stopWorker()]).then(() => end(ctx)) : events.push('shipped'));
      await ctx.step('ship', ship).catch(() => events.push('refunded'));
    };

    assert.deepEqual(await deploy(`aborted_${name}`, handler, { drainTimeout: '10ms' }), ['released', 'shipped']);
  });
}

test('after the drain timeout, a wait runs no catch block, and a step that has not looked is still saved', async () => {
  const handler = async (ctx, { events, stopWorker, isFirst }) => {
    const copy = async () => {
      await stopWorker();
      await untilCancelled(ctx);
      await until(() => events.includes('sleeping'));
      events.push('copied');
    };
    const sleep = async () => {
      await untilCancelled(ctx);
      events.push('sleeping');
      await ctx.sleep('pause', 0).catch(() => events.push('caught'));
    };
    await Promise.all([ctx.step('copy', copy), isFirst && sleep()]);
  };

  assert.deepEqual(await deploy('unseen', handler, { drainTimeout: '10ms' }), ['sleeping', 'copied', 'released']);
});

for (const [name, isInStep] of [['its own transaction', true], ['the transaction of an earlier step', false]]) {
  test(`a step that the drain timeout aborts rolls back ${name}`, async () => {
    const queue = `transaction_${isInStep}`;
    const handler = (ctx, { stopWorker, isFirst }) =>
      inTransaction(async (connection) => {
        const insert = () => connection.query('INSERT INTO shipment VALUES ($1)', [`${queue} ${ctx.readCt}`]);
        const hang = () => isFirst && Promise.all([once(ctx.signal, 'abort'), stopWorker()]).then(() => null);
        await ctx.step('write', () => insert().then(() => isInStep && hang()), { connection });
        if (isFirst) await ctx.step('mail', hang);
      });

    await deploy(queue, handler, { drainTimeout: '10ms' });

    assert.deepEqual(await rows(`SELECT step FROM shipment WHERE step LIKE '${queue}%'`), [{ step: `${queue} 2` }]);
    assert.equal(pool.idleCount, pool.totalCount);
  });
}

test('app.run stops waiting for a shutdown hook after the grace period', async () => {
  const errors = [];
  const logger = { debug() {}, info() {}, warn() {}, error: ({ event, err }) => errors.push(`${event}: ${err.message}`) };
  const app = await setUp('slow_hook', {}, () => {});

  assert.equal((await drain(app, { grace: '50ms', logger, onShutdown: () => new Promise(() => {}) })).done, 1);
  assert.deepEqual(errors, ['hook_failed: it has not finished within the grace period']);
});

function jobWith(middleware, handler) {
  const app = new App({ logger: { debug() {}, info() {}, warn() {}, error() {} } });
  app.middleware(middleware);
  return app.job('mail', handler);
}

test('an attempt takes the outcome of a next() that its middleware has not awaited', async () => {
  const forgetful = [
    (_, next) => void next(),
    (_, next) => void next().catch(() => {}),
    async (_, next) => {
      next();
      for (let turn = 0; turn < 3; turn++) await nextTurn();
    },
  ];
  for (const middleware of forgetful) {
    await assert.rejects(run(jobWith(middleware, () => nextTurn().then(fail))), RangeError);
    assert.equal(await run(jobWith(middleware, () => nextTurn('sent'))), 'sent');
  }
});

test('middleware that awaits next() can handle its error, and call it again', async () => {
  let count = 0;

  assert.equal(await run(jobWith((_, next) => next().catch(() => 'ignored'), fail)), 'ignored');
  assert.equal(await run(jobWith((_, next) => next().catch(next), () => (count++ ? 'sent' : fail()))), 'sent');
});

test('the error of middleware ends the attempt only after its handler', async () => {
  let hasEnded = false;
  const job = jobWith((_, next) => Promise.race([next(), fail()]), () => nextTurn().then(() => (hasEnded = true)));

  await assert.rejects(run(job), RangeError);
  assert.ok(hasEnded);
});

test('a generator that nothing runs fails its job', async () => {
  async function* send() {
    yield 'sent';
  }
  const pass = (_, next) => next();
  const consume = async (_, next) => void (await Array.fromAsync(await next()));

  await assert.rejects(run(new App().job('wrapped', () => send())), /is a generator/);
  await assert.rejects(run(jobWith(pass, send)), /is a generator/);
  await run(jobWith(consume, send));
  assert.throws(() => new App().middleware(send), /middleware cannot be a generator/);
});
