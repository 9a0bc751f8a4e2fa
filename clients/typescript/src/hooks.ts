// Reports the worker's events to the application: to its logger, to Sentry and to its hooks.

import timers from 'node:timers';
import { inspect, types } from 'node:util';

import type { Context } from './context.js';
import { MAX_TIMER_MS } from './duration.js';
import { type Logger, warnOnce } from './logger.js';
import { reportOf } from './outcome.js';
import type { LogFrame, RecordedOutcome } from './protocol.js';
import { captureFailure, type Sentry } from './sentry.js';

type ProcessHooks = (() => unknown) | readonly (() => unknown)[];

export interface Hooks {
  /**
   * Awaited in each process that runs handlers, before its first job. An error stops the worker.
   * A generator runs until its first `yield`, and continues after the `onShutdown` hooks.
   */
  onStartup?: ProcessHooks;
  /** Awaited in each process that runs handlers, after its last job, for up to the grace period. Several hooks run in reverse order. */
  onShutdown?: ProcessHooks;
  /** Receives the worker's log and each failed attempt. The default prints them on standard error. */
  logger?: Logger;
  /** Called once, when the worker has connected to the database. */
  onReady?: () => unknown;
  /** Called for each failed attempt, after its outcome is recorded. It replaces the default output of the stack trace. */
  onError?: (error: unknown, ctx: Context, outcome: RecordedOutcome) => unknown;
  /** Called for each job that the worker dead-letters. */
  onDeadLetter?: (error: unknown, ctx: Context) => unknown;
}

export interface Failure {
  error: unknown;
  ctx: Context & { readonly isCancelled: boolean };
  outcome: RecordedOutcome;
  /** Calls the job's own final-failure handler, if it has one. */
  callJobHook?: () => unknown;
}

// Fake timers in an application's tests replace these functions.
const { setTimeout, clearTimeout } = timers;

const FLUSH_MS = 10_000;
const FUNCTIONS = ['onReady', 'onError', 'onDeadLetter'] as const;
const PROCESS_HOOKS = ['onStartup', 'onShutdown'] as const;
export const HOOK_OPTIONS = ['logger', ...FUNCTIONS, ...PROCESS_HOOKS];

/** Returns the hooks among the options. */
export function hooksOf(options: Hooks): Hooks {
  for (const name of FUNCTIONS) {
    const hook: unknown = options[name];
    if (hook !== undefined && typeof hook !== 'function') throw new TypeError(`${name} is ${inspect(hook)}: it must be a function`);
  }
  for (const name of PROCESS_HOOKS) {
    if (listOf(options[name]).every((hook: unknown) => typeof hook === 'function')) continue;
    throw new TypeError(`${name} is ${inspect(options[name])}: it must be a function, or an array of functions`);
  }
  const logger = options.logger as Partial<Logger> | null | undefined;
  if (logger !== undefined && (['debug', 'info', 'warn', 'error'] as const).some((level) => typeof logger?.[level] !== 'function')) {
    throw new TypeError('logger must have the methods debug, info, warn and error, as a pino logger does');
  }
  return Object.fromEntries(Object.entries(options).filter(([name]) => HOOK_OPTIONS.includes(name)));
}

/** Runs the startup hooks. Returns the hooks with which to shut down, which include the rest of each generator. */
export async function startUp(hooks: Hooks): Promise<Hooks> {
  const rests: (() => unknown)[] = [];
  try {
    for (const hook of listOf(hooks.onStartup)) {
      const returned = await hook();
      if (!isGenerator(returned)) continue;
      await returned.next();
      rests.push(() => finish(returned));
    }
  } catch (error) {
    await new Reporter({ ...hooks, onShutdown: rests }, undefined).shutDown();
    throw error;
  }
  return { ...hooks, onShutdown: [...rests, ...listOf(hooks.onShutdown)] };
}

function isGenerator(value: unknown): value is Generator | AsyncGenerator {
  return types.isGeneratorObject(value);
}

/** Runs a generator to its end, and ignores any other value. */
async function finish(returned: unknown): Promise<void> {
  if (isGenerator(returned)) while (!(await returned.next()).done);
}

function listOf(hooks: ProcessHooks = []): (() => unknown)[] {
  return [hooks].flat();
}

/** None of its methods throws or rejects. */
export class Reporter {
  readonly #hooks: Hooks;
  readonly #sentry: Sentry | undefined;

  constructor(hooks: Hooks, sentry: Sentry | undefined) {
    this.#hooks = hooks;
    this.#sentry = sentry;
  }

