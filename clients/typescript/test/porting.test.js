// The mistakes that the guide warns about, and their remedies.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { App } from 'vtq-postgres';
import { enqueued } from 'vtq-postgres/testing';
import { z } from 'zod';

import { libraries } from './libraries.js';
import { database } from './support.js';

const main = await database();
const { databaseUrl, pool, rows } = main;
const app = new App({ databaseUrl, queues: { default: {}, ranked: { priorities: [0, 1, 2] } } });
const nothing = () => {};
await app.migrate();

test('the error of z.date() names the schema that works', async () => {
  const strict = app.job('strict', { schema: z.object({ due: z.date() }) }, nothing);
  const coerced = app.job('coerced', { schema: z.object({ due: z.coerce.date() }) }, nothing);

  await assert.rejects(strict.enqueue(pool, { due: new Date() }), /due: .*use z\.coerce\.date\(\)/);
  await assert.rejects(coerced.enqueue(pool, { due: 'soon' }), ({ message }) => !message.includes('z.coerce'));
  await coerced.enqueue(pool, { due: new Date() });
});

test("a job belongs to Prisma's transaction with a function, but not to one with an array", async (t) => {
  const { db, transaction, close } = libraries.prisma(main);
  t.after(close);
  const job = app.job('prisma', nothing);

  const failing = async (tx) => {
    await job.enqueue(tx, 'function');
    await tx.$executeRaw`SELECT 1 / 0`;
  };
  await assert.rejects(transaction(failing), /division by zero/);
  const sent = job.enqueue(db, 'array');
  await assert.rejects(async () => db.$transaction([sent]), /Prisma Client promises/);
  await sent;

  assert.deepEqual(await enqueued(pool, job), ['array']);
});

test('the error for an EntityManager names getKysely', async () => {
  const job = app.job('mikro', nothing);

  await assert.rejects(job.enqueue({ execute: nothing, getKysely: nothing }, 1), /pass em\.getKysely\(\)/);
});

test('the priorities of the BullMQ page run a job without a priority first', async () => {
  const job = app.job('ranked', { queue: 'ranked' }, nothing);
  for (const priority of [2, 1, undefined]) await job.enqueue(pool, priority ?? 'none', { priority });

  const read = await rows("SELECT message FROM vtq.read('ranked', qty => 3)");

  assert.deepEqual(read.map(({ message }) => message), ['none', 1, 2]);
});
