// Steps in a worker. `inline.test.js` has those of the test helpers, and `drivers.test.js` those in a transaction.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { App, ChildFailed, declareJob, Defer, LeaseLost, PermanentError, StepFailed, StepTimeout, Suspended } from 'vtq-postgres';
import { drain, fakeSteps, run, withRollback } from 'vtq-postgres/testing';
import { z } from 'zod';

import { Dispatcher } from '../dist/dispatcher.js';
import { APPLICATION } from '../dist/worker.js';
import { command, database, scratchDirectory, until } from './support.js';

const { databaseUrl, pool, rows } = await database();
await new App({ databaseUrl, queues: { default: {} } }).migrate();

/** Enqueues a job with this handler. `finish` runs a worker until the queue is empty. */
async function setUp(queue, handler, { define, hooks, payloads = [0] } = {}) {
  const errors = [];
  const app = new App({ databaseUrl, onError: (error) => errors.push(error), ...hooks });
  const children = define?.(app);
  const options = { queue, keepResult: true, maxAttempts: 2, backoff: { base: '1ms' } };
  const job = app.job('job', options, (payload, ctx) => handler(ctx, payload, children));
  await rows(`SELECT vtq.create_queue('${queue}')`);
  const [{ msgId }] = await job.enqueueBatch(pool, payloads);
  const finish = (concurrency = 1) => whileWorking(app, concurrency, () => until(() => isEmpty(queue)));
  return { app, job, msgId, errors, finish, result: () => job.result(pool, msgId, { timeout: 0 }) };
}

const isEmpty = async (queue) => (await rows(`SELECT FROM vtq.${queue} LIMIT 1`)).length === 0;
const stepsOf = async (queue, msgId) => (await rows(`SELECT * FROM vtq.steps('${queue}', ${msgId}) ORDER BY name`)).map((step) => `${step.name} ${step.state}`);

async function whileWorking(app, concurrency, work) {
  const stop = new AbortController();
  const worker = app.run({ concurrency, flags: ['--quiet'], signal: stop.signal });
  await Promise.race([work(), worker]).finally(() => stop.abort());
  return worker;
}

test('a retry skips saved steps by name, and values have the same types on every run', async () => {
  const [runs, seen] = [[], []];
  const schema = z.object({ at: z.coerce.date(), id: z.coerce.bigint() });
  const { finish } = await setUp('resumes', async ({ step, attempt }) => {
    if (attempt === 2) await step('new', () => runs.push('new'));
    seen.push([
      await step('__proto__', () => (runs.push('plain'), { at: new Date(0) })),
      await step('typed', () => (runs.push('typed'), { at: new Date(0), id: 9007199254740993n }), { schema }),
      await step('written', () => runs.push('written'), { connection: pool }),
      await step('nothing', () => {}),
      await step('void', () => {}, { schema: z.void() }),
    ]);
    if (attempt === 1) throw new Error('not yet');
  });

  await finish();

  assert.deepEqual(runs, ['plain', 'typed', 'written', 'new']);
  assert.deepEqual(seen, Array(2).fill([{ at: '1970-01-01T00:00:00.000Z' }, { at: new Date(0), id: 9007199254740993n }, 3, null, undefined]));
});

test('a signal can arrive before, during or after the delivery that waits for it', async () => {
  const { app, job, msgId, result } = await setUp('signals', async (ctx) => {
    const early = await ctx.wait('early');
    await ctx.step('send', () => job.signal(pool, ctx.msgId, 'during'));
    return [early, await ctx.wait('during'), (await ctx.wait('late', { timeout: '1h', schema: z.coerce.date() })).getTime(), ctx.attempt];
  });

  assert.equal(await withRollback(pool, (tx) => job.signal(tx, msgId, 'early', 'rolled back')), 'stored');
  assert.equal(await job.signal(pool, msgId, 'early', { by: 'ann' }), 'stored');
  assert.equal(await job.signal(pool, msgId, 'early', { by: 'bob' }), 'duplicate');
  await assert.rejects(job.signal(pool, msgId, 'late', new Map()), /^PayloadError: the value of signal "late"/);
  await drain(app);
  assert.deepEqual(await stepsOf('signals', msgId), ['during done', 'early done', 'late open', 'send done']);
  await job.signal(pool, msgId, 'late', new Date(5));
  await drain(app);

  assert.deepEqual(await result(), [{ by: 'ann' }, null, 5, 1]);
  assert.equal(await job.signal(pool, msgId, 'other'), 'unknown');
});

