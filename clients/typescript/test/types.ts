// tsc checks this file, and nothing runs it. Each @ts-expect-error fails the check unless the next line is rejected.

import type { Prisma, PrismaClient } from '@prisma/client';
import type { NodePgDatabase } from 'drizzle-orm/node-postgres';
import type { PostgresJsDatabase } from 'drizzle-orm/postgres-js';
import type { Knex } from 'knex';
import type { Kysely } from 'kysely';
import type pg from 'pg';
import type { Sql } from 'postgres';
import type { Sequelize } from 'sequelize';
import type { DataSource } from 'typeorm';
import { App, type Context, createBatch, declareJob, enqueueBatch, fanOut, type Handler, type Job, type JobOptions, type QueueOptions, type Schedule, scheduleAdd } from 'vtq-postgres';
import { assertEnqueued, run, runJobs, withRollback } from 'vtq-postgres/testing';
import { z } from 'zod';

declare const pool: pg.Pool;
declare const sql: Sql;
declare const drizzle: NodePgDatabase;
declare const drizzleOnPostgresJs: PostgresJsDatabase;
declare const kysely: Kysely<{ effect: { attempt: number } }>;
declare const prisma: PrismaClient;

const app = new App();
const charge = app.job('charge', { uniqueKey: (order) => `order/${order.id}` }, (order: { id: number }) => order.id);
const report = app.job('report', () => 'no payload');
const schema = z.object({ at: z.iso.datetime().transform((text) => new Date(text)) });
const remind = app.job('remind', { schema }, ({ at }, ctx) => at.getTime() + ctx.attempt);

await charge.enqueue(pool, { id: 1 }, { delay: '5m', groupKey: ({ id }) => String(id) });
await charge.enqueue(await pool.connect(), { id: 1 });
await sql.begin((tx) => charge.enqueue(tx, { id: 1 }));
await drizzle.transaction((tx) => charge.enqueue(tx, { id: 1 }));
await drizzleOnPostgresJs.transaction((tx) => charge.enqueue(tx, { id: 1 }));
await kysely.transaction().execute((tx) => charge.enqueue(tx, { id: 1 }));
await prisma.$transaction((tx) => charge.enqueueBatch(tx, [{ id: 1 }]));
await report.enqueue(pool);
await remind.enqueue(pool, { at: '2030-01-01T00:00:00Z' });
await assertEnqueued(pool, charge, { id: 1 });
await fanOut(pool, [charge.prepare({ id: 1 }), report.prepare()], { onEnd: report.prepare() });
app.job('grow', (_: unknown, ctx) => charge.enqueue(pool, { id: 1 }, { batchId: ctx.batchId }));

const stamp = app.job('stamp', async () => ({ at: new Date(), tags: ['a'] }));
const wait = { timeout: 5 };
(await charge.inQueue('default').result(pool, '1', wait)) satisfies number;
(await remind.result(pool, '1', wait)) satisfies number;
(await stamp.result(pool, '1', wait)) satisfies { at: string; tags: string[] };

// @ts-expect-error: The result has the handler's return type.
(await charge.result(pool, '1', wait)) satisfies string;
// @ts-expect-error: The timeout is missing.
await charge.result(pool, '1', {});
// @ts-expect-error: A follow-up is a prepared message, not a job.
await createBatch(pool, { onEnd: report });
// @ts-expect-error: The payload is missing.
await charge.enqueue(pool);
// @ts-expect-error: The payload has the wrong type.
await charge.enqueue(pool, { id: '1' });
// @ts-expect-error: The payload has the wrong type.
await run(charge, { id: '1' });
// @ts-expect-error: A send takes the schema's input, not its output.
await remind.enqueue(pool, { at: new Date() });
for (const delay of ['90 s', '1h30m', '15 min', '2 days', '00:05:00', 'PT30S', 'P1DT12H'] as const) await charge.enqueue(pool, { id: 1 }, { delay });
// @ts-expect-error: The duration has no such unit.
await charge.enqueue(pool, { id: 1 }, { delay: '5 fortnights' });
// @ts-expect-error: This is not a connection.
await charge.enqueue({ id: 1 }, { id: 1 });
// @ts-expect-error: The handler does not match the schema.
app.job('mismatch', { schema }, (payload: { at: string }) => payload.at);

declare const knex: Knex;
declare const sequelize: Sequelize;
declare const typeorm: DataSource;
declare const settings: pg.PoolConfig;
new App({ database: settings });
await knex.transaction((tx) => charge.enqueue(tx, { id: 1 }));
await sequelize.transaction((tx) => charge.enqueue(tx, { id: 1 }));
await typeorm.transaction((tx) => charge.enqueue(tx, { id: 1 }));
await withRollback(sequelize, (transaction) => sequelize.query('SELECT 1', { transaction }));
await withRollback(typeorm, (manager) => runJobs(manager, app));

