// The calls with which an application manages its schedules, queues and headers at run time.

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { test } from 'node:test';

import { App } from 'vtq-postgres';
import { declareJob, enqueueBatch, fanOut, metrics, onEnqueue, pause, publish, resume, scheduleAdd, scheduleRemove } from 'vtq-postgres/sender';
import { drain, enqueued, runJobs } from 'vtq-postgres/testing';
import { z } from 'zod';

import { database } from './support.js';

const { databaseUrl, pool, rows } = await database();
const nothing = () => {};
const YEARLY = '0 0 1 1 *';

test('a schedule that is added at run time is stored like a declared one, and runs its job', async () => {
  const app = new App({ databaseUrl });
  const seen = [];
  const options = { queue: 'reports', schema: z.object({ tenant: z.string() }), headers: { a: 1 }, delay: 0, maxAttempts: 2, timeout: '5s', uniqueKey: ({ tenant }) => tenant };
  const full = { cron: YEARLY, timezone: 'Europe/Berlin', missed: 'all', missedCap: 3, grace: '5m', expiresIn: '1h', payload: { tenant: 'acme' } };
  const schedules = { full, bare: { cron: YEARLY, payload: full.payload } };
  const jobs = Object.entries(schedules).map(([kind, schedule]) => app.job(kind, { ...options, schedule }, ({ tenant }) => seen.push(tenant)));
  await app.migrate();
  const stored = async (name) => (await rows(`SELECT to_jsonb(s) - '{name,state,added_at,next_at,due_at}'::text[] AS s FROM vtq.schedule_list_v2() AS s WHERE name = '${name}'`))[0].s;

  for (const job of jobs) {
    const schedule = { ...schedules[job.kind], name: 'acme' };
    assert.deepEqual([await scheduleAdd(pool, job, schedule), await scheduleAdd(pool, job, schedule)], [true, false]);
    assert.deepEqual(await stored('acme'), await stored(job.kind));
    await rows("SELECT vtq.schedule_run('acme')");
    await runJobs(pool, app);
    assert.deepEqual([await scheduleRemove(pool, 'acme'), await scheduleRemove(pool, 'acme')], [true, false]);
  }

  assert.deepEqual(seen, ['acme', 'acme']);
  await assert.rejects(scheduleAdd(pool, jobs[0], { name: 'acme', cron: YEARLY, payload: {} }), { name: 'PayloadError' });
});

test('a schedule for one tenant needs a name', async () => {
  const job = new App({ databaseUrl }).job('export', { queue: ['default', 'tenant_*'] }, nothing);

  await assert.rejects(scheduleAdd(pool, job, { cron: YEARLY, payload: 'acme' }), /'export' with a payload or a selected queue needs a name/);
  await assert.rejects(scheduleAdd(pool, job.inQueue('tenant_a'), YEARLY), /needs a name/);
});

test('a paused queue starts no job until it is resumed, and its metrics say so', async () => {
  const app = new App({ databaseUrl });
  const job = app.job('job', { queue: 'paused' }, nothing);
  await app.migrate();
  await enqueueBatch(pool, [job.prepare(1), job.prepare(2), job.prepare(3, { delay: '1h' })]);
  const until = new Date(Date.UTC(2100));

  assert.equal(await pause(pool, 'paused'), true);
  assert.equal((await metrics(pool, 'paused')).pausedUntil, null);
  assert.equal(await pause(pool, 'paused', { reason: 'backup', until }), false);

  assert.equal((await runJobs(pool, app)).done, 0);
  const { oldestReadyAge, ...others } = await metrics(pool, 'paused', { exact: true });
  const zeros = { inFlight: 0, retrying: 0, waiting: 0, exhausted: 0, expired: 0, dead: 0 };
  assert.deepEqual(others, { ...zeros, ready: 2, delayed: 1, estimated: false, isPaused: true, pausedUntil: until, pauseReason: 'backup' });
  assert.equal(typeof oldestReadyAge, 'number');
  assert.deepEqual([await resume(pool, 'paused'), await resume(pool, 'paused')], [true, false]);
  assert.equal((await runJobs(pool, app)).done, 2);
});

test('prepared jobs of several kinds, queues and options are enqueued together or not at all', async () => {
  const app = new App({ databaseUrl });
  const [mail, index, text] = [['mail', 'mixed'], ['index', 'mixed'], ['text', 'other']].map(([kind, queue]) => app.job(kind, { queue }, nothing));
  await app.migrate();
  const uniqueKey = 'key';

  const sent = await enqueueBatch(pool, [mail.prepare(1, { uniqueKey }), text.prepare(2, { uniqueKey }), index.prepare(3, { delay: '1h' }), index.prepare(4, { uniqueKey, uniqueScope: 'queue' })]);
  await assert.rejects(enqueueBatch(pool, [mail.prepare(5), new App().job('lost', { queue: 'missing' }, nothing).prepare()]), { code: 'VT001' });

  assert.deepEqual(sent.map(({ msgId, outcome }) => `${msgId} ${outcome}`), ['1 sent', '1 sent', '2 sent', '1 skipped']);
  assert.deepEqual(await Promise.all([mail, text, index].map((job) => enqueued(pool, job))), [[1], [2], [3]]);
  assert.equal((await index.lookup(pool, '2')).state, 'delayed');
  assert.deepEqual(await enqueueBatch(pool, []), []);
});