test('children share one slot with their parent, and their results pass through their schemas', async () => {
  const runs = [];
  const define = (app) => ({
    double: app.job('double', { queue: 'parents' }, (number) => (runs.push(number), number ? 2 * number : undefined)),
    dated: app.handle(declareJob('dated', { queue: 'parents', schema: z.number(), resultSchema: z.coerce.date() }), (time) => new Date(time)),
  });
  const handler = async (ctx, _, { double, dated }) => {
    await ctx.start('later', [double.prepare(3)]);
    const [numbers, [date, number]] = await Promise.all([
      ctx.call('numbers', [double.prepare(1), double.prepare(0)]),
      ctx.call('mixed', [dated.prepare(7), double.prepare(2)]),
    ]);
    return [numbers, date.getTime(), number, await ctx.wait('later'), await ctx.call('none', [])];
  };
  const { finish, result } = await setUp('parents', handler, { define });

  await finish();

  assert.deepEqual(await result(), [[2, null], 7, 4, [6], []]);
  assert.deepEqual(runs.sort(), [0, 1, 2, 3]);
});

test('invalid steps dead-letter the job on its first attempt', async () => {
  const one = () => 1;
  const cases = [
    [/"a" is used twice/, (ctx) => Promise.all([ctx.step('a', one), ctx.step('a', one)])],
    [/"b" is inside step "a"/, (ctx) => ctx.step('a', () => sleep(1).then(() => ctx.sleep('b', 1)))],
    [/"a" has the kind checkpoint/, (ctx) => ctx.step('a', one).then(() => ctx.wait('a'))],
    [/1 to 200 characters/, (ctx) => ctx.step('a'.repeat(201), one)],
    [/1 to 200 characters/, (ctx) => ctx.waitAny('a', ['\ud800'])],
    [/needs the names of other steps/, (ctx) => ctx.waitAny('a', [])],
    [/step "a" is an instance of Map/, (ctx) => ctx.step('a', () => new Map())],
    [/step "a" does not match its schema/, (ctx) => ctx.step('a', one, { schema: z.string() })],
    [/the limit is 8388608/, (ctx) => ctx.step('a', () => 'x'.repeat(2 ** 23))],
    [/cannot have a unique_key/, (ctx) => ctx.call('a', [job.prepare(0, { uniqueKey: 'key' })])],
    [/the payload of job "job" is NaN/, (ctx) => ctx.start('a', [job.prepare(NaN)])],
    [/contains 9007199254740993/, (ctx) => rows(`SELECT vtq.signal('invalid', ${ctx.msgId}, 'a', '9007199254740993')`).then(() => ctx.wait('a'))],
  ];
  const { job, errors, finish } = await setUp('invalid', (ctx, place) => cases[place][1](ctx), { payloads: cases.keys() });

  await finish();

  const dead = await job.deadLetters(pool);
  assert.deepEqual([dead.length, errors.length], [cases.length, cases.length]);
  for (const { payload, attempts, error } of dead) {
    assert.match(error.message, cases[payload][0]);
    assert.deepEqual([attempts, error.class], [1, 'InvalidStep']);
  }
});

test('a suspension takes effect even if it is caught, and is no failure', async () => {
  const [events, failures] = [[], []];
  const note = (error) => events.push(error instanceof Suspended);
  const endings = [
    () => 'done',
    () => Promise.reject(new Error('wrapped')),
    (ctx) => ctx.step('after', () => failures.push('step')),
    (ctx) => ctx.complete(pool),
  ];
  const logger = { debug() {}, info() {}, warn: (_, text) => failures.push(text), error: (_, text) => failures.push(text) };
  const define = (app) => app.middleware((ctx, next) => next().then(() => events.push(ctx.isSuspended), (error) => (events.push(error.message), Promise.reject(error))));
  const handler = (ctx, place) => ctx.sleep('nap', '1h').catch(note).then(() => endings[place](ctx));
  const { app, errors } = await setUp('caught', handler, { define, hooks: { logger }, payloads: endings.keys() });

  const summary = await drain(app, { concurrency: 1 });

  assert.deepEqual(summary, { done: 0, retried: 0, dead: 0, released: 4 });
  assert.deepEqual(events, [true, true, true, 'wrapped', true, true, true, true]);
  assert.deepEqual([errors, failures], [[], []]);
  for (const msgId of [1, 2, 3, 4]) assert.deepEqual(await stepsOf('caught', msgId), ['nap open']);
});

