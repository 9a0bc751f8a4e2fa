import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';

import { App, Defer, fanOut } from 'vtq-postgres';
import { run, runJobs, withRollback } from 'vtq-postgres/testing';

import { command, database, scratchDirectory } from './support.js';

const { databaseUrl, pool } = await database();
const require = createRequire(import.meta.url);

/** Runs `check` in a transaction, with an app whose only job has this handler. */
async function withJob(options, handler, check) {
  const errors = [];
  const onStartup = () => assert.fail('the test provides the resources');
  const app = new App({ databaseUrl, onStartup, onError: (error, _, outcome) => errors.push(`${outcome}: ${error.name}`) });
  let current;
  const job = app.job('job', options, (payload, ctx) => handler(payload, ctx, current));
  await app.migrate();
  await withRollback(pool, (tx) => check({ app, job, errors, tx: (current = tx) }));
}

test('retries and delayed jobs run only with skipDelays', () =>
  withJob({ maxAttempts: 3, backoff: { base: '1m' } }, () => Promise.reject(new RangeError('a \0 and a \ud800')), async ({ app, job, errors, tx }) => {
    await job.enqueue(tx);

    assert.deepEqual(await runJobs(tx, app), { done: 0, retried: 1, dead: 0, released: 0 });
    assert.deepEqual(await runJobs(tx, app, { skipDelays: true }), { done: 0, retried: 1, dead: 1, released: 0 });
    assert.deepEqual(errors, ['retry: RangeError', 'retry: RangeError', 'dead: RangeError']);
  }));

test('a follow-up runs after members that complete themselves', () =>
  withJob({}, (_, ctx, tx) => ctx.complete(tx), async ({ app, job, tx }) => {
    await fanOut(tx, [job.prepare(1), job.prepare(2)], { onSuccess: job.prepare(3) });

    assert.equal((await runJobs(tx, app)).done, 3);
  }));

test('an error after ctx.complete is reported with the outcome done', () =>
  withJob({}, (_, ctx, tx) => ctx.complete(tx).then(() => Promise.reject(new RangeError())), async ({ app, job, errors, tx }) => {
    await job.enqueue(tx);
    await runJobs(tx, app);

    assert.deepEqual(errors, ['done: RangeError']);
  }));

test('an aborted transaction fails the attempt even if the handler catches the error', () =>
  withJob({ maxAttempts: 1 }, (_, __, tx) => tx.query('SELECT 1 / 0').catch(() => {}), async ({ app, job, tx }) => {
    await job.enqueue(tx);
    await runJobs(tx, app);

    assert.match((await job.deadLetters(tx))[0].error.message, /aborted the transaction/);
  }));

test('a handler times out whether or not it observes its signal', () => {
  const handler = (observes, { signal }) => (observes ? once(signal, 'abort').then(() => signal.throwIfAborted()) : new Promise(() => {}));
  return withJob({ maxAttempts: 1, timeout: 1 }, handler, async ({ app, job, errors, tx }) => {
    await job.enqueueBatch(tx, [true, false]);
    await runJobs(tx, app);

    assert.deepEqual(errors, ['dead: TimeoutError', 'dead: TimeoutError']);
  });
});

test('an expired job is counted and reported without running', () =>
  withJob({}, assert.fail, async ({ app, job, errors, tx }) => {
    await job.enqueue(tx, 1, { expiresAt: new Date(Date.now() + 1000) });
    await tx.query('SELECT pg_sleep(1.1)');

    assert.equal((await runJobs(tx, app)).dead, 1);
    assert.deepEqual(errors, ['dead: AttemptError']);
  }));

test('a job that always defers reaches the limit, and stays queued', () =>
  withJob({}, () => Promise.reject(new Defer('1h')), async ({ app, job, tx }) => {
    const { msgId } = await job.enqueue(tx);

    await assert.rejects(runJobs(tx, app, { skipDelays: true, limit: 3 }), /limit of 3 attempts, and job 'job'/);
    assert.notEqual((await job.lookup(tx, msgId)).state, 'in_flight');
    await assert.rejects(runJobs(tx, app, { queues: ['other'] }), /no job in the queue 'other'/);
  }));

test('runJobs skips sleeps, runs children, and leaves a waiting job for a signal', () => {
  let self;
  const handler = async (number, ctx) => {
    if (number > 0) return 2 * number;
    await ctx.sleep('nap', '1d');
    return [await ctx.call('children', [self.prepare(1), self.prepare(2)]), await ctx.wait('approved')];
  };
  return withJob({ keepResult: true }, handler, async ({ app, job, errors, tx }) => {
    const { msgId } = await (self = job).enqueue(tx, 0);

    assert.deepEqual(await runJobs(tx, app, { skipDelays: true }), { done: 2, retried: 0, dead: 0, released: 3 });
    await job.signal(tx, msgId, 'approved', 'ann');
    await runJobs(tx, app);

    assert.deepEqual([await job.result(tx, msgId, { timeout: 0 }), errors], [[[2, 4], 'ann'], []]);
  });
});