interface Tree {
  name: string & { brand: 'name' };
  pair?: readonly [number, unknown];
  children: Tree[];
}
app.job('tree', (tree: Tree) => tree.name);
const mail = app.job('mail', { uniqueKey: (user) => user.email }, (user: { email: string }, ctx) => ctx.attempt);
app.job('scheduled', { schedule: { cron: '@daily', payload: { id: 1 } } }, (order: { id: number }, ctx) => ctx.attempt);
app.job('optional', { schedule: '@daily' }, (order: { id?: number }) => order.id);
await app.job('void', { schema: z.void(), schedule: '@daily' }, () => 1).enqueue(pool);
// @ts-expect-error: The key function has not changed the payload's type.
await mail.enqueue(pool, { email: 1 });
// @ts-expect-error: The payload has no such property.
app.job('typo', { uniqueKey: (user) => user.mail }, (user: { email: string }) => user.email);
// @ts-expect-error: The compiler knows the payload's type in the options only if `ctx` has an annotation.
app.job('typo', { uniqueKey: (user) => user.mail }, (user: { email: string }, ctx: Context) => ctx.attempt);
// @ts-expect-error: An explicit type argument has the same effect.
app.job<{ email: string }>('typo', { uniqueKey: (user) => user.mail }, (user, ctx) => ctx.attempt);
// @ts-expect-error: The handler would receive a string.
app.job('date', ({ at }: { at: Date }) => at.getTime());
// @ts-expect-error: The handler would receive strings.
app.job('dates', { queue: 'q' }, (payload: { at?: Date[] }, ctx) => ctx.attempt);
declare class Invoice {
  cents: number;
  lines: Invoice[];
  format(): string;
}
app.job('entity', (invoice: Invoice) => invoice.cents);
// @ts-expect-error: JSON has no Set.
app.job('set', (payload: { ids: Set<number> }) => payload.ids.size);
// @ts-expect-error: JSON has no Map.
app.job('map', (payload: Map<string, number>) => payload.size);
// @ts-expect-error: A bigint needs a schema.
app.job('bigint', (payload: { id: bigint }) => payload.id);
// @ts-expect-error: The schedule lacks the payload.
app.job('bare', { schedule: '@daily' }, (order: { id: number }) => order.id);
// @ts-expect-error: The schedule lacks the payload.
app.job('bare', { schedule: { cron: '@daily' } }, (order: { id: number }, ctx) => ctx.attempt);
// @ts-expect-error: The schedule lacks the payload.
app.job('bare', { schema, schedule: '@daily' }, () => 1);

const ship = declareJob<{ id: number }, string>('ship', { uniqueKey: ({ id }) => String(id) });
const dated = declareJob('dated', { schema, resultSchema: schema });
await run(app.handle(ship, async ({ id }, ctx) => `${id}/${ctx.attempt}`, { onDeadLetter: ({ id }) => id }), { id: 1 });
app.handle(dated, ({ at }) => ({ at: at.toISOString() }));
app.handle(declareJob('tick', { schedule: '@daily' }), () => 1);
(await ship.result(pool, '1', wait)) satisfies string;
(await dated.result(pool, '1', wait)) satisfies { at: Date };
// @ts-expect-error: The handler's payload differs from the declaration.
app.handle(ship, (order: { id: string }) => order.id);
// @ts-expect-error: The handler needs more than the declaration has.
app.handle(ship, (order: { id: number; name: string }) => order.name);
// @ts-expect-error: The handler's result differs from the declaration.
app.handle(ship, ({ id }) => id);
// @ts-expect-error: The handler would receive a string.
declareJob<{ at: Date }>('date');
// @ts-expect-error: The schedule lacks the payload.
declareJob<{ id: number }>('bare', { schedule: '@daily' });

// Generic code cannot prove that its payload survives JSON, or that its schedule has a payload.
export function define<Payload>(kind: string, options: JobOptions<Payload>, handler: Handler<Payload>): Job<Payload>[] {
  declareJob<Payload>(kind, { queue: 'generic' });
  return [app.job(kind, handler), app.job(kind, options, handler), app.job<Payload>(kind, { queue: 'generic' }, handler)];
}
export function defineForTenant<Payload extends { tenant: string }>(kind: string, handler: Handler<Payload>): Job<Payload> {
  return app.job(kind, { groupKey: ({ tenant }) => tenant }, handler);
}

declare const options: JobOptions<{ id: number }>;
declare const schedule: Schedule<{ id: number }>;
app.job('options', options, (order: { id: number }) => order.id);
app.job<{ id: number }>('explicit', options, (order) => order.id);
app.job('schedule', { schedule }, (order: { id: number }) => order.id);
app.job('schema', { ...options, schema: z.object({ id: z.number() }) }, (order) => order.id);
// @ts-expect-error: A schedule has no such property.
app.job('zone', { schedule: { cron: '@daily', payload: 1, zone: 'UTC' } }, (id: number) => id);

