import { inspect } from 'node:util';

import type { StandardSchemaV1 } from '@standard-schema/spec';

import { whenReady } from './binding.js';
import type { Functions, Handler, Middleware } from './chain.js';
import { type Connection, executorOf } from './connection.js';
import type { Context } from './context.js';
import { shareClass } from './copies.js';
import { type Duration, seconds } from './duration.js';
import { andThen, type Eventually, mapInOrder } from './eventually.js';
import { ambientHeaders, mergeHeaders, stringifyHeaders } from './headers.js';
import { checkId } from './id.js';
import { keysOf } from './keys.js';
import type { Logger } from './logger.js';
import { type Message, Prepared } from './message.js';
import {
  checkOptions,
  copyOf,
  KEY_OPTIONS,
  MESSAGE_OPTIONS,
  messageToSql,
  type Schedule,
  type SendOptions,
  TIME_OPTIONS,
  toSql,
  UNIQUE_OPTIONS,
} from './options.js';
import { cancel, cancelAll, type CancelOptions, type DeadLetterOptions, deadLetters, type JobInfo, lookup, type PayloadFilter, purgeDeadLetters, reschedule, type RescheduleOptions, retryDeadLetters, savedSteps, type Scope, signal, type SignalOutcome } from './operations.js';
import { isPattern, matches } from './patterns.js';
import { Codec, decodeResult, type Json, MISSING, type Unless } from './payload.js';
import { type Progress, readProgress } from './progress.js';
import { describeOptions, type Encoded, send, type Sent } from './send.js';
import { checkSaveFailure } from './step-options.js';
import { waitForResult } from './waiting.js';

export type Queues = string | readonly string[];

/** The send options are defaults for each of the job's messages. */
export interface JobOptions<Payload = unknown, Decoded = Payload, Queue extends Queues = string>
  extends Omit<SendOptions<Payload>, (typeof TIME_OPTIONS)[number] | 'batchId'> {
  /**
   * A name, a pattern such as `tenant_*`, or an array of them. The default is `default`.
   * Workers run the job in all of them. Sends and schedules default to the first. The other methods need `inQueue`.
   */
  queue?: Queue;
  /** A cron expression, an interval such as `every('90m')`, or a schedule with more settings. */
  schedule?: string | Schedule<Payload>;
  /** The patterns of the topics that the job receives. */
  subscribe?: string | readonly string[];
  /** The default for that option of the job's steps. */
  saveFailure?: boolean;
  /** Called after a worker has dead-lettered the job. It runs at most once, and not if the payload cannot be decoded. */
  onDeadLetter?: (payload: Decoded, error: unknown, ctx: Context) => unknown;
}

/**
 * Requires a schedule to have a payload, unless the job can run without one. `Given` is the type of the option `schedule`.
 * The requirement is waived if that type allows a payload, as the type `JobOptions` does.
 */
export type ScheduleFor<Payload, Given = never> = Unless<
  true,
  (undefined extends Payload ? true : never) | (Record<string, never> extends Payload ? true : never) | AllowsPayload<Given>,
  { schedule?: { payload: Payload } | undefined }
>;

type AllowsPayload<Given> = Given extends unknown ? ('payload' extends keyof Given ? true : never) : never;

/** Lets the compiler infer `Given` from the option `schedule`, without accepting unknown properties in it. */
export type InferSchedule<Given> = [Given] extends [unknown] ? unknown : { schedule?: Given };

export interface WaitOptions {
  /** With a timeout of 0, the result is checked once. */
  timeout: Duration;
  /** Stops the wait, but not the job. */
  signal?: AbortSignal;
}

