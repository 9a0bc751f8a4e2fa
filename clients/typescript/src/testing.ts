// Helpers for testing jobs. They work with any test runner.

import { AssertionError } from 'node:assert';
import { inspect, isDeepStrictEqual } from 'node:util';

import type { App } from './app.js';
import { Cancellation } from './cancellation.js';
import { Chain } from './chain.js';
import { type Connection, query } from './connection.js';
import type { Context } from './context.js';
import { Definition, type Job } from './job.js';
import { parse, stringify } from './json.js';
import { outcomeOf } from './outcome.js';
import { decodeResult, encodeResult, requireResult } from './payload.js';
import { progressFrame } from './progress.js';
import { KIND_HEADER } from './protocol.js';
import { StepLog } from './step-log.js';
import { MemoryStore, needsDatabase } from './step-memory.js';
import type { StepMethods } from './step-methods.js';
import { currentStepCall, Steps } from './steps.js';
import type { Summary, WorkerOptions } from './worker.js';

export { runJobs, type RunJobsOptions } from './inline.js';
export { type TransactionOf, withRollback } from './rollback.js';

const DEFAULT_MAX_ATTEMPTS = 10;
const PAGE = 1000;
const FIND = `SELECT f.msg_id::text AS id, f.message::text AS payload
FROM vtq.find($1::text, $2::text::jsonb, ${PAGE}, $3::text::bigint) AS f ORDER BY f.msg_id DESC`;

interface FakeDelivery {
  store: MemoryStore;
  steps: Steps;
}

/** The deliveries of `fakeSteps`, by their method `step`. */
const deliveries = new WeakMap<object, FakeDelivery>();

/**
 * Runs a handler without a database, and returns its result or throws its error. The payload passes through JSON and
 * the schema, and the middleware runs. `overrides` replaces properties of the context, whose `complete` writes nothing.
 * A handler that returns after it has seen an aborted `signal` throws the signal's reason, unless it has called `complete`.
 * If the job has `keepResult`, the result also passes through JSON.
 * Steps run without being saved, and sleeps and backoffs are skipped. Waits and children need `fakeSteps`, or a replacement.
 */
export async function run<Payload>(
  job: Job<Payload>,
  payload: NoInfer<Payload>,
  overrides: Partial<Context> = {},
): Promise<unknown> {
  if (!(job instanceof Definition)) throw new TypeError('the first argument must be a job that App.job or App.handle has returned');
  const { codec, defaults, kind, queue } = job;
  const supplied = overrides.step && deliveries.get(overrides.step);
  const delivery = supplied ?? deliveryOf(new MemoryStore());
  const { steps } = delivery;
  const { signal = new AbortController().signal } = overrides;
  let isCompleted = false as boolean;
  const ctx: Context = {
    queue,
    kind,
    msgId: '1',
    attempt: 1,
    maxAttempts: defaults.maxAttempts ?? DEFAULT_MAX_ATTEMPTS,
    readCt: overrides.attempt ?? 1,
    shard: 0,
    enqueuedAt: new Date(),
    headers: { ...defaults.headers, [KIND_HEADER]: kind },
    signal,
    topic: undefined,
    batchId: undefined,
    batchSummary: undefined,
    // Rejects the arguments that a worker would reject.
    reportProgress: (percent, note) => void progressFrame(1, percent, note),
    isSuspended: false,
    ...steps.methods,
    ...(supplied ? {} : { wait: reject, waitAny: reject, start: reject, call: reject }),
    ...overrides,
    complete: async (...args) => {
      if (defaults.keepResult) requireResult(kind, args[1]);
      await overrides.complete?.(...args);
      isCompleted = true;
    },
  };
  const cancellation = new Cancellation(signal);
  Object.defineProperty(ctx, 'signal', { get: () => cancellation.watch(currentStepCall()) });
  Object.defineProperty(ctx, 'isSuspended', { get: () => overrides.isSuspended ?? steps.suspension !== undefined });
  Object.defineProperty(ctx, 'stepTry', { get: () => overrides.stepTry ?? steps.currentTry });
  steps.cancellation = cancellation;
  steps.saveFailure = job.saveFailure;
  steps.log = new StepLog(job.logger, ctx);
  const decoded = await codec.decode(await codec.encode(payload));
  const result = await deliver(delivery, ctx, () => new Chain(job.functions(), decoded, ctx).run());
  if (!isCompleted) cancellation.throwIfSeen();
  return result !== undefined && defaults.keepResult ? decodeResult(kind, encodeResult(kind, result)) : result;
}