test('a job with several queues runs in the one that the call selects', async () => {
  const app = new App({ databaseUrl });
  const job = declareJob('mail', { queue: ['normal', 'urgent'], schedule: YEARLY });
  const seen = [];
  app.handle(job, (payload, { queue }) => seen.push([payload, queue]));
  await app.migrate();

  await job.enqueue(pool, 1);
  await job.inQueue('urgent').enqueue(pool, 2);
  await drain(app);

  assert.deepEqual(seen.sort(), [[1, 'normal'], [2, 'urgent']]);
  assert.deepEqual(await rows("SELECT queue FROM vtq.schedule_list() WHERE name = 'mail'"), [{ queue: 'normal' }]);
  assert.equal(job.inQueue('urgent').inQueue('normal').queue, 'normal');
  assert.equal(new App().job('job', { queue: 'tenant_*' }, nothing).inQueue('tenant_a').inQueue('tenant_b').queue, 'tenant_b');
  assert.throws(() => job.inQueue('bulk'), /matches 'normal' or 'urgent', not 'bulk'/);
  assert.throws(() => app.job('mail', { queue: ['bulk', 'urgent'] }, nothing), /queue 'urgent' already has a job/);
});

test("the headers of onEnqueue reach middleware through every kind of send, unless the call's own override them", async (t) => {
  const tenant = new AsyncLocalStorage();
  const remove = onEnqueue(() => ({ tenant: tenant.getStore() }));
  t.after(remove);
  const app = new App({ databaseUrl });
  const seen = {};
  app.middleware((ctx, next, payload) => tenant.run((seen[payload] = ctx.headers.tenant), next));
  const job = app.job('job', { queue: 'tenants', subscribe: 'topic' }, (payload, ctx) => payload === 'parent' && ctx.start('children', [job.prepare('child')]));
  await app.migrate();

  await tenant.run('acme', async () => {
    await job.enqueue(pool, 'parent');
    await job.enqueue(pool, 'own', { headers: { tenant: 'other' } });
    await job.enqueueBatch(pool, ['batch']);
    await enqueueBatch(pool, [job.prepare('prepared')]);
    await fanOut(pool, [job.prepare('member')], { onEnd: job.prepare('follow-up') });
    await publish(pool, 'topic', 'published');
  });
  await job.enqueue(pool, 'outside');
  await runJobs(pool, app);
  remove();
  await tenant.run('acme', () => job.enqueue(pool, 'removed'));
  await runJobs(pool, app);

  const inherited = ['parent', 'child', 'batch', 'prepared', 'member', 'follow-up', 'published'].map((payload) => [payload, 'acme']);
  assert.deepEqual(seen, { ...Object.fromEntries(inherited), own: 'other', outside: undefined, removed: undefined });
});

test('invalid arguments are named in the error', async () => {
  const app = new App();
  const job = app.job('job', nothing);
  const withHook = (hook) => {
    const remove = onEnqueue(hook);
    return job.enqueue(pool).finally(remove);
  };
  const cases = [
    [() => pause('default'), /the first argument must be a client/],
    [() => pause(pool, job), /queue is .*: it must be a string/s],
    [() => pause(pool, 'default', { until: '5m' }), /until is '5m': it must be a valid Date/],
    [() => pause(pool, 'default', { reason: 7 }), /reason is 7/],
    [() => metrics(pool, 'default', { exact: 'yes' }), /exact is 'yes'/],
    [() => metrics(pool, 'missing'), { code: 'VT001' }],
    [() => scheduleAdd(pool, 'job', YEARLY), /must be a job/],
    [() => scheduleAdd(pool, job, { cron: YEARLY, zone: 'UTC' }), /has no option 'zone'/],
    [() => scheduleAdd(pool, job, 'nightly'), /nightly/],
    [() => scheduleAdd(pool, job), /cron/],
    [() => scheduleAdd(pool, app.job('kept', { keepResult: true }, nothing), YEARLY), /both schedule and keepResult/],
    [() => scheduleRemove(pool), /name is undefined/],
    [() => enqueueBatch(pool, job.prepare()), /takes an array/],
    [() => enqueueBatch(pool, [job]), /must be the result of job\.prepare/],
    [() => app.job('nowhere', { queue: [] }, nothing), /the queue of job 'nowhere' is \[\]/],
    [() => onEnqueue({ tenant: 1 }), /must be a function/],
    [() => withHook(async () => ({})), /has returned Promise.*synchronously/s],
    [() => withHook(() => ({ vtq_kind: 'other' })), /vtq_kind is reserved/],
  ];
  for (const [call, error] of cases) await assert.rejects(async () => call(), error);
});
