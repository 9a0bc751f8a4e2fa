// The life cycle of a worker whose handlers run in this process: startup, signals and shutdown.

import type { Duplex } from 'node:stream';
import { inspect } from 'node:util';

import { Channel } from './channel.js';
import { declarations } from './declaration.js';
import { Dispatcher, type Integrations, type Jobs, loadIntegrations } from './dispatcher.js';
import { type Duration, milliseconds, seconds } from './duration.js';
import { describeExit, type Exit, startEngine, warnWithoutDatabase } from './engine.js';
import { EngineError } from './errors.js';
import { HOOK_OPTIONS, type Hooks, hooksOf, Reporter, startUp } from './hooks.js';
import { stringify } from './json.js';
import { checkOptions } from './options.js';
import { matches } from './patterns.js';
import type { StateFrame } from './protocol.js';
import type { Database } from './settings.js';
import { onStopRequest, SIGNALS } from './signals.js';

/** The key of the `App` method that returns its `Application`. */
export const APPLICATION = Symbol.for('vtq.application');

/** What a worker needs to know about its app. */
export interface Application {
  database: Database;
  manifest: { protocol: number; queues: object[]; schedules: object[]; subscriptions: object[] };
  jobs: Jobs;
  hooks: Hooks;
}

/** A hook replaces the one in the app's options. */
export interface WorkerOptions extends Hooks {
  /**
   * The queues or patterns to process, optionally with their concurrency. The default is every queue that has a job. A
   * string has the syntax of `vtq start --queues`.
   */
  queues?: string | readonly string[] | Readonly<Record<string, number>>;
  /** The number of concurrent jobs in each queue. The default is 10. */
  concurrency?: number;
  /** Stop when no job is ready or running. */
  once?: boolean;
  /** How long a shutdown waits for running handlers. The default is 20 seconds. */
  drainTimeout?: Duration;
  /** How long a handler may continue after its timeout before it counts as stuck, and how long `onShutdown` may take. The default is 5 seconds. */
  grace?: Duration;
  /** Starts a graceful shutdown. With this option, the worker installs no signal handlers. */
  signal?: AbortSignal;
  /** Other flags of `vtq start`. */
  flags?: readonly string[];
}

/** The number of outcomes that a worker has recorded. */
export interface Summary {
  done: number;
  retried: number;
  dead: number;
  released: number;
}

/** A running engine, and this process's side of the protocol. */
interface Started {
  channel: Channel;
  dispatcher: Dispatcher;
  exit: Promise<Exit>;
}

const DEFAULT_GRACE = '5s';
const OPTIONS = ['queues', 'concurrency', 'once', 'drainTimeout', 'grace', 'signal', 'flags', ...HOOK_OPTIONS];
const SOCKET_FD = 3;
const NO_OUTCOMES = { done: 0, retried: 0, dead: 0, released: 0 };

export async function runWorker(app: Application, options: WorkerOptions): Promise<Summary> {
  const checked = checkOptions('a worker', options, OPTIONS);
  const hooks = { ...app.hooks, ...hooksOf(checked) };
  try {
    return await work({ ...app, hooks }, checked);
  } catch (err) {
    // A server may not await the worker until it shuts down.
    new Reporter(hooks, undefined).log({ level: 'error', event: 'failed', text: 'the worker has stopped', fields: { err } });
    if (!hooks.logger) console.error(`vtq: the worker has stopped: ${err instanceof Error ? err.message : inspect(err)}`);
    throw err;
  }
}

async function work(app: Application, options: WorkerOptions): Promise<Summary> {
  const args = ['start', `--socket-fd=${SOCKET_FD}`, ...argumentsOf(options, app.jobs)];
  const integrations = await loadIntegrations();
  if (options.signal?.aborted) return { ...NO_OUTCOMES };

  warnWithoutDatabase(app.database, args);
  const hooks = await startUp(app.hooks);
  let worker: Started | undefined;
  try {
    if (options.signal?.aborted) return { ...NO_OUTCOMES };
    worker = await start(app, args, integrations, options.signal);
    return await serve(worker, options.signal);
  } finally {
    // The engine's value includes a `--grace` among the flags.
    const graceMs = worker?.dispatcher.stopping?.grace_ms ?? 1000 * seconds('grace', options.grace ?? DEFAULT_GRACE);
    await new Reporter(hooks, undefined).shutDownWithin(graceMs);
  }
}

async function start(app: Application, args: string[], integrations: Integrations, signal: AbortSignal | undefined): Promise<Started> {
  const manifest = workerManifest(app, { ownsProcess: !signal });
  const { child, exit } = startEngine(app.database, args, ['ignore', 'ignore', 'inherit', 'pipe']);
  // Without a process ID the start has failed, and `exit` rejects.
  if (child.pid === undefined) await exit;
  const channel = new Channel(child.stdio[SOCKET_FD] as Duplex);
  const dispatcher = new Dispatcher(app.jobs, app.hooks, integrations, channel);
  channel.send(manifest);
  return { channel, dispatcher, exit };
}