/** A kind of job, as defined by `App.job` or `declareJob`. */
export interface Job<Payload = unknown, Result = unknown, Received = Json<Result>> {
  readonly kind: string;
  readonly queue: string;
  /** Enqueues one job. If `connection` has an open transaction, the job commits or rolls back with it. */
  enqueue(connection: Connection, payload: Payload, options?: SendOptions<Payload>): Promise<Sent>;
  /** Enqueues jobs atomically in one statement, and returns their IDs in input order. */
  enqueueBatch(connection: Connection, payloads: Iterable<Payload>, options?: SendOptions<Payload>): Promise<Sent[]>;
  /** Returns a job for `enqueueBatch`, a child job, or a member or a follow-up for a batch. It is validated when it is sent. */
  prepare(payload: Payload, options?: SendOptions<Payload>): Message<Received>;
  /**
   * Waits for a job that was enqueued with `keepResult`, and returns the handler's return value. Rejects with
   * `ResultError` if the job has ended without a result, and with an error named `TimeoutError` if it has not ended in time.
   */
  result(connection: Connection, msgId: string, options: WaitOptions): Promise<Received>;
  /** Returns the latest progress, or `undefined` unless a running attempt has reported some. */
  progress(connection: Connection, msgId: string): Promise<Progress | undefined>;
  /** Returns a copy of the job for one of its queues, or for a queue that matches its pattern. */
  inQueue(queue: string): Job<Payload, Result, Received>;
  /** Returns a queued, running, completed or dead job of this kind, or `null` if the queue has no record of one. */
  lookup(connection: Connection, target: string | { uniqueKey: string }): Promise<JobInfo | null>;
  /** Changes when a queued job of this kind is due. Returns `false` if it is running, suspended or not queued. */
  reschedule(connection: Connection, target: string | { uniqueKey: string }, options: RescheduleOptions): Promise<boolean>;
  /** Removes a queued or running job of this kind. Returns whether there was one. */
  cancel(connection: Connection, target: string | { uniqueKey: string }, options?: CancelOptions): Promise<boolean>;
  /** Removes the queued and running jobs of this kind whose payload contains `payload`, such as `{ customer: 7 }`. Returns the count. */
  cancelAll(connection: Connection, payload: PayloadFilter<Payload>, options?: CancelOptions): Promise<number>;
  /** Sends a named value to a job, before or while it waits for that name. It commits with the open transaction of `connection`. */
  signal(connection: Connection, target: string | { uniqueKey: string }, name: string, value?: unknown): Promise<SignalOutcome>;
  /** Returns the stored JSON of each step that a queued, running or dead job has finished, by the step's name. */
  savedSteps(connection: Connection, msgId: string): Promise<Map<string, unknown>>;
  /** Returns a page of this kind's dead letters, newest first. */
  deadLetters(connection: Connection, options?: DeadLetterOptions): Promise<JobInfo[]>;
  /** Retries the dead letters with these IDs, the oldest up to `limit`, or else all of this kind, and returns the count. An empty array selects none. */
  retryDeadLetters(connection: Connection, selection?: readonly string[] | { limit: number }): Promise<number>;
  /** Deletes the dead letters with these IDs, those older than `olderThan`, or else all of this kind, and returns the count. An empty array selects none. */
  purgeDeadLetters(connection: Connection, selection?: readonly string[] | { olderThan: Duration }): Promise<number>;
}

const DEFAULT_OPTIONS = [...MESSAGE_OPTIONS, ...KEY_OPTIONS, ...UNIQUE_OPTIONS, 'keepResult'];
const SEND_OPTIONS = [...DEFAULT_OPTIONS, ...TIME_OPTIONS, 'batchId'];
const JOB_OPTIONS = ['queue', 'schema', 'resultSchema', 'schedule', 'subscribe', 'saveFailure', 'onDeadLetter', ...DEFAULT_OPTIONS];
/** The send options that a schedule or a subscription can store. */
const STORED_OPTIONS: Record<'schedule' | 'subscribe', readonly string[]> = {
  schedule: [...MESSAGE_OPTIONS, ...KEY_OPTIONS],
  subscribe: ['priority', 'maxAttempts', 'backoff', 'timeout'],
};
const SCHEDULE_OPTIONS = ['cron', 'name', 'timezone', 'payload', 'missed', 'missedCap', 'grace', 'expiresIn'];

/** The arguments of a send as they were at the call, or the error in them. `texts` are the serialized payloads. */
type Snapshot = (Encoded | { error: unknown }) & { texts: string[] };

/** What a job uses of its app. */
export interface Owner {
  middleware: readonly Middleware[];
  logger?: Logger | undefined;
}

type DefinitionOptions = JobOptions<unknown, unknown, Queues> & { schema?: StandardSchemaV1; resultSchema?: StandardSchemaV1 };

