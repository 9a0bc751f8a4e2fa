import { AsyncResource } from 'node:async_hooks';

import { Announcer } from './announcer.js';
import { Attempt } from './attempt.js';
import { Chain } from './chain.js';
import type { Link } from './channel.js';
import { AttemptError, PayloadError } from './errors.js';
import { type Hooks, Reporter } from './hooks.js';
import type { Definition } from './job.js';
import { outcomeOf, reportOf } from './outcome.js';
import { now, Pacer, SLOW_MS } from './pacer.js';
import { matches } from './patterns.js';
import type { AttemptFields, Frame, JobFrame, Outcome, OutcomeFrame, StateFrame, StoppingFrame } from './protocol.js';
import { Requests } from './requests.js';
import { inJobScope, loadSentry, type Sentry } from './sentry.js';
import { Slots } from './slots.js';
import { inSendersTrace, loadTracing, type Tracing } from './tracing.js';

/** The jobs of an app, by queue and kind. */
export type Jobs = ReadonlyMap<string, ReadonlyMap<string, Definition>>;

/** The libraries that a worker uses if the application has them. */
export interface Integrations {
  tracing: Tracing;
  sentry: Sentry | undefined;
}

/** An attempt that is running, or whose outcome the engine has yet to report. */
interface Run {
  ctx: Attempt;
  /** The handler's asynchronous context, in which the hooks run. */
  scope: AsyncResource;
  /** Set if the handler has failed for its own reasons. */
  failure?: { error: unknown };
}

export async function loadIntegrations(): Promise<Integrations> {
  return { tracing: await loadTracing(), sentry: await loadSentry() };
}

/** Handles the engine's frames: runs jobs and hooks, and sends one result for each. */
export class Dispatcher {
  /** The last frame that reports the engine's state. */
  state: StateFrame | undefined;
  /** Set once the whole worker is stopping. */
  stopping: StoppingFrame | undefined;
  readonly reporter: Reporter;
  readonly #runs = new Map<number, Run>();
  readonly #jobs: Jobs;
  readonly #integrations: Integrations;
  readonly #channel: Link;
  readonly #announcer: Announcer;
  readonly #requests: Requests;
  readonly #slots = new Slots(() => {
    this.#announcer.leaveStack();
  });
  readonly #pacer = new Pacer(() => {
    this.#announcer.leaveStack();
  });

  constructor(jobs: Jobs, hooks: Hooks, integrations: Integrations, channel: Link) {
    this.reporter = new Reporter(hooks, integrations.sentry);
    this.#jobs = jobs;
    this.#integrations = integrations;
    this.#channel = channel;
    this.#announcer = new Announcer(channel);
    this.#requests = new Requests(channel.send);
    channel.listen((frames) => {
      for (const frame of frames) this.#handle(frame);
      if (frames.some(({ type }) => type === 'job' || type === 'outcome')) this.#announcer.leaveStack();
    });
  }

  /** Aborts the running handlers, and reports the failures that the engine has not recorded. */
  async close(reason: Error): Promise<void> {
    const runs = [...this.#runs.values()];
    this.#runs.clear();
    this.#slots.clear();
    this.#announcer.close();
    this.#requests.close(reason);
    for (const { ctx } of runs) ctx.abort(reason);
    for (const { ctx, scope, failure } of runs) {
      if (failure) await scope.runInAsyncScope(() => this.reporter.failed({ ...failure, ctx, outcome: 'unknown' }));
    }
  }

  #handle(frame: Frame): void {
    switch (frame.type) {
      case 'job': {
        // Each job has its own scope, so that a handler's `AsyncLocalStorage.enterWith` affects no other job.
        const run = { ctx: new Attempt(frame, this.#channel.send, this.#requests), scope: new AsyncResource('vtq.job') };
        this.#runs.set(frame.id, run);
        this.#slots.add(frame, () => {
          this.#pacer.run(() => void run.scope.runInAsyncScope(() => this.#start(frame, run)));
        });
        break;
      }
      case 'cancel':
        if (this.#slots.remove(frame.id)) {
          this.#return(frame.id);
        } else if (frame.cause !== 'recall') {
          const { id, cause } = frame;
          this.#pacer.run(() => this.#runs.get(id)?.ctx.cancel(cause));
        }
        break;
      case 'outcome':
        this.#pacer.run(() => void this.#report(frame));
        break;
      case 'reply':
        this.#requests.answer(frame);
        break;
      case 'marker':
        this.#announcer.open(frame.path);
        break;
      case 'ping':
        this.#channel.sendNow('{"type":"pong"}');
        break;
      case 'log':
        this.reporter.log(frame);
        this.#channel.send(`{"type":"logged","id":${frame.id}}`);
        break;
      case 'ready':
        this.state = frame;
        void new AsyncResource('vtq.hook').runInAsyncScope(() => this.reporter.ready());
        break;
      case 'stopping':
        this.stopping = frame;
        break;
      case 'stopped':
      case 'error':
        this.state = frame;
    }
  }

  #return(id: number): void {
    this.#runs.delete(id);
    this.#channel.sendNow(`{"type":"returned","id":${id}}`);
  }

  async #start(frame: JobFrame, run: Run): Promise<void> {
    const { id } = frame;
    const { ctx } = run;
    const { tracing, sentry } = this.#integrations;
    let outcome: Outcome | undefined;
    let result = '';
    let isDecoded = false;
    const startedAt = now();
    this.#announcer.start(id, frame.pool);
    if (frame.revocable && this.#announcer.isRevoked(id)) {
      this.#return(id);
      this.#slots.free(frame);
      return;
    }
    try {
      const job = this.#find(frame);
      // A replacement process may have loaded code that differs from the worker's manifest.
      if (!job) throw new Error(`this process has no handler for the kind ${frame.kind}`);
      const decoded = job.codec.decode(frame.payload, (keys) => {
        this.reporter.droppedKeys(ctx, keys);
      });
      const payload: unknown = decoded instanceof Promise ? await decoded : decoded;
      isDecoded = true;
      const saveContext = (): void => void (run.scope = new AsyncResource('vtq.job'));
      const chain = new Chain(job.functions(), payload, ctx, saveContext);
      ctx.begin(job, chain);
      const call = (): unknown => chain.run();
      const returned = inJobScope(sentry, ctx, () => inSendersTrace(tracing, ctx, call));
      const value = returned === undefined ? undefined : await Promise.resolve(returned);
      if (ctx.fatal) throw ctx.fatal.error;
      result = resultProperties(ctx, value, this.reporter);
    } catch (thrown) {
      const finishing = ctx.finishSteps(thrown);
      if (finishing) await finishing;
      const { error } = ctx.fatal ?? { error: thrown };
      // A schema that throws, for example in a database query, has not found the payload invalid.
      const isUndecodable = !isDecoded && error instanceof PayloadError;
      outcome = isUndecodable ? { outcome: 'undecodable', error: reportOf(error) } : outcomeOf(error, ctx.stepsToReopen(error));
      if (outcome.outcome !== 'defer' && !ctx.isSuspended && !ctx.isAbortion(error)) run.failure = { error };
    }
    ctx.end();
    outcome = ctx.suspension ?? outcome;
    if (!outcome && !ctx.isCancelled) this.#runs.delete(id);
    const line = outcome ? outcomeLine(id, ctx, outcome) : doneLine(id, ctx, result);
    // `send` also schedules this turn's write, which must precede the start of the spares.
    this.#channel.send(line);
    // After a crash, a job runs again beside the culprit, which may end the process before that write.
    if (ctx.readCt > 1 || now() - startedAt > SLOW_MS) this.#channel.flush?.();
    this.#slots.free(frame);
  }

  /** Runs the hooks for an outcome. */
  async #report(frame: OutcomeFrame): Promise<void> {
    const run = this.#runs.get(frame.job_id ?? 0);
    this.#runs.delete(frame.job_id ?? 0);
    const failure = failureOf(frame, run);
    if (failure) {
      const ctx = run?.ctx ?? new Attempt(frame, () => undefined, this.#requests);
      const callJobHook = (): unknown => this.#find(frame)?.deadLettered(frame.payload, failure.error, ctx);
      this.#announcer.start(frame.id);
      const report = (): Promise<void> => this.reporter.failed({ ...failure, ctx, outcome: frame.outcome, callJobHook });
      await (run?.scope ?? new AsyncResource('vtq.hook')).runInAsyncScope(report);
    }
    this.#channel.send(`{"type":"result","id":${frame.id},"outcome":"done"}`);
  }

  /** A job of the queue itself takes precedence. Patterns are tried in order of definition. */
  #find({ queue, kind }: AttemptFields): Definition | undefined {
    return (
      this.#jobs.get(queue)?.get(kind) ??
      [...this.#jobs].find(([pattern, kinds]) => kinds.has(kind) && matches(pattern, queue))?.[1].get(kind)
    );
  }
}