function deliveryOf(store: MemoryStore): FakeDelivery {
  return { store, steps: new Steps(store) };
}

/** Calls a handler, and ends its steps as a worker would. */
async function deliver({ store, steps }: FakeDelivery, ctx: Context, handler: () => unknown): Promise<unknown> {
  try {
    const result = await handler();
    if (steps.fatal) throw steps.fatal.error;
    return result;
  } catch (thrown) {
    if (steps.isUsed) await steps.fail(thrown, ctx);
    const { error } = steps.fatal ?? { error: thrown };
    if (outcomeOf(error).outcome !== 'permanent') store.reopen(steps.toReopen(error));
    throw error;
  }
}

function reject(name: string): Promise<never> {
  return Promise.reject(needsDatabase(name));
}

export interface FakeStepOptions {
  /** The values of signals. */
  signals?: Record<string, unknown>;
  /** The results of the children of each `call` or `start`. */
  children?: Record<string, readonly unknown[]>;
  /** The waits that throw `StepTimeout`. */
  timedOut?: readonly string[];
}

/**
 * Keeps the steps of one job in memory. Pass `delivery()` to `run` as its overrides, and do so again to see what a later
 * delivery repeats. Sleeps and backoffs are skipped, and a wait for any other name throws `Suspended`.
 */
export function fakeSteps({ signals = {}, children = {}, timedOut = [] }: FakeStepOptions = {}): { delivery(): Pick<StepMethods, 'step' | 'sleep' | 'wait'> } {
  const store = new MemoryStore();
  for (const [name, value] of Object.entries(signals)) store.save(name, 'signal', 'done', JSON.stringify(value ?? null));
  for (const [name, results] of Object.entries(children)) store.save(name, 'children', 'done', JSON.stringify(results));
  for (const name of timedOut) store.save(name, undefined, 'timed_out', 'null');
  const delivery = (): Pick<StepMethods, 'step' | 'sleep' | 'wait'> => {
    const next = deliveryOf(store);
    // `run` adds the other methods, so that spreading these does not hide a test's own replacements.
    const { step, sleep, wait } = next.steps.methods;
    deliveries.set(step, next);
    return { step, sleep, wait };
  };
  return { delivery };
}

/** Returns the JSON payloads of the job's queued messages, oldest first. It sees uncommitted sends on `connection`. */
export async function enqueued(connection: Connection, job: Job<never>): Promise<unknown[]> {
  const queue = job instanceof Definition ? job.queueName() : job.queue;
  const filter = JSON.stringify({ headers: { [KIND_HEADER]: job.kind } });
  const found: { id: string; payload: string }[] = [];
  for (;;) {
    const page = await query<(typeof found)[number]>(connection, FIND, [queue, filter, found.at(-1)?.id ?? null]);
    found.push(...page);
    if (page.length < PAGE) return found.reverse().map(({ payload }) => parse(payload));
  }
}

/** Asserts that the job has a queued message. If `expected` is given, the payload must have at least its properties. */
export async function assertEnqueued<Payload>(
  connection: Connection,
  job: Job<Payload>,
  expected?: Partial<NoInfer<Payload>>,
): Promise<void> {
  const wanted = expected === undefined ? undefined : parse(stringify(expected, 'the expected payload', true));
  const found = await enqueued(connection, job);
  if (found.some((payload) => wanted === undefined || matches(payload, wanted))) return;
  const condition = wanted === undefined ? '' : ` with ${inspect(wanted)}`;
  throw new AssertionError({
    message: `job ${inspect(job.kind)} was not enqueued${condition}; its queued payloads are ${inspect(found)}`,
  });
}

/** Runs committed jobs until none is ready. Delayed jobs, and retries that are not yet due, stay queued. */
export function drain(app: App, options: WorkerOptions = {}): Promise<Summary> {
  return app.run({ flags: ['--quiet'], signal: new AbortController().signal, ...options, once: true });
}

function matches(payload: unknown, wanted: unknown): boolean {
  return isDeepStrictEqual(payload, isObject(payload) && isObject(wanted) ? { ...payload, ...wanted } : wanted);
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