test('a suspension lets concurrent steps finish, and leaves no unhandled rejection', async () => {
  const handlers = [
    (ctx) => Promise.all([ctx.wait('a'), ctx.wait('b'), ctx.step('slow', () => sleep(100))]),
    (ctx) => Promise.race([ctx.wait('a'), ctx.wait('b'), ctx.step('slow', () => sleep(100)).then(() => ctx.wait('c'))]),
    async (ctx) => {
      for (const step of [ctx.wait('a'), ctx.wait('b'), ctx.step('slow', () => sleep(100))]) await step;
    },
  ];
  const { app, errors } = await setUp('concurrent', (ctx, place) => handlers[place](ctx), { payloads: handlers.keys() });

  await drain(app);

  for (const msgId of [1, 2, 3]) assert.deepEqual(await stepsOf('concurrent', msgId), ['a open', 'slow done']);
  assert.deepEqual(errors, []);
});

test('a concurrent wait does not hide the error of a step', async () => {
  const { errors, finish } = await setUp('hidden', (ctx) => Promise.all([ctx.wait('a'), ctx.step('b', () => sleep(20).then(() => assert.fail('declined')))]));

  await finish();

  assert.deepEqual(errors.map(({ message }) => message), ['declined', 'declined']);
});

test('a cancelled job saves no step, and begins no other', async () => {
  const caught = [];
  const { app, job } = await setUp('cancelled', async (ctx, isInTransaction) => {
    const cancel = () => job.cancel(pool, ctx.msgId);
    await ctx.step('a', cancel, { connection: isInTransaction ? pool : undefined }).catch((error) => caught.push(error instanceof LeaseLost));
  }, { payloads: [false, true] });
  const late = app.job('late', { queue: 'cancelled', timeout: 1, maxAttempts: 1 }, async (_, ctx) => {
    await once(ctx.signal, 'abort');
    await ctx.step('a', assert.fail).catch((error) => caught.push(error.name));
  });
  await late.enqueue(pool);

  await drain(app, { concurrency: 1 });

  assert.deepEqual(caught, [true, true, 'TimeoutError']);
});

test('spare jobs run each of their steps once', async () => {
  const runs = [];
  const handler = async (ctx, number) => {
    // Jobs without steps keep the handlers fast enough for spares.
    if (number % 10 > 0) return;
    assert.equal(await ctx.step('before', () => (runs.push(number), number)), number);
    await ctx.sleep('nap', 0);
    await ctx.step('after', () => runs.push(number));
  };
  const { errors, finish } = await setUp('spares', handler, { payloads: Array(1000).keys() });

  const { done } = await finish(3);

  assert.deepEqual([done, runs.length, new Set(runs).size, errors], [1000, 200, 100, []]);
});

test('a handler process that crashes in a step repeats only that step', async (t) => {
  const cwd = await scratchDirectory('steps-');
  t.after(() => rm(cwd, { recursive: true }));
  const source = `
    import { appendFileSync } from 'node:fs';
    import { App } from 'vtq-postgres';

    export const app = new App();
    app.job('job', { queue: 'crashes' }, async (_, ctx) => {
      await ctx.step('charge', () => appendFileSync('runs', 'charge '));
      await ctx.step('ship', () => (ctx.attempt === 1 ? process.kill(process.pid, 'SIGKILL') : appendFileSync('runs', 'ship')));
    });`;
  await writeFile(join(cwd, 'jobs.mjs'), source);
  await setUp('crashes', assert.fail);

  await until(async () => {
    const args = [join(import.meta.dirname, '../dist/command.js'), 'start', 'jobs.mjs', '--once'];
    await command(process.execPath, args, { cwd, env: { ...process.env, DATABASE_URL: databaseUrl } });
    return isEmpty('crashes');
  });

  assert.equal(await readFile(join(cwd, 'runs'), 'utf8'), 'charge ship');
});

