import { inspect, types } from 'node:util';

import type { StandardSchemaV1 } from '@standard-schema/spec';

import type { Handler, Middleware } from './chain.js';
import type { DeclaredJob } from './declaration.js';
import { migrate, type MigrateOptions } from './engine.js';
import { type Part, TAKE_PART, takePart } from './handler-process.js';
import { HOOK_OPTIONS, type Hooks, hooksOf } from './hooks.js';
import { Definition, type InferSchedule, type Job, type JobOptions, type Owner, type Queues, type ScheduleFor } from './job.js';
import { stringify } from './json.js';
import { warnOnce } from './logger.js';
import { checkOptions, type QueueOptions, type Schedule, toSql } from './options.js';
import type { SurvivesJson } from './payload.js';
import { PROTOCOL } from './protocol.js';
import { loadSentry } from './sentry.js';
import { databaseOf, type DatabaseSettings } from './settings.js';
import { APPLICATION, type Application, runWorker, type Summary, type WorkerOptions } from './worker.js';

export interface AppOptions extends Hooks {
  /** The database for `migrate` and `run`. The default is the environment variable `DATABASE_URL`. */
  databaseUrl?: string;
  /**
   * Replaces `databaseUrl` with the settings that you pass to node-postgres or postgres.js. `ssl: true` verifies the
   * server's certificate, and `ssl.ca`, `ssl.cert` and `ssl.key` are PEM text. A password cannot be a function.
   */
  database?: string | DatabaseSettings;
  /** Options by queue name. `migrate` and `run` apply them. */
  queues?: Record<string, QueueOptions<readonly number[] | `${number}..${number}`>>;
}

/**
 * The payload's type in options. The compiler checks them before a handler that has an unannotated parameter, so the
 * payload is not yet known then. A separate type parameter keeps the options from fixing it. Any stricter type than `any`
 * would reject correct key functions too, so `keys.ts` looks for a misspelled property when a job is sent.
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any, @typescript-eslint/no-invalid-void-type -- `void` is the default payload.
type SoFar<Payload> = [Payload] extends [void] ? any : Payload;

/** A set of jobs. */
export class App {
  readonly #options: AppOptions;
  readonly #hooks: Hooks;
  readonly #jobs = new Map<string, Map<string, Definition>>();
  readonly #middleware: Middleware[] = [];