  log({ level, event, text, fields, time }: Omit<LogFrame, 'type' | 'id' | 'time'> & { time?: string }): void {
    // A line about a crash arrives only when the next process has started. Loggers set the key `time` themselves.
    const occurred = time === undefined ? {} : { occurred_at: time };
    try {
      this.#hooks.logger?.[level]({ event, ...occurred, ...fields }, text);
    } catch (thrown) {
      console.error(`vtq: the logger failed: ${describe(thrown)}`);
    }
  }

  droppedKeys({ queue, kind }: Context, keys: string[]): void {
    const text =
      `job ${kind} (${queue}) runs without these keys of its payload, which its schema removes: ${keys.join(', ').slice(0, 500)}. ` +
      'Deploy workers before the code that sends a new key (repeats are not logged)';
    warnOnce(this.#hooks.logger, { event: 'unknown_arguments', queue, kind, keys }, text);
  }

  invalidResult({ queue, kind }: Context, reason: string): void {
    const text = `job ${kind} (${queue}) is done, but its result is not stored: ${reason} (repeats are not logged)`;
    warnOnce(this.#hooks.logger, { event: 'result_invalid', queue, kind, reason }, text);
  }

  unfinishedListener(): void {
    const text =
      'a SIGTERM listener has not ended the process within --grace. ' +
      'To stop sooner, let it close all connections and timers, or move its work to onShutdown';
    warnOnce(this.#hooks.logger, { event: 'listener_unfinished' }, text);
  }

  async ready(): Promise<void> {
    await this.call('onReady', () => this.#hooks.onReady?.());
  }

  async shutDown(): Promise<void> {
    for (const hook of listOf(this.#hooks.onShutdown).reverse()) await this.call('onShutdown', hook);
  }

  /** Like `shutDown`, but stops waiting after a time. A hook may wait for a connection that an abandoned handler still has. */
  async shutDownWithin(limitMs: number): Promise<void> {
    const limit = Promise.withResolvers<never>();
    const timer = setTimeout(limit.reject, Math.min(limitMs, MAX_TIMER_MS), new Error('it has not finished within the grace period'));
    await this.call('onShutdown', () => Promise.race([this.shutDown(), limit.promise]));
    clearTimeout(timer);
  }

  async failed({ error, ctx, outcome, callJobHook }: Failure): Promise<void> {
    const { logger, onError, onDeadLetter } = this.#hooks;
    const { queue, kind, msgId, attempt, maxAttempts } = ctx;
    const isDead = outcome === 'dead';
    const what = outcome === 'released' ? 'was interrupted and released, which has not used' : 'failed on';
    const text = `job ${kind} (${queue}/${msgId}) ${what} attempt ${attempt} of ${maxAttempts}${isDead ? ', and was dead-lettered' : ''}`;
    const fields = { err: error, outcome, queue, kind, msg_id: msgId, attempt, max_attempts: maxAttempts };
    void this.call('Sentry', () => {
      captureFailure(this.#sentry, error, ctx, outcome);
    }, ctx);
    this.log({ level: isDead ? 'error' : 'warn', event: isDead ? 'dead_lettered' : 'attempt_failed', text, fields });
    if (!logger && !onError) console.error(`vtq: ${text}\n${describe(error)}`);
    await this.call('onError', () => onError?.(error, ctx, outcome), ctx);
    if (isDead) {
      await this.call(`onDeadLetter of job ${kind}`, () => callJobHook?.(), ctx);
      await this.call('onDeadLetter', () => onDeadLetter?.(error, ctx), ctx);
    }
    // The engine may end this process next.
    if (ctx.isCancelled) await this.flush();
  }

  /** Waits until Sentry has sent its events. */
  async flush(): Promise<void> {
    await this.call('Sentry', () => this.#sentry?.flush(FLUSH_MS));
  }

  /** Awaits a function of the application, and logs its error. `ctx` is the attempt that it is about. */
  async call(name: string, hook: () => unknown, ctx?: Context): Promise<void> {
    try {
      await finish(await hook());
    } catch (err) {
      const text = ctx ? `job ${ctx.kind} (${ctx.queue}/${ctx.msgId}): ${name} failed` : `${name} failed`;
      const job = ctx && { queue: ctx.queue, kind: ctx.kind, msg_id: ctx.msgId };
      if (this.#hooks.logger) this.log({ level: 'error', event: 'hook_failed', text, fields: { err, ...job } });
      else console.error(`vtq: ${text}: ${describe(err)}`);
    }
  }
}

function describe(error: unknown): string {
  const { message, detail = message } = reportOf(error);
  // The stack lacks a message that was assigned after the error was created.
  return detail.includes(message) ? detail : `${message}\n${detail}`;
}
