// Runs jobs on the caller's connection. SQL takes the place of the engine, and the worker's dispatcher runs the handlers.

import timers from 'node:timers';
import { inspect } from 'node:util';

import type { App } from './app.js';
import type { Link } from './channel.js';
import { type Connection, executorOf, query } from './connection.js';
import { Dispatcher, type Jobs, loadIntegrations } from './dispatcher.js';
import { MAX_TIMER_MS } from './duration.js';
import { withStorableText } from './json.js';
import { checkOptions } from './options.js';
import { reportOf } from './outcome.js';
import { matches } from './patterns.js';
import type { Frame, JobFrame, OutcomeFrame, ReplyFrame, StepRequest } from './protocol.js';
import { isInTransaction, USE_SAVEPOINTS } from './rollback.js';
import { APPLICATION, checkHasJobs, type Summary } from './worker.js';

export interface RunJobsOptions {
  /** The queues or patterns to process. The default is every queue that has a job. */
  queues?: readonly string[];
  /** Also runs delayed jobs and retries, earliest first. Rate limits still apply, and no schedule fires. */
  skipDelays?: boolean;
  /** The number of attempts after which `runJobs` rejects. The default is 1,000. */
  limit?: number;
}

type Leased = JobFrame & { timeout: number | null };
type Settled = Pick<OutcomeFrame, 'outcome' | 'error'>;

// Fake timers in an application's tests replace these functions.
const { setTimeout, clearTimeout } = timers;

/** How long a handler may ignore its signal before the next job starts. */
const GRACE_MS = 1000;
/** A request without an answer would hang its handler, so the type requires all of them. */
const STEP_REQUESTS: Record<StepRequest['type'], true> = { load: true, save: true, start: true, fail: true, check: true, committed: true, verify: true, try: true, tried: true, cancel: true, pair: true };
const COUNTS: Partial<Record<Settled['outcome'], keyof Summary>> = { done: 'done', retry: 'retried', dead: 'dead', released: 'released' };

const READ = 'SELECT vtq.inline_read($1::text::jsonb, $2::text::boolean) AS frames';
const SETTLE = 'SELECT vtq.inline_settle($1::text::jsonb, $2::text::jsonb) AS settled';
const STEP = 'SELECT vtq.inline_step($1::text::jsonb, $2::text::jsonb) AS reply';

/**
 * Runs the queued jobs one at a time on `connection`, so it sees the jobs of an open transaction. Retries, batches,
 * results, middleware and error hooks work as in a worker. `onStartup` and `onShutdown` do not run.
 * If a handler's statement aborts the transaction, the attempt fails and its writes since the last saved step are rolled back.
 * Sleeps are skipped. A job that waits for a signal stays queued, so send the signal and call `runJobs` again.
 */
export async function runJobs(connection: Connection, app: App, options: RunJobsOptions = {}): Promise<Summary> {
  executorOf(connection);
  if (!(APPLICATION in (Object(app) as object))) throw new TypeError('the second argument of runJobs must be an App');
  const { queues, skipDelays = false, limit = 1000 } = checkOptions('runJobs', options, ['queues', 'skipDelays', 'limit']);
  if (!Number.isInteger(limit) || limit < 1) throw new TypeError(`limit is ${inspect(limit)}: it must be a positive integer`);
  const { jobs, hooks } = await app[APPLICATION]();
  const values = [JSON.stringify(selectQueues(jobs, queues)), String(skipDelays)];
  const runner = new Runner(connection, await isInTransaction(connection));
  new Dispatcher(jobs, hooks, await loadIntegrations(), runner);

  for (let attempts = 0; ; ) {
    const [{ frames }] = (await query(connection, READ, values)) as [{ frames: (Leased | OutcomeFrame)[] }];
    if (frames.length === 0) return runner.summary;
    for (const frame of frames) {
      if (frame.type === 'outcome') await runner.report({ ...frame, job_id: null });
      else if (++attempts <= limit) await runner.attempt(frame);
      else await runner.giveUp(frame, limit);
    }
  }
}

function selectQueues(jobs: Jobs, queues: unknown = [...jobs.keys()]): { name: string; kinds: string[] }[] {
  checkHasJobs(jobs);
  if (!Array.isArray(queues) || queues.some((queue) => typeof queue !== 'string')) {
    throw new TypeError(`queues is ${inspect(queues)}: it must be an array of names or patterns`);
  }
  return queues.flatMap((queue: string) => {
    const found = [...jobs].filter(([defined]) => matches(defined, queue) || matches(queue, defined));
    if (found.length === 0) throw new TypeError(`the app has no job in the queue ${inspect(queue)}`);
    return found.map(([defined, kinds]) => ({ name: matches(defined, queue) ? queue : defined, kinds: [...kinds.keys()] }));
  });
}

/** The engine's side of the protocol, for one call at a time. */
class Runner implements Link {
  readonly summary: Summary = { done: 0, retried: 0, dead: 0, released: 0 };
  readonly #connection: Connection;
  readonly #usesSavepoints: boolean;
  #deliver: ((frames: Frame[]) => void) | undefined;
  #resolve: ((line: string) => void) | undefined;
  #id = 0;
  /** The job whose handler is running. */
  #job: Leased | undefined;
  /** Whether the latest call has exceeded its timeout. */
  #hasTimedOut = false;
  /** Resolves when all requests for steps are answered. */
  #answered = Promise.resolve();
  /** The requests of this attempt that have added a step. */
  readonly #saved: string[] = [];

  constructor(connection: Connection, usesSavepoints: boolean) {
    this.#connection = connection;
    this.#usesSavepoints = usesSavepoints;
  }