export class Definition implements Job {
  readonly kind: string;
  readonly queue: string;
  /** The names and patterns that `inQueue` can select. */
  readonly queues: readonly string[];
  readonly codec: Codec;
  readonly defaults: SendOptions;
  readonly schedule: Schedule | undefined;
  readonly saveFailure: boolean;
  readonly #topics: readonly string[];
  readonly #schema: StandardSchemaV1 | undefined;
  readonly #options: DefinitionOptions;
  readonly #handler: Handler<unknown> | undefined;
  readonly #onDeadLetter: JobOptions['onDeadLetter'];
  readonly #owner: Owner;

  constructor(
    kind: string,
    options: DefinitionOptions,
    handler: Handler<unknown> | undefined,
    owner: Owner,
    selectable?: readonly string[],
  ) {
    const what = `job ${inspect(kind)}`;
    if (typeof kind !== 'string' || kind === '') throw new TypeError(`${what} needs a kind that is a non-empty string`);
    this.#options = checkOptions(what, options, JOB_OPTIONS);
    const { queue = 'default', schema, resultSchema, schedule, subscribe, saveFailure = true, onDeadLetter, ...defaults } = this.#options;
    checkSaveFailure(saveFailure);
    if (onDeadLetter !== undefined && typeof onDeadLetter !== 'function') throw new TypeError(`onDeadLetter of ${what} must be a function`);
    if ([schema, resultSchema].some((each) => each && !('~standard' in each))) {
      throw new TypeError(`the schema of ${what} must implement Standard Schema`);
    }
    const queues: unknown[] = [...new Set([queue].flat())];
    if (queues.length === 0 || !queues.every((each) => typeof each === 'string')) {
      throw new TypeError(`the queue of ${what} is ${inspect(queue)}: it must be a name, a pattern, or an array of them`);
    }
    // Reports an invalid duration now, instead of at the first send.
    toSql({ ...defaults, headers: undefined });
    if (typeof defaults.keepResult !== 'boolean') seconds('keepResult', defaults.keepResult ?? 0);

    this.kind = kind;
    this.queues = selectable ?? queues;
    this.queue = queues[0] as string;
    this.codec = new Codec(`the payload of job ${JSON.stringify(kind)}`, schema);
    this.defaults = defaults;
    this.schedule = schedule ? this.#checkSchedule(schedule) : undefined;
    if (subscribe !== undefined) this.#checkStored('subscribe');
    this.#topics = typeof subscribe === 'string' ? [subscribe] : (subscribe ?? []);
    this.saveFailure = saveFailure;
    this.#schema = schema;
    this.#handler = handler;
    this.#onDeadLetter = onDeadLetter;
    this.#owner = owner;
  }

  get logger(): Logger | undefined {
    return this.#owner.logger;
  }

  get declaresResult(): boolean {
    return (this.defaults.keepResult ?? false) !== false || this.#options.resultSchema !== undefined;
  }

  async enqueue(connection: Connection, payload: unknown, options?: SendOptions): Promise<Sent> {
    const [sent] = (await this.enqueueBatch(connection, [payload], options)) as [Sent];
    return sent;
  }

  async enqueueBatch(connection: Connection, payloads: Iterable<unknown>, options?: SendOptions): Promise<Sent[]> {
    // A forgotten connection would otherwise be reported as an invalid payload.
    executorOf(connection);
    // A string is iterable, and would become one job per character.
    if (typeof payloads === 'string' || !(Symbol.iterator in (Object(payloads) as object))) {
      throw new TypeError('enqueueBatch takes an array or another iterable of payloads: use enqueue for one payload');
    }
    return whenReady(connection, this.encode(this.snapshot(payloads, options), ambientHeaders()), (run, encoded) => send(run, [encoded]));
  }