test('requests are rejected when the socket closes', async () => {
  const [app, reason, lines, caught] = [new App(), new Error('closed'), [], []];
  app.job('job', async (_, ctx) => {
    for (const name of ['pending', 'later']) await ctx.step(name, assert.fail).catch((error) => caught.push(error));
  });
  let deliver;
  const send = (line) => lines.push(JSON.parse(line).type);
  const dispatcher = new Dispatcher((await app[APPLICATION]()).jobs, {}, {}, { listen: (listener) => (deliver = listener), send, sendNow: send });
  deliver([{ type: 'job', id: 1, queue: 'default', kind: 'job', payload: '{}' }]);
  await until(() => lines.includes('load'));

  await dispatcher.close(reason);

  await until(() => lines.includes('result'));
  assert.deepEqual(caught, [reason, reason]);
});

test('a failed step is neither hidden by a concurrent wait, nor repeats a concurrent step', async () => {
  let chargeCt = 0;
  const { finish, errors } = await setUp('failed_sibling', async (ctx) => {
    const mail = ctx.step('mail', () => Promise.reject(new Error('no mail')));
    const others = [ctx.step('charge', () => sleep(50).then(() => ++chargeCt)), ctx.wait('approved')];
    await (ctx.attempt === 1 ? mail : Promise.allSettled(others));
    await mail;
  });

  await finish();

  assert.deepEqual([errors.map(({ message }) => message), chargeCt], [['no mail', 'no mail'], 1]);
});

test('a wait suspends the job if the handler ignores the error of a concurrent step', async () => {
  const { app, msgId } = await setUp('ignored', (ctx) => Promise.allSettled([ctx.wait('a'), ctx.step('mail', () => assert.fail('no mail'))]));

  assert.deepEqual(await drain(app), { done: 0, retried: 0, dead: 0, released: 1 });
  assert.deepEqual(await stepsOf('ignored', msgId), ['a open', 'mail failed']);
});

test('a timeout reopens its step beside a wait, in an AggregateError, and as a cause', async () => {
  const brief = (ctx) => ctx.wait('brief', { timeout: 0 });
  const handlers = [
    (ctx) => Promise.all([brief(ctx), ctx.wait('long')]),
    (ctx) => Promise.any([Promise.reject(new Error('other')), brief(ctx)]),
    (ctx) => brief(ctx).catch((cause) => Promise.reject(cause instanceof StepTimeout ? new PermanentError('not approved', { cause }) : cause)),
  ];
  const { finish, errors } = await setUp('wrapped', (ctx, place) => handlers[place](ctx), { payloads: handlers.keys() });

  await finish();

  assert.deepEqual(errors.map(({ name }) => name).sort(), ['AggregateError', 'PermanentError', 'StepTimeout']);
  assert.equal(errors.find((error) => error instanceof StepTimeout).step, 'brief');
  for (const msgId of [1, 2, 3]) assert.deepEqual(await stepsOf('wrapped', msgId), ['brief open']);
});

test('a job can sleep until a fixed time', async () => {
  const { finish, result } = await setUp('until', async (ctx) => {
    const end = await ctx.step('end', () => Date.now() + 1000);
    await ctx.sleep('nap', (end - Date.now()) / 1000);
    return 'woken';
  });

  await finish();

  assert.equal(await result(), 'woken');
});

test('a step that hangs does not keep a failed job beyond its timeout', async () => {
  const errors = [];
  const app = new App({ databaseUrl, onError: (error) => errors.push(error) });
  const handler = (_, ctx) => Promise.race([ctx.step('hangs', () => new Promise(() => undefined)), sleep(20).then(() => assert.fail('gave up'))]);
  await rows(`SELECT vtq.create_queue('abandoned')`);
  await app.job('job', { queue: 'abandoned', timeout: 1, maxAttempts: 1 }, handler).enqueue(pool);

  await drain(app);

  assert.deepEqual(errors.map(({ cause }) => cause?.message), ['gave up']);
});