async function serve({ channel, dispatcher, exit }: Started, signal: AbortSignal | undefined): Promise<Summary> {
  const stopListening = onShutdown(signal, channel);
  try {
    const status = await exit;
    return summaryOf(status, dispatcher.state);
  } finally {
    stopListening();
    void dispatcher.close(new EngineError('vtq has exited, so the lease is no longer renewed'));
  }
}

export function workerManifest({ manifest, hooks }: Application, { ownsProcess = false } = {}): string {
  const worker = { has_logger: hooks.logger !== undefined, owns_process: ownsProcess, holds_spares: true };
  return stringify({ ...manifest, worker }, 'the option', true);
}

/** Returns the flags of `vtq start`. */
export function argumentsOf(options: WorkerOptions, jobs: Jobs): string[] {
  const { queues = [...jobs.keys()], concurrency = 10, once, drainTimeout, grace, flags = [] } = options;
  checkHasJobs(jobs);
  const pools = poolsOf(queues, concurrency, jobs);
  checkDeclarations(pools, jobs);
  const args = [`--queues=${pools}`];
  if (once) args.push('--once');
  if (drainTimeout !== undefined) args.push(`--drain-timeout=${milliseconds('drainTimeout', drainTimeout)}`);
  if (grace !== undefined) args.push(`--grace=${milliseconds('grace', grace)}`);
  return [...args, ...flags];
}

export function checkHasJobs(jobs: Jobs): void {
  if (jobs.size > 0) return;
  const names = [...new Set(Array.from(declarations.values(), ({ kind }) => inspect(kind)))].join(', ');
  const declared = names && `. These jobs are only declared: ${names}`;
  throw new TypeError(`the app has no job: define a job with app.job or app.handle, and import every module that does so${declared}`);
}

/** Rejects a worker that would serve the queue of a declared job without having its handler. */
function checkDeclarations(pools: string, jobs: Jobs): void {
  const served = pools.replace(/:[^;]*/g, '').match(/[\w*.-]+/g) ?? [];
  for (const { queue, kind } of declarations.values()) {
    if (!served.some((name) => matches(name, queue) || matches(queue, name))) continue;
    if ([...jobs].some(([defined, kinds]) => kinds.has(kind) && matches(defined, queue))) continue;
    throw new TypeError(
      `job ${inspect(kind)} is declared in the queue ${inspect(queue)}, but has no handler: ` +
        'import the module that calls app.handle for it, or give the job a queue that this worker does not process',
    );
  }
}

function poolsOf(queues: NonNullable<WorkerOptions['queues']>, concurrency: number, jobs: Jobs): string {
  if (typeof queues === 'string') {
    return queues.replace(/[^;]+/g, (pool) => (/:|^\s*$/.test(pool) ? pool : `${pool}: ${concurrency}`));
  }
  const pools = Array.isArray(queues)
    ? queues.map((queue: string) => [queue, concurrency] as const)
    : Object.entries(queues as Record<string, number>);
  if (pools.length === 0) throw new TypeError('the worker has no queue to process: define a job before you run it');
  for (const [queue, slots] of pools) {
    const hasJob = [...jobs.keys()].some((defined) => matches(defined, queue) || matches(queue, defined));
    if (!hasJob) throw new TypeError(`the app has no job in the queue ${inspect(queue)}`);
    if (!Number.isInteger(slots) || slots < 1) {
      throw new TypeError(`the concurrency of queue ${inspect(queue)} is ${inspect(slots)}: it must be a positive integer`);
    }
  }
  return pools.map(([queue, slots]) => `${queue}: ${slots}`).join('; ');
}

/** Stops the engine when a shutdown is requested. Returns a function that removes the listeners. */
function onShutdown(signal: AbortSignal | undefined, channel: Channel): () => void {
  let isStopping = false;
  const stop = (): void => {
    if (isStopping) {
      // This is the second signal. The engine records the results that it has, and exits when the socket closes.
      channel.flush();
      process.exit(130);
    }
    isStopping = true;
    channel.send('{"type":"stop"}');
  };
  if (!signal) return onStopRequest(stop);
  if (signal.aborted) stop();
  signal.addEventListener('abort', stop);
  return () => {
    signal.removeEventListener('abort', stop);
  };
}

function summaryOf(exit: Exit, lastFrame: StateFrame | undefined): Summary {
  if (lastFrame?.type === 'error') throw new EngineError(lastFrame.message);
  if (lastFrame?.type === 'stopped') {
    const { done, retried, dead, released, interrupted } = lastFrame;
    if (exit.code === 0) return { done, retried, dead, released };
    const problem = interrupted > 0 ? `interrupted ${interrupted} of its handlers` : 'could not record every outcome';
    throw new EngineError(`the worker ${problem} at shutdown, so those jobs will be delivered again`);
  }
  // A signal to the process group can reach the engine before it has installed its handlers.
  if (!lastFrame && SIGNALS.some((name) => name === exit.signal)) return { ...NO_OUTCOMES };
  throw new EngineError(`the worker stopped because ${describeExit(exit)}`);
}