  listen(onFrames: (frames: Frame[]) => void): void {
    this.#deliver = onFrames;
  }

  readonly send = (line: string): void => {
    if (line.startsWith(`{"type":"result","id":${this.#id},`)) this.#resolve?.(line);
    else if (Object.hasOwn(STEP_REQUESTS, /^\{"type":"(\w+)"/.exec(line)?.[1] ?? '')) this.#answer(line);
  };

  readonly sendNow = this.send;

  async attempt(job: Leased): Promise<void> {
    const id = ++this.#id;
    const { line, isAborted } = await this.#guard(async () => {
      this.#job = job;
      const result = await this.#call({ ...job, id }, job.timeout);
      this.#job = undefined;
      await this.#answered;
      return result;
    });
    // A worker saves steps on another connection, so the handler's rollback must not remove them. A repetition changes nothing.
    for (const request of this.#saved.splice(0)) await query(this.#connection, STEP, [leaseOf(job), request]);
    const { outcome } = JSON.parse(line) as { outcome: string };
    const hasHiddenError = isAborted && ['done', 'defer', 'suspend'].includes(outcome);
    const result = hasHiddenError ? failureLine(id, 'the handler caught an error that had aborted the transaction') : line;
    const settled = await this.#settle(job, this.#hasTimedOut ? `${result.slice(0, -1)},"timed_out":true}` : result);
    // A plain success has no hooks.
    if (outcome === 'done' && settled.outcome === 'done') this.summary.done++;
    else await this.report({ ...job, ...settled, type: 'outcome', job_id: id });
  }

  /** Counts an outcome, and runs its hooks. */
  async report(frame: OutcomeFrame): Promise<void> {
    const count = COUNTS[frame.outcome];
    if (count) this.summary[count]++;
    await this.#guard(() => this.#call({ ...frame, id: ++this.#id }, null));
  }

  /** Returns the job to its queue, and throws. */
  async giveUp(job: Leased, limit: number): Promise<never> {
    await this.#settle(job, '{"type":"result","id":0,"outcome":"defer","delay":0}');
    throw new Error(
      `runJobs has reached its limit of ${limit} attempts, and job ${inspect(job.kind)} (${job.queue}/${job.msg_id}) is still ready: ` +
        'look for a job that always defers or enqueues itself, or raise the option limit',
    );
  }

  async #settle(job: Leased, result: string): Promise<Settled> {
    // An error's text can contain any character.
    const storable = withStorableText(result);
    const [{ settled }] = (await query(this.#connection, SETTLE, [leaseOf(job), storable])) as [{ settled: Settled }];
    return settled;
  }

  /** Answers requests for steps in order. */
  #answer(line: string): void {
    const { type, id, request } = JSON.parse(line) as StepRequest & { id: number; request: number };
    const job = id === this.#id ? this.#job : undefined;
    const ask = async (): Promise<Pick<ReplyFrame, 'steps' | 'error'>> => {
      if (!job) return { error: { class: 'lease_lost', message: 'this attempt has ended' } };
      const [{ reply }] = (await query(this.#connection, STEP, [leaseOf(job), line])) as [{ reply: ReplyFrame }];
      if (this.#usesSavepoints && type !== 'load' && reply.steps) {
        this.#saved.push(line);
        // The step's function will not run again, so its writes must stay too.
        await executorOf(this.#connection)('SAVEPOINT vtq_step', []);
      }
      return reply;
    };
    this.#answered = this.#answered
      .then(ask)
      .catch((error: unknown) => ({ error: { class: 'failed' as const, message: reportOf(error).message } }))
      .then((reply) => this.#deliver?.([{ ...reply, type: 'reply', request }]));
  }

  /** Delivers a frame, and returns the line of its result. */
  #call(frame: JobFrame | OutcomeFrame, timeout: number | null): Promise<string> {
    return new Promise((resolve) => {
      let timer: NodeJS.Timeout | undefined;
      this.#hasTimedOut = false;
      this.#resolve = (line) => {
        clearTimeout(timer);
        resolve(line);
      };
      const cancel = (): void => {
        this.#hasTimedOut = true;
        timer = setTimeout(this.send, GRACE_MS, failureLine(frame.id, 'the handler ignored its signal'));
        this.#deliver?.([{ type: 'cancel', id: frame.id, cause: 'timeout' }]);
      };
      if (timeout !== null) timer = setTimeout(cancel, Math.min(timeout * 1000, MAX_TIMER_MS));
      this.#deliver?.([frame]);
    });
  }

  /** Keeps the caller's transaction usable if `call` aborts it. */
  async #guard(call: () => Promise<string>): Promise<{ line: string; isAborted: boolean }> {
    if (!this.#usesSavepoints) return { line: await call(), isAborted: false };
    const execute = executorOf(this.#connection);
    await execute('SAVEPOINT vtq_attempt', []);
    await execute('SAVEPOINT vtq_step', []);
    const line = await call();
    try {
      await execute('RELEASE SAVEPOINT vtq_attempt', []);
      return { line, isAborted: false };
    } catch {
      await execute('ROLLBACK TO SAVEPOINT vtq_step', []).then(undefined, (cause: unknown) => {
        throw new Error(`a handler or a hook has ended the transaction of runJobs: ${USE_SAVEPOINTS}`, { cause });
      });
      await execute('RELEASE SAVEPOINT vtq_attempt', []);
      return { line, isAborted: true };
    }
  }
}

function leaseOf(job: Leased): string {
  return JSON.stringify({ ...job, payload: undefined, headers: undefined });
}

function failureLine(id: number, message: string): string {
  return JSON.stringify({ type: 'result', id, outcome: 'retry', error: reportOf(message) });
}