  constructor(options: AppOptions = {}) {
    if (typeof options !== 'object') throw new TypeError('App takes an object, such as { databaseUrl }');
    this.#options = checkOptions('App', options, ['databaseUrl', 'database', 'queues', ...HOOK_OPTIONS]);
    if ('database' in this.#options && 'databaseUrl' in this.#options) throw new TypeError('App takes database or databaseUrl, not both');
    this.#hooks = hooksOf(this.#options);
    void loadSentry();
  }

  /** Defines a job whose payload is validated by a Standard Schema, such as one from Zod or Valibot. */
  job<Schema extends StandardSchemaV1, Result = unknown, Given = Schedule>(
    kind: string,
    options: JobOptions<StandardSchemaV1.InferInput<Schema>, StandardSchemaV1.InferOutput<Schema>, Queues> &
      InferSchedule<Given> &
      NoInfer<ScheduleFor<StandardSchemaV1.InferInput<Schema>, Given>> & { schema: Schema },
    handler: Handler<StandardSchemaV1.InferOutput<Schema>, Result>,
  ): Job<StandardSchemaV1.InferInput<Schema>, Awaited<Result>>;
  /** Defines a job whose payload has the type of the handler's first parameter. */
  job<Payload = void, Result = unknown, Known = SoFar<Payload>, Given = Schedule>(
    kind: string & NoInfer<SurvivesJson<Payload>>,
    options: JobOptions<NoInfer<Known>, NoInfer<Known>, Queues> & InferSchedule<Given> & NoInfer<ScheduleFor<Payload, Given>>,
    handler: Handler<Payload, Result>,
  ): Job<Payload, Awaited<Result>>;
  job<Payload = void, Result = unknown>(
    kind: string & NoInfer<SurvivesJson<Payload>>,
    handler: Handler<Payload, Result>,
  ): Job<Payload, Awaited<Result>>;
  job(kind: string, second: JobOptions<unknown, unknown, Queues> | Handler<unknown>, third?: Handler<unknown>): Job {
    if (typeof second === 'function' && third) throw new TypeError(`job ${inspect(kind)} takes its handler last`);
    const [options, handler] = typeof second === 'function' ? [{}, second] : [second, third];
    return this.#add(new Definition(kind, options, this.#checkHandler(kind, handler), this.#owner()));
  }

  /** Attaches the handler of a declared job. The returned job also works with the test helper `run`. */
  handle<Payload, Result, Decoded, Received>(
    declared: DeclaredJob<Payload, Result, Decoded, Received>,
    handler: NoInfer<Handler<Decoded, Result | PromiseLike<Result>>>,
    options: NoInfer<Pick<JobOptions<Payload, Decoded>, 'onDeadLetter'>> = {},
  ): Job<Payload, Result, Received> {
    const job: unknown = declared;
    if (!(job instanceof Definition)) throw new TypeError('the first argument of app.handle must be a job that declareJob has returned');
    const checked = checkOptions('app.handle', options, ['onDeadLetter']) as JobOptions;
    return this.#add(job.withHandler(this.#checkHandler(job.kind, handler), checked, this.#owner())) as Job<Payload, Result, Received>;
  }

  #checkHandler(kind: string, handler: unknown): Handler<unknown> {
    if (typeof handler !== 'function') throw new TypeError(`job ${inspect(kind)} needs a handler function as its last argument`);
    if (types.isGeneratorFunction(handler)) {
      const text = `the handler of job ${inspect(kind)} is a generator, whose body runs only if middleware iterates it: use an async function`;
      warnOnce(this.#hooks.logger, { event: 'generator_handler', kind }, text);
    }
    return handler as Handler<unknown>;
  }

  #owner(): Owner {
    return { middleware: this.#middleware, logger: this.#hooks.logger };
  }

  #add(job: Definition): Job {
    const taken = job.queues.find((queue) => this.#jobs.get(queue)?.has(job.kind));
    if (taken !== undefined) throw new TypeError(`queue ${inspect(taken)} already has a job of the kind ${inspect(job.kind)}`);
    for (const queue of job.queues) this.#jobs.set(queue, (this.#jobs.get(queue) ?? new Map<string, Definition>()).set(job.kind, job));
    return job;
  }

  /** Adds a function that wraps every attempt. The first one added is the outermost. */
  middleware(middleware: Middleware): void {
    if (types.isGeneratorFunction(middleware)) {
      throw new TypeError('middleware cannot be a generator, because calling it would not run its body: use an async function that awaits next()');
    }
    this.#middleware.push(middleware);
  }

  /** Installs or upgrades the schema, and creates or updates the app's queues, schedules and subscriptions. */
  async migrate(options: MigrateOptions = {}): Promise<void> {
    const { database, manifest } = await this[APPLICATION]();
    const jobs = this.#definitions().flatMap((job) => job.describeDefaults());
    await migrate(database, stringify({ ...manifest, jobs }, 'the option', true), checkOptions('migrate', options, ['timeout']));
  }

  /** Runs a worker in this process until SIGTERM or SIGINT. Rejects with `EngineError` unless it stops cleanly. */
  async run(options: WorkerOptions = {}): Promise<Summary> {
    return runWorker(await this[APPLICATION](), options);
  }

  /** @internal */
  async [TAKE_PART](part: Part): Promise<void> {
    await takePart(await this[APPLICATION](), part);
  }

  /** @internal */
  async [APPLICATION](): Promise<Application> {
    const database = databaseOf(this.#options.database ?? this.#options.databaseUrl);
    return { database, manifest: await this.#manifest(), jobs: this.#jobs, hooks: this.#hooks };
  }

  #definitions(): Definition[] {
    return [...new Set([...this.#jobs.values()].flatMap((kinds) => [...kinds.values()]))];
  }

  async #manifest(): Promise<Application['manifest']> {
    const options = new Map(Object.entries(this.#options.queues ?? {}));
    const queues = Array.from(new Set([...options.keys(), ...this.#jobs.keys()]), (name) => ({
      name,
      kinds: [...(this.#jobs.get(name)?.keys() ?? [])],
      options: options.has(name) ? toSql(options.get(name) ?? {}) : undefined,
    }));
    const schedules = new Map<string, object>();
    const jobs = this.#definitions();
    for (const job of jobs) {
      if (!job.schedule) continue;
      const schedule = await job.describeSchedule(job.schedule);
      if (schedules.has(schedule.name)) {
        throw new TypeError(`two schedules have the name ${inspect(schedule.name)}: give one of them another name`);
      }
      schedules.set(schedule.name, schedule);
    }
    const subscriptions = jobs.flatMap((job) => job.describeSubscriptions());
    return { protocol: PROTOCOL, queues, schedules: [...schedules.values()], subscriptions };
  }
}