  prepare(payload: unknown, options?: SendOptions): Message {
    // The caller may change the payload after this call. An error in it is reported when the message is sent.
    const snapshot = this.snapshot([payload], options);
    return new Prepared({ ...this.#destination(), payload, resultSchema: this.#options.resultSchema, encode: (ambient) => this.encode(snapshot, ambient) });
  }

  async result(connection: Connection, msgId: string, options?: WaitOptions): Promise<unknown> {
    executorOf(connection);
    if (options?.timeout === undefined) throw new TypeError("result needs a timeout, such as { timeout: '30s' }");
    const { timeout, signal } = checkOptions('result', options, ['timeout', 'signal']);
    const id = checkId('msgId', msgId);
    const text = await waitForResult(connection, { ...this.#scope(), msgId: id }, seconds('timeout', timeout), signal);
    const { resultSchema } = this.#options;
    if (!resultSchema) return decodeResult(this.kind, text);
    return new Codec(`the result of job ${JSON.stringify(this.kind)}`, resultSchema).decode(text ?? MISSING);
  }

  async lookup(connection: Connection, target: string | { uniqueKey: string }): Promise<JobInfo | null> {
    return lookup(connection, this.#scope(), target);
  }

  async reschedule(connection: Connection, target: string | { uniqueKey: string }, options: RescheduleOptions): Promise<boolean> {
    return reschedule(connection, this.#scope(), target, options);
  }

  async cancel(connection: Connection, target: string | { uniqueKey: string }, options: CancelOptions = {}): Promise<boolean> {
    return cancel(connection, this.#scope(), target, options);
  }

  async cancelAll(connection: Connection, payload: unknown, options: CancelOptions = {}): Promise<number> {
    return cancelAll(connection, this.#scope(), payload, options);
  }

  async signal(connection: Connection, target: string | { uniqueKey: string }, name: string, value?: unknown): Promise<SignalOutcome> {
    return signal(connection, this.#scope(), target, name, value);
  }

  async savedSteps(connection: Connection, msgId: string): Promise<Map<string, unknown>> {
    return savedSteps(connection, this.#scope().queue, msgId);
  }

  async deadLetters(connection: Connection, options: DeadLetterOptions = {}): Promise<JobInfo[]> {
    return deadLetters(connection, this.#scope(), options);
  }

  async retryDeadLetters(connection: Connection, selection?: readonly string[] | { limit: number }): Promise<number> {
    return retryDeadLetters(connection, this.#scope(), selection);
  }

  async purgeDeadLetters(connection: Connection, selection?: readonly string[] | { olderThan: Duration }): Promise<number> {
    return purgeDeadLetters(connection, this.#scope(), selection);
  }

  /** For a send or a schedule, which default to the first queue. */
  #destination(): Scope {
    return { queue: this.queueName(), kind: this.kind };
  }

  /** For every other method. */
  #scope(): Scope {
    // The copy that `inQueue` returns has one queue in its options.
    if (this.queues.length > 1 && Array.isArray(this.#options.queue)) {
      const queues = this.queues.map((queue) => inspect(queue)).join(', ');
      throw new TypeError(`job ${inspect(this.kind)} has the queues ${queues}, each with its own IDs and keys: select a queue with inQueue`);
    }
    return this.#destination();
  }

  /** Returns a copy of a declared job that has a handler. */
  withHandler(handler: Handler<unknown>, options: Pick<JobOptions, 'onDeadLetter'>, owner: Owner): Definition {
    return new Definition(this.kind, { ...this.#options, ...options }, handler, owner);
  }

  async progress(connection: Connection, msgId: string): Promise<Progress | undefined> {
    return readProgress(connection, this.#scope().queue, checkId('msgId', msgId));
  }

  inQueue(queue: string): Job {
    if (typeof queue !== 'string' || isPattern(queue) || !this.queues.some((own) => matches(own, queue))) {
      throw new TypeError(
        `job ${inspect(this.kind)} needs the name of a queue that matches ${this.queues.map((own) => inspect(own)).join(' or ')}, not ${inspect(queue)}: ` +
          'workers run it only there. To add a queue, define the job with an array in the option queue',
      );
    }
    return new Definition(this.kind, { ...this.#options, queue }, this.#handler, this.#owner, this.queues);
  }

  /** Returns the job's queue, which must not be a pattern. */
  queueName(): string {
    if (!isPattern(this.queue)) return this.queue;
    throw new TypeError(`job ${inspect(this.kind)} has the queue pattern ${inspect(this.queue)}: select a queue with inQueue`);
  }

  /** Serializes payloads, and applies the job's defaults to `options`. It does not throw. */
  snapshot(payloads: Iterable<unknown>, options: SendOptions = {}): Snapshot {
    const texts: string[] = [];
    try {
      const { headers: given, uniqueKey, groupKey, exclusiveKey, ...merged } = { ...this.defaults, ...checkOptions('a send', options, SEND_OPTIONS) };
      if (options.visibleAt) merged.delay = options.delay;
      if (merged.batchId !== undefined) merged.batchId = checkId('batchId', merged.batchId);
      const keys = { uniqueKey, groupKey, exclusiveKey };
      const messages = Array.from(payloads, (payload) => {
        const json = this.codec.serialize(payload);
        texts.push(json);
        return { json, keys: keysOf(keys, payload, json, this.kind) };
      });
      // The database rejects these options in a send without a unique key.
      if (typeof uniqueKey === 'function' && !messages.some((message) => 'uniqueKey' in message.keys)) {
        for (const name of UNIQUE_OPTIONS) Reflect.deleteProperty(merged, name);
      }
      return { ...this.#destination(), headers: stringifyHeaders({ ...this.defaults.headers, ...given }), options: copyOf(merged), messages, texts };
    } catch (error) {
      return { error, texts };
    }
  }

  /** Validates the payloads of a snapshot, and adds the result of `ambientHeaders`. */
  encode(snapshot: Snapshot, ambient: string): Eventually<Encoded> {
    // This comes first, because a key function can fail for a payload that the schema rejects.
    const validated = mapInOrder(this.#schema ? snapshot.texts : [], (text) => this.codec.decode(text));
    return andThen(validated, () => {
      if ('error' in snapshot) throw snapshot.error;
      return { ...snapshot, headers: mergeHeaders(ambient, snapshot.headers) };
    });
  }

  /** Returns the functions that an attempt calls. */
  functions(): Functions {
    if (!this.#handler) throw new TypeError(`job ${inspect(this.kind)} is only declared: use the job that app.handle returns`);
    return { kind: this.kind, middleware: this.#owner.middleware, handler: this.#handler };
  }

  /** Calls the final-failure handler. */
  async deadLettered(text: string, error: unknown, ctx: Context): Promise<void> {
    if (!this.#onDeadLetter) return;
    let payload: unknown;
    try {
      payload = await this.codec.decode(text);
    } catch {
      return;
    }
    await this.#onDeadLetter(payload, error, ctx);
  }

  /** Returns a schedule of the job as an entry of the manifest. */
  describeSchedule(given: string | Schedule): Eventually<{ name: string }> {
    const { payload, name = this.kind, ...schedule } = this.#checkSchedule(given);
    const { headers, delay, priority, maxAttempts, backoff, timeout } = this.defaults;
    return andThen(this.codec.encode(payload), (text) => {
      const options = { delay, priority, maxAttempts, backoff, timeout, ...keysOf(this.defaults, payload, text, this.kind) };
      return { ...toSql(schedule), ...messageToSql(options), ...this.#destination(), payload: text, headers, name };
    });
  }

  #checkSchedule(schedule: string | Schedule): Schedule {
    this.#checkStored('schedule');
    return typeof schedule === 'string' ? { cron: schedule } : checkOptions(`the schedule of job ${inspect(this.kind)}`, { ...schedule }, SCHEDULE_OPTIONS);
  }

  /** Rejects the options that a schedule or a subscription would lose. */
  #checkStored(feature: keyof typeof STORED_OPTIONS): void {
    const other = isPattern(this.queue) ? 'a queue pattern' : Object.keys(this.defaults).find((name) => !STORED_OPTIONS[feature].includes(name));
    if (other) throw new TypeError(`job ${inspect(this.kind)} cannot have both ${feature} and ${other}`);
  }

  /** Returns the job's entries in the manifest's jobs, whose options `vtq migrate` checks. */
  describeDefaults(): object[] {
    const withoutKeys = { ...this.defaults, headers: undefined, uniqueKey: undefined, groupKey: undefined, exclusiveKey: undefined };
    const options = describeOptions(withoutKeys);
    return Object.keys(options).length === 0 ? [] : this.queues.map((queue) => ({ queue, kind: this.kind, options }));
  }

  /** Returns the job's entries in the manifest's subscriptions. */
  describeSubscriptions(): object[] {
    return this.#topics.map((pattern) => ({ ...messageToSql(this.defaults), queue: this.queue, pattern, kind: this.kind }));
  }
}

shareClass('Definition', Definition);