test('a sleep until a past time ends, and no step function runs after the lease is lost', async () => {
  const calls = [];
  const { finish } = await setUp('loses', async (ctx) => {
    await ctx.sleep('past', -1);
    try {
      await ctx.step('ship', () => rows(`SELECT vtq.cancel('loses', ${ctx.msgId})`));
    } catch (error) {
      calls.push(error.name);
      await ctx.step('refund', () => calls.push('refund'));
    }
  });
  await finish();

  assert.deepEqual(calls, ['LeaseLost']);
});

class CarrierDown extends RangeError {
  name = 'CarrierDown';
  code = 'carrier.down';
  status = 503;
}

test('a caught failure is replayed, and a handler that no longer recognizes it does not run the step again', async () => {
  const [calls, seen] = [[], []];
  const { finish } = await setUp('replays', async (ctx) => {
    try {
      await ctx.step('ship', () => (calls.push('ship'), Promise.reject(new CarrierDown('no carrier'))));
    } catch (error) {
      seen.push([error.constructor.name, error instanceof RangeError, error.message, error.code, error.status]);
      if (!(error instanceof CarrierDown)) throw error;
      await ctx.step('refund', () => calls.push('refund'));
      await ctx.sleep('pause', -1);
    }
  });
  await finish();

  assert.deepEqual(calls, ['ship', 'refund']);
  assert.deepEqual(seen, Array(3).fill(['CarrierDown', true, 'no carrier', 'carrier.down', 503]));
});

test('a malformed signal is corrected by unique key, and ChildFailed has what the children have done', async () => {
  const define = (app) => app.job('child', { queue: 'repairs', maxAttempts: 1 }, (n) => n || Promise.reject(new Error('zero')));
  const handler = async (ctx, payload, child) => {
    if (payload === 0) return null;
    const paid = await ctx.wait('paid', { schema: z.number() });
    const failed = await ctx.call('parts', [child.prepare(paid), child.prepare(0)]).catch((error) => error);
    if (!(failed instanceof ChildFailed)) throw failed;
    return [failed.step, failed.results, failed.failures.map(({ index, queue, error }) => [index, queue, error.endsWith('zero')])];
  };
  const { job, finish } = await setUp('repairs', handler, { define });
  const { msgId } = await job.enqueue(pool, 1, { uniqueKey: 'order 7' });
  assert.equal(await job.signal(pool, { uniqueKey: 'order 7' }, 'paid', 'no number'), 'stored');
  await finish();

  assert.equal(await job.signal(pool, { uniqueKey: 'order 7' }, 'paid', 19), 'stored');
  await job.retryDeadLetters(pool);
  await finish();

  assert.deepEqual(await job.result(pool, msgId, { timeout: 0 }), ['parts', [19, null], [[1, 'repairs', true]]]);
});

test('a step that was rolled back, has deferred or shares its error stays failed once the handler continues', async () => {
  const [calls, shared] = [[], new Error('no token')];
  const once = (name, error) => () => (calls.push(name), calls.filter((call) => call === name).length === 1 ? Promise.reject(error) : null);
  const { finish, result } = await setUp('gone_on', async (ctx) => {
    const write = async (connection) => {
      await ctx.step('write', () => calls.push('write'), { connection });
      throw Object.assign(new Error('the commit has failed'), { name: 'StepError' });
    };
    const names = [];
    await withRollback(pool, write).catch(({ name }) => names.push(name));
    await ctx.step('postpone', once('postpone', new Defer(0))).catch(({ name }) => names.push(name));
    await ctx.step('ship', once('ship', shared)).catch(({ name }) => names.push(name));
    await ctx.step('mail', once('mail', shared)).catch(async (cause) => {
      await ctx.step('alert', () => calls.push('alert'));
      throw new Defer(0, undefined, { cause });
    });
    return names;
  });
  await finish();

  assert.deepEqual(calls, ['write', 'postpone', 'ship', 'mail', 'alert', 'mail']);
  assert.deepEqual(await result(), ['StepError', 'Defer', 'Error']);
});