test('steps survive an aborted transaction with their writes, and the rollback of a savepoint', () => {
  const runs = [];
  const handler = async (_, ctx, tx) => {
    await ctx.step('write', () => tx.query('INSERT INTO effect VALUES (1)').then(() => runs.push('write')));
    await withRollback(tx, () => ctx.step('nested', () => runs.push('nested')));
    if (ctx.attempt === 1) await tx.query('INSERT INTO effect VALUES (2)').then(() => tx.query('SELECT 1 / 0'));
  };
  return withJob({}, handler, async ({ app, job, tx }) => {
    await tx.query('CREATE TABLE effect (id integer)');
    await job.enqueue(tx);

    assert.deepEqual(await runJobs(tx, app, { skipDelays: true }), { done: 1, retried: 1, dead: 0, released: 0 });
    assert.deepEqual([runs, (await tx.query('TABLE effect')).rows], [['write', 'nested'], [{ id: 1 }]]);
  });
});

test('a job continues after a step that it has saved in the transaction of the test', () => {
  let charges = 0;
  const handler = async (_, ctx, tx) => {
    await ctx.step('charge', () => ++charges, { connection: tx });
    await ctx.step('mail', () => null);
    await ctx.wait('approved');
  };
  return withJob({ queue: 'own-transaction' }, handler, async ({ app, job, tx }) => {
    const { msgId } = await job.enqueue(tx);
    await runJobs(tx, app);
    await job.signal(tx, msgId, 'approved', true);

    assert.deepEqual([(await runJobs(tx, app)).done, charges], [1, 1]);
  });
});

test('run calls steps and skips sleeps, and needs a replacement for a wait', async () => {
  const job = new App().job('job', async (_, ctx) => {
    await ctx.sleep('nap', '1d');
    return [await ctx.step('date', () => new Date(0), { connection: { query: assert.fail } }), await ctx.wait('approved')];
  });

  await assert.rejects(run(job), /step "approved" needs a database: use runJobs/);
  assert.deepEqual(await run(job, undefined, { wait: async () => 'ann' }), ['1970-01-01T00:00:00.000Z', 'ann']);
});

test('withRollback rejects if the test commits, but not if it provokes an error', async () => {
  await assert.rejects(withRollback(pool, (tx) => tx.query('BEGIN; COMMIT')), /the test has ended the transaction .* savepoint/);

  await withRollback(pool, (tx) => assert.rejects(tx.query('SELECT 1 / 0')));
  await withRollback(pool, (tx) => tx.query('SET TRANSACTION ISOLATION LEVEL SERIALIZABLE'));
});

test('runJobs rejects if a handler commits', async () => {
  const handler = (_, ctx, tx) => ctx.complete(tx).then(() => tx.query('COMMIT'));
  const check = ({ app, job, tx }) => job.enqueue(tx).then(() => runJobs(tx, app));

  await assert.rejects(withJob({ queue: 'commits' }, handler, check), /a handler or a hook has ended the transaction .* savepoint/);
});

const SUITE = `
  const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
  const app = new App({ onError: () => {} });
  const job = app.job('slow', { queue: 'runners', maxAttempts: 2, timeout: 1 }, (_, { signal, attempt }) =>
    attempt === 1 ? new Promise((_, reject) => (signal.onabort = () => reject(signal.reason))) : undefined);
  beforeAll(() => app.migrate(), 60_000);
  afterAll(() => pool.end());
  async function check(tx) {
    await job.enqueue(tx);
    expect(await runJobs(tx, app, { skipDelays: true })).toMatchObject({ retried: 1, done: 1 });
  }`;

const RUNNERS = {
  Jest: {
    args: [require.resolve('jest/bin/jest'), '--json', '--no-cache', '--testTimeout=60000', '--config={"testRegex": "cjs$"}'],
    file: 'jobs.test.cjs',
    source: `const pg = require('pg');
      const { App } = require('vtq-postgres');
      const { runJobs, withRollback } = require('vtq-postgres/testing');
      ${SUITE}
      test('real timers', () => withRollback(pool, check));
      test('fake timers', () => withRollback(pool, (tx) => (jest.useFakeTimers(), check(tx).finally(() => jest.useRealTimers()))));`,
  },
  Vitest: {
    args: [join(require.resolve('vitest/package.json'), '../vitest.mjs'), 'run', '--globals', '--reporter=json', '--testTimeout=60000'],
    file: 'jobs.test.mjs',
    source: `import pg from 'pg';
      import { App } from 'vtq-postgres';
      import { runJobs, withRollback } from 'vtq-postgres/testing';
      ${SUITE}
      const it = test.extend({ tx: ({}, use) => withRollback(pool, use) });
      it('real timers', ({ tx }) => check(tx));
      it('fake timers', ({ tx }) => (vi.useFakeTimers(), check(tx).finally(() => vi.useRealTimers())));`,
  },
};

for (const [name, { args, file, source }] of Object.entries(RUNNERS)) {
  test(`${name} runs jobs in a transaction, with real and with fake timers`, async (t) => {
    const cwd = await scratchDirectory('runner-');
    t.after(() => rm(cwd, { recursive: true }));
    await writeFile(join(cwd, file), source);

    await command(process.execPath, [...args, '--outputFile=report.json'], { cwd, env: { ...process.env, DATABASE_URL: databaseUrl } });

    const report = await readFile(join(cwd, 'report.json'), 'utf8');
    assert.equal(JSON.parse(report).numPassedTests, 2);
  });
}