function doneLine(id: number, ctx: Attempt, properties: string): string {
  const overrides = ctx.hasSeenCancel ? '' : ',"overrides_timeout":true';
  return `{"type":"result","id":${id},"outcome":"done"${overrides}${properties}}`;
}

function outcomeLine(id: number, ctx: Attempt, outcome: Outcome): string {
  const overrides = (outcome.outcome === 'defer' || outcome.outcome === 'suspend') && !ctx.hasSeenCancel;
  return JSON.stringify({ type: 'result', id, ...outcome, overrides_timeout: overrides || undefined });
}

/** Returns the error to report, given the one that the engine has recorded. */
function failureOf({ error: recorded }: OutcomeFrame, run: Run | undefined): { error: unknown } | undefined {
  const isTimeout = recorded?.class === 'timed_out';
  if (!recorded || (run?.failure && !isTimeout)) return run?.failure;
  const error = isTimeout ? new DOMException(recorded.message, 'TimeoutError') : new AttemptError(recorded.message, recorded.class);
  if (run?.failure) Object.defineProperty(error, 'cause', { value: run.failure.error });
  // The stack would show only this package.
  return { error: Object.defineProperty(error, 'stack', { value: `${error.name}: ${error.message}` }) };
}

/** The handler has finished its work, so a value that cannot be stored does not fail the job. */
function resultProperties(ctx: Attempt, value: unknown, reporter: Reporter): string {
  try {
    const json = ctx.resultJson(value);
    return json === undefined ? '' : `,"result":${json}`;
  } catch (cause) {
    const reason = reportOf(cause).message;
    reporter.invalidResult(ctx, reason);
    // An engine that does not know `result_error` also records an invalid result, because PostgreSQL cannot store this one.
    return `,"result":"\\u0000","result_error":${JSON.stringify(reason)}`;
  }
}