test('a replayed error keeps its code, its cause and its members', async () => {
  const cause = Object.assign(new Error('refused'), { code: 'ECONNREFUSED' });
  const thrown = new AggregateError([new DOMException('slow', 'TimeoutError'), new TypeError('fetch failed', { cause })]);
  const steps = fakeSteps();
  const first = steps.delivery();
  await first.step('ship', () => Promise.reject(thrown)).catch(() => first.step('refund', () => 1));

  const error = await steps.delivery().step('ship', assert.fail).catch((replayed) => replayed);

  const [timeout, failed] = error.errors;
  assert.deepEqual([error instanceof AggregateError, timeout.name, timeout.code], [true, 'TimeoutError', 23]);
  assert.deepEqual([failed instanceof TypeError, failed.cause.code], [true, 'ECONNREFUSED']);
});

test('the saved steps of a dead letter can be read', async () => {
  const { job, finish } = await setUp('saved_steps', async (ctx, payload) => {
    if (payload !== 'order') return;
    await ctx.step('charge', () => ({ payment: 7 }));
    await ctx.step('__proto__', () => undefined);
    await ctx.step('ship', () => Promise.reject(new PermanentError('no carrier')));
  });
  const { msgId } = await job.enqueue(pool, 'order');
  await finish();

  assert.deepEqual([...(await job.savedSteps(pool, msgId))], [['charge', { payment: 7 }], ['__proto__', null]]);
});

test('a suspension inside the transaction of a step is rejected', async () => {
  const { errors, finish } = await setUp('uncommitted', (ctx) =>
    withRollback(pool, async (connection) => {
      await ctx.step('write', () => 1, { connection });
      await ctx.sleep('pause', 0);
    }),
  );
  await finish();

  assert.match(errors[0].message, /cannot suspend the job inside the transaction of step "write"/);
});

/** Returns the function of a step, which fails in its first calls. */
const flaky = (calls, name, failureCt = 0) => () => {
  calls.push(name);
  if (calls.filter((one) => one === name).length <= failureCt) throw Object.assign(new RangeError('no funds'), { code: 'declined', status: 402, response: {} });
};

function stepLogger(events) {
  return { debug() {}, info() {}, error() {}, warn: ({ event }, text) => event.startsWith('step_') && events.push(`${event} ${text.split('"')[1]}`) };
}

test('a final failure is the same in every delivery, and each try is logged', async () => {
  const [seen, events] = [[], []];
  const { finish } = await setUp('final', async (ctx) => {
    const error = await ctx.step('charge', flaky([], 'charge', 9), { attempts: 2 }).catch((thrown) => thrown);
    if (!(error instanceof StepFailed)) throw error;
    seen.push([error.step, error.errorClass, error.errorMessage, error.code, error.details]);
    await ctx.sleep('grace', 0);
  }, { hooks: { logger: stepLogger(events) } });

  await finish();

  assert.deepEqual(seen, Array(2).fill(['charge', 'RangeError', 'no funds', 'declined', { code: 'declined', status: 402 }]));
  assert.deepEqual(events, Array(2).fill('step_try_failed charge'));
});

test('only due steps run, and a wait begins after them', async () => {
  const calls = [];
  const { app, msgId } = await setUp('due', (ctx) => Promise.all([
    ctx.wait('approved'),
    ctx.step('slow', flaky(calls, 'slow', 1), { attempts: 2, backoff: { base: '4m' } }),
    ctx.step('fast', flaky(calls, 'fast', 2), { attempts: 3, backoff: { base: '50ms' } }),
  ]), { hooks: { logger: stepLogger([]) } });

  await whileWorking(app, 1, async () => {
    await until(async () => (await rows(`SELECT FROM vtq.steps('due', ${msgId}) WHERE name = 'slow' AND is_waiting`)).length > 0);
    assert.deepEqual(await stepsOf('due', msgId), ['fast done', 'slow open']);
    await rows(`SELECT vtq.run_now('due', ${msgId})`);
    await until(async () => (await stepsOf('due', msgId)).join() === 'approved open,fast done,slow done');
  });
});

