import assert from 'node:assert/strict';
import { cp, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { build } from 'esbuild';
import { App, declareJob, fanOut, PayloadError } from 'vtq-postgres';
import * as sender from 'vtq-postgres/sender';
import { drain, enqueued, run } from 'vtq-postgres/testing';
import { z } from 'zod';

import { command, database, scratchDirectory } from './support.js';

const { databaseUrl, pool, rows } = await database();
const directory = await scratchDirectory('declared-');
after(() => rm(directory, { recursive: true }));

test('a declared job is enqueued, awaited and scheduled', async () => {
  const schema = z.object({ at: z.coerce.date() });
  const schedule = { cron: '0 0 1 1 *', payload: { at: 0 } };
  const job = declareJob('echo', { queue: 'echo', schema, resultSchema: schema, schedule });
  const app = new App({ databaseUrl });
  const handled = app.handle(job, ({ at }) => ({ at: at.toISOString() }));
  await app.migrate();

  const { msgId } = await job.enqueue(pool, { at: 1000 }, { keepResult: true });
  await drain(app);

  assert.deepEqual(await job.result(pool, msgId, { timeout: 0 }), { at: new Date(1000) });
  assert.deepEqual(await rows("SELECT vtq.schedule_remove('echo') AS removed"), [{ removed: true }]);
  assert.deepEqual(await run(handled, { at: 0 }), { at: '1970-01-01T00:00:00.000Z' });
  await assert.rejects(run(job, { at: 0 }), /only declared/);
  assert.equal(sender.declareJob, declareJob);
});

test('a worker needs the handlers of the jobs that are declared in its queues', async () => {
  declareJob('forgotten', { queue: 'partial' });
  const app = new App({ databaseUrl });
  app.job('present', { queue: 'partial' }, () => {});
  app.job('present', { queue: 'complete' }, () => {});
  await app.migrate();

  for (const queues of [undefined, 'complete, partial: 2', ['part*']]) {
    await assert.rejects(drain(app, { queues }), /job 'forgotten' is declared .* app\.handle/);
  }
  await drain(app, { queues: ['complete'] });
});

test('z.void() accepts a missing payload in a send, a schedule and a stored message', async () => {
  const app = new App({ databaseUrl });
  const received = [];
  const job = app.job('tick', { queue: 'void', schema: z.void(), schedule: '0 0 1 1 *' }, (payload) => void received.push(payload));
  await app.migrate();

  await job.enqueue(pool);
  await rows(`SELECT vtq.send('void', '{}'::jsonb, '{"vtq_kind": "tick"}'::jsonb)`);
  await drain(app);

  assert.deepEqual(received, [undefined, undefined]);
  await assert.rejects(job.enqueue(pool, { id: 1 }), { name: 'PayloadError' });
});

test('jobs that another copy of the package has declared are handled, prepared and checked', async () => {
  await cp(join(import.meta.dirname, '../dist'), join(directory, 'copy'), { recursive: true });
  const copy = await import(join(directory, 'copy/sender.js'));
  const [parent, child] = ['parent', 'child'].map((kind) => copy.declareJob(kind, { queue: 'copied', schema: z.number() }));
  const seen = [];
  const app = new App({ databaseUrl, onError: (error) => seen.push(error.name) });
  app.middleware((_, next) => next().catch(() => seen.push('a suspension reached the middleware')));
  app.handle(parent, async (n, ctx) => seen.push(await ctx.call('child', [child.prepare(n)])));
  await assert.rejects(drain(app), /job 'child' is declared/);
  app.handle(child, (n) => 2 * n);
  await app.migrate();

  await fanOut(pool, [parent.prepare(21)]);
  await rows(`SELECT vtq.send('copied', '"text"'::jsonb, '{"vtq_kind": "child"}'::jsonb)`);
  await drain(app);

  assert.deepEqual(new Set(seen), new Set(['PayloadError', [42]]));
  assert.deepEqual((await child.deadLetters(pool)).map(({ reason }) => reason), ['undecodable']);
  await assert.rejects(child.enqueue(pool, 'text'), PayloadError);
  assert.ok(!(new PayloadError() instanceof class extends PayloadError {}));
});

const IMPORTS = {
  mjs: "import { declareJob } from 'vtq-postgres/sender';",
  cjs: "const { declareJob } = require('vtq-postgres/sender');",
};

for (const [extension, header] of Object.entries(IMPORTS)) {
  test(`an esbuild bundle of a sender in a .${extension} file contains no worker`, async () => {
    const [entry, outfile] = ['sender', 'bundle'].map((name) => join(directory, `${name}.${extension}`));
    const isModule = extension === 'mjs';
    await writeFile(entry, `${header}
      ${isModule ? "import pg from 'pg';" : "const pg = require('pg');"}
      const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
      declareJob('bundled', { queue: '${extension}' }).enqueue(pool, 7).then(() => pool.end());`);
    const app = new App({ databaseUrl });
    const job = app.job('bundled', { queue: extension }, () => {});
    await app.migrate();

    await build({ entryPoints: [entry], outfile, bundle: true, platform: 'node', format: isModule ? 'esm' : 'cjs', external: ['pg'] });
    await command(process.execPath, [outfile], { env: { DATABASE_URL: databaseUrl } });

    assert.doesNotMatch(await readFile(outfile, 'utf8'), /child_process|Dispatcher/);
    assert.deepEqual(await enqueued(pool, job), [7]);
  });
}