type Value = string | number | boolean | null | Value[] | { [key: string]: Value };
(await app.job('recursive', (value: Value) => value).result(pool, '1', wait)) satisfies Value;
app.job('prisma', (value: Prisma.InputJsonValue) => value);

const parent = app.job('parent', async (_: unknown, ctx) => {
  (await ctx.step('plain', async () => ({ at: new Date() }), { connection: pool })) satisfies { at: string };
  (await ctx.step('typed', () => ({ at: '2030-01-01T00:00:00Z' }), { schema })) satisfies { at: Date };
  (await ctx.step('nothing', () => undefined)) satisfies null;
  (await ctx.wait<{ at: Date }>('plain', { timeout: '1d' })) satisfies { at: string };
  (await ctx.wait('typed', { schema })) satisfies { at: Date };
  (await ctx.waitAny('first', ['yes', 'no'])) satisfies 'yes' | 'no';
  (await ctx.call('array', [1, 2].map((id) => charge.prepare({ id })))) satisfies number[];
  (await ctx.call('tuple', [stamp.prepare(), dated.prepare({ at: '' })])) satisfies [{ at: string }, { at: Date }];
  (await ctx.call('void', [app.job('void', async () => {}).prepare()])) satisfies [null];
  await ctx.start('children', [charge.prepare({ id: 1 }), report.prepare()]);
  // @ts-expect-error: The date arrives as a string.
  (await ctx.step('date', () => new Date())) satisfies Date;
  // @ts-expect-error: The function must return the schema's input.
  await ctx.step('input', () => ({ at: new Date() }), { schema });
  // @ts-expect-error: A signal without a type is unknown.
  (await ctx.wait('untyped')) satisfies string;
  // @ts-expect-error: The results have the children's types.
  (await ctx.call('results', [charge.prepare({ id: 1 })])) satisfies string[];
  // @ts-expect-error: A child is a prepared message, not a job.
  await ctx.call('jobs', [report]);
});
(await parent.signal(pool, '1', 'approved')) satisfies 'stored' | 'duplicate' | 'too_late' | 'unknown';

await enqueueBatch(pool, [charge.prepare({ id: 1 }), report.prepare()]);
app.job('several', { queue: ['normal', 'urgent'] }, (id: number) => id).inQueue('urgent');
app.handle(declareJob('several', { queue: ['normal', 'urgent'], schema }), () => 1);
options.queue satisfies string | undefined;
await scheduleAdd(pool, report, '@daily');
await scheduleAdd(pool, charge, { name: 'charge/1', cron: '@daily', payload: { id: 1 } });
// @ts-expect-error: The schedule lacks the payload.
await scheduleAdd(pool, charge, '@daily');
// @ts-expect-error: The payload has the wrong type.
await scheduleAdd(pool, charge, { cron: '@daily', payload: { id: '1' } });
export const handWritten = { attempt: 2 } as Context;
const requiredMembers = {
  queue: 'default',
  kind: 'job',
  msgId: '1',
  attempt: 1,
  maxAttempts: 5,
  readCt: 1,
  shard: 0,
  enqueuedAt: new Date(),
  headers: {},
  topic: undefined,
  batchId: undefined,
  batchSummary: undefined,
  signal: new AbortController().signal,
  complete: async () => {},
  reportProgress: () => {},
};
export const withoutSteps: Context = requiredMembers;
declare const steps: Required<Pick<Context, 'step' | 'sleep' | 'wait' | 'waitAny' | 'start' | 'call'>>;
export const withSteps: Context = { ...requiredMembers, ...steps, isSuspended: false };
export interface TenantContext extends Context {
  tenant: string;
}
export async function annotated({ step, isSuspended }: TenantContext): Promise<[number, boolean]> {
  return [await step('one', () => 1), isSuspended];
}
// @ts-expect-error: A member that may be omitted keeps its type.
export const wrong: Context = { ...requiredMembers, isSuspended: 'no' };
// Without an annotation of `ctx`, a key function may destructure the payload.
app.job('destructured', { groupKey: ({ tags }) => tags.join() }, (user: { tags: string[] }, ctx) => ctx.attempt);

// The filter of cancelAll is any part of the payload.
const shipment = app.job('shipment', (payload: { customer: { id: number; name: string }; tags: string[] }) => payload.tags);
void shipment.cancelAll(pool, { customer: { id: 7 }, tags: ['gift'] });
// @ts-expect-error -- The key is misspelled.
void shipment.cancelAll(pool, { costumer: { id: 7 } });

const listed: QueueOptions = { priorities: [10, 0] };
const ranged: QueueOptions<'100..-100'> = { priorities: '100..-100' };
Math.max(...(listed.priorities ?? []));
new App({ queues: { listed, ranged, inline: { priorities: '0..255' } } });
// @ts-expect-error A range has two numbers.
new App({ queues: { wrong: { priorities: 'high' } } });