test('a remaining branch makes no failure final if a retry follows', async () => {
  for (const [maxAttempts, expected] of [[2, ['ship']], [1, ['ship', 'refund']]]) {
    const calls = [];
    const job = new App().job('job', (_, ctx) => Promise.all([
      ctx.step('crm', flaky([], 'crm', 1)),
      ctx.step('ship', () => sleep(1).then(flaky(calls, 'ship', 1))).catch(() => ctx.step('refund', flaky(calls, 'refund'))),
    ]));

    await assert.rejects(run(job, null, { maxAttempts }), RangeError);

    assert.deepEqual(calls, expected);
  }
});

test('errors of vtq end the delivery even if they are caught', async () => {
  const calls = [];
  const ship = {
    changed: (ctx) => ctx.step('ship', () => 'label', { schema: ctx.readCt === 1 ? z.string() : z.number() }).then(() => ctx.sleep('deployment', 0)),
    unsaved: (ctx) => ctx.step('unsaved', () => 1),
    backoff: (ctx) => ctx.step('ship', flaky(calls, 'ship'), { attempts: 2, backoff: { kind: 'soon' } }),
    connection: (ctx) => ctx.step('ship', flaky(calls, 'ship'), { attempts: 2, connection: pool }),
  };
  const handler = (ctx, name) => ship[name](ctx).catch(() => ctx.step('refund', flaky(calls, 'refund'))).catch(() => {});
  const { finish, errors } = await setUp('own_errors', handler, { payloads: Object.keys(ship) });
  await rows("ALTER TABLE vtq._step ADD CHECK (name <> 'unsaved' OR state <> 'done')");

  await finish();

  assert.deepEqual([calls, errors.map((error) => error.name).sort()], [[], [...Array(3).fill('InvalidStep'), 'StepError', 'StepError']]);
});

test('a race has the same winner after a sleep, and a cut emoji is stored', async () => {
  const winners = [];
  const { finish } = await setUp('race', async (ctx) => {
    const slow = ctx.step('a', () => until(() => winners.length > 0).then(() => 'slow'));
    const fast = ctx.step('b', () => 1).then(() => ctx.step('c', () => '\\ud83c \u{1F381}\u{1F381}'.slice(0, -1)));
    winners.push(await Promise.race([slow, fast]));
    await ctx.sleep('embargo', 0);
  });

  await finish();

  assert.deepEqual(winners, Array(2).fill('\\ud83c \u{1F381}\uFFFD'));
});

test('a job sets the default of saveFailure', async () => {
  const calls = [];
  const app = new App({ databaseUrl, logger: stepLogger([]) });
  const job = app.job('job', { queue: 'unsaved', saveFailure: false }, async (_, ctx) => {
    for (const [name, options] of Object.entries({ poll: {}, saved: { saveFailure: true }, tried: { attempts: 1 } })) {
      await ctx.step(name, flaky(calls, name, 9), options).catch(() => {});
    }
    await ctx.sleep('nap', 0);
  });
  await rows("SELECT vtq.create_queue('unsaved')");
  await job.enqueue(pool, null);

  await whileWorking(app, 1, () => until(() => isEmpty('unsaved')));

  assert.deepEqual(calls, ['poll', 'saved', 'tried', 'poll']);
});

test('doubtful handlers get warnings, and late children are cancelled', async () => {
  const [calls, events] = [[], []];
  const define = (app) => app.job('child', { queue: 'doubtful', delay: '1h' }, () => {});
  const { app, msgId } = await setUp('doubtful', async (ctx, _, child) => {
    await ctx.step('poll', flaky(calls, 'poll', 1)).catch(() => {});
    await ctx.call('late', [child.prepare(ctx.readCt)], { timeout: 0, onTimeout: 'cancel' }).catch(() => {});
    if (ctx.readCt === 2) throw new Defer(0);
    await ctx.step('poll', flaky(calls, 'poll', 1));
    await ctx.wait('approved');
  }, { define, hooks: { logger: stepLogger(events) } });

  await whileWorking(app, 1, () => until(async () => (await stepsOf('doubtful', msgId)).includes('approved open')));

  assert.deepEqual(await rows('SELECT msg_id::text FROM vtq.doubtful'), [{ msg_id: msgId }]);
  assert.deepEqual(events, ['step_children_changed late', 'step_failure_replayed poll', 'step_failure_replaced poll']);
});

test('results over the limit cannot be read, but their error can be logged', async () => {
  const define = (app) => app.job('child', { queue: 'too_large' }, () => 'x'.repeat(900_000));
  const { finish, errors } = await setUp('too_large', (ctx, _, child) => ctx.call('parts', Array(10).fill(child.prepare(0))), { define });

  await finish();

  assert.deepEqual(JSON.parse(JSON.stringify(errors[0])).failures, []);
  assert.throws(() => errors[0].results, { name: 'InvalidStep' });
});

test('failures and successes are replayed in the order in which the handler saw them', async () => {
  const orders = [];
  const { finish } = await setUp('order', async (ctx) => {
    const order = [];
    // The steps end in reverse, and the failures are saved after all of them.
    await Promise.all([true, false, true, true, false].map(async (fails, place) => {
      const work = () => until(() => order.length === 4 - place).then(flaky([], 'work', Number(fails)));
      await ctx.step(`step ${place}`, work).catch(() => {});
      order.push(place);
    }));
    orders.push(order);
    await ctx.sleep('nap', 0);
  });

  await finish();

  assert.deepEqual(orders, Array(2).fill([4, 3, 2, 1, 0]));
});

test('a concurrent saga refunds after another has failed the job', async () => {
  const calls = [];
  const job = new App({ logger: stepLogger([]) }).job('job', (_, ctx) => Promise.all(['hotel', 'flight'].map(async (name, place) => {
    try {
      await ctx.step(name, () => until(() => calls.length === place).then(flaky([], name, 1)), { attempts: 1 });
    } catch (error) {
      await ctx.step(`refund ${name}`, flaky(calls, name));
      throw error;
    }
  })));

  await assert.rejects(run(job, null), StepFailed);

  assert.deepEqual(calls, ['hotel', 'flight']);
});

test('each call gets its own outcome, or the parent fails', async () => {
  const define = (app) =>
    app.job('render', { queue: 'paired' }, (name) => {
      if (name === 'x') throw new PermanentError('no invoice');
      return /\d/.test(name) ? undefined : name.toUpperCase();
    });
  const handler = async (ctx, lists, render) => {
    const names = [...lists[Math.min(ctx.readCt, lists.length) - 1]];
    const results = await ctx.call('render', names.map((name) => render.prepare(name))).catch((error) => {
      if (!(error instanceof ChildFailed)) throw error;
      return error.results.map((result, place) => (error.failures.some(({ index }) => index === place) ? '!' : result));
    });
    await ctx.sleep('pause', '1ms');
    return results.map((result) => result ?? '-').join('');
  };
  const cases = { 'abca caab': 'CAAB', 'axb xba bax': 'BA!', 'ab yz': 'AB', '123 234': '---', 'abc bcd': 'InvalidStep' };
  const payloads = Object.keys(cases).map((lists) => lists.split(' '));
  const { job, finish } = await setUp('paired', handler, { define, payloads, hooks: { logger: stepLogger([]) } });

  await finish(4);

  const results = payloads.map((_, place) => job.result(pool, String(place + 1), { timeout: 0 }).catch((error) => error.errorClass));
  assert.deepEqual(await Promise.all(results), Object.values(cases));
});

test('a sleep beside a wait is rejected by a worker and in a test', async () => {
  const race = (ctx, isSleepFirst) => {
    const steps = [() => ctx.wait('approved'), () => ctx.sleep('deadline', '1h')];
    return Promise.race((isSleepFirst ? steps.toReversed() : steps).map((step) => step()));
  };
  const { job, errors, finish } = await setUp('raced', race, { payloads: [true, false] });
  const problem = /^InvalidStep: step "deadline" sleeps while step "approved" waits/;

  await finish();

  assert.deepEqual(errors.map((error) => problem.test(String(error))), [true, true]);
  for (const isSleepFirst of [true, false]) await assert.rejects(run(job, isSleepFirst, fakeSteps().delivery()), problem);
});
