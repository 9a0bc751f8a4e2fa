// The options of sends, schedules and queues, and their conversion to the names and units of SQL.

import { inspect } from 'node:util';

import { type Duration, seconds } from './duration.js';
import { isTemporal, isTemporalInstant, type Time } from './temporal.js';

/** The delay before a retry. The default is exponential, from 5 seconds to 5 minutes. */
export interface Backoff {
  kind?: 'exponential' | 'linear' | 'fixed' | 'list';
  base?: Duration;
  max?: Duration;
  delays?: readonly Duration[];
  jitter?: number | 'equal' | 'full' | 'none';
  onDeadline?: 'dead' | 'clamp';
}

/** A key, or a function that computes it from the payload. */
type Key<Payload> = string | ((payload: Payload) => string | undefined);

export interface SendOptions<Payload = unknown> {
  headers?: Record<string, unknown>;
  /** Delays the first attempt. */
  delay?: Duration;
  /** The time of the first attempt. */
  visibleAt?: Time;
  /** One of the queue's `priorities`. */
  priority?: number;
  /** The number of attempts, including the first. */
  maxAttempts?: number;
  backoff?: Backoff;
  /** How long one attempt may run. `null` removes the limit. */
  timeout?: Duration | null;
  /** No attempt starts after this time. */
  expiresAt?: Time;
  /** No retry starts after this time. */
  retryUntil?: Time;
  /** At most one queued job of this kind has this key. */
  uniqueKey?: Key<Payload>;
  /** With `queue`, the key also conflicts with that of other kinds. */
  uniqueScope?: 'kind' | 'queue';
  uniqueUntil?: 'done' | 'started';
  /** How long the unique key stays reserved after the job succeeds. */
  uniqueFor?: Duration;
  onConflict?: 'skip' | 'replace' | 'error';
  /** Limits the total delay of a debounced job. */
  maxWait?: Duration;
  /** Jobs with this key run one at a time, in send order. */
  groupKey?: Key<Payload>;
  /** At most `exclusiveLimit` jobs with this key run concurrently. */
  exclusiveKey?: Key<Payload>;
  /** Makes the job a member of this batch. */
  batchId?: string | undefined;
  /** Stores the handler's return value for this long. `true` is one day. */
  keepResult?: boolean | Duration;
}

export interface Schedule<Payload = unknown> {
  /** A cron expression, or an interval such as `every('90m')`. */
  cron: string;
  /** The default is the job's kind. */
  name?: string;
  /** An IANA time zone. The default is UTC. */
  timezone?: string;
  payload?: Payload;
  /** Which missed runs are sent late. The default is `skip` for cron, and `once` for an interval. */
  missed?: 'skip' | 'once' | 'all';
  missedCap?: number;
  grace?: Duration;
  expiresIn?: Duration;
}

interface Notices {
  queue: string;
  every?: Duration;
  /** Adds the text for a webhook of Slack or Discord. */
  chat?: boolean;
}

interface Rate {
  limit: number;
  interval: Duration;
}

/** The options of `vtq.create_queue`. For a range of priorities, use `QueueOptions<'100..-100'>`. */
export interface QueueOptions<Priorities = readonly number[]> {
  visibilityTimeout?: Duration;
  maxAttempts?: number;
  backoff?: Backoff;
  timeout?: Duration | null;
  circuitBreaker?: boolean;
  /** The levels in delivery order: up to 16 numbers, or a range of up to 256 such as `'100..-100'`. */
  priorities?: Priorities;
  aging?: Duration | null;
  exclusiveLimit?: number;
  groupOnDead?: 'continue' | 'pause';
  maxInFlight?: number | null;
  rate?: Rate | null;
  keyRate?: Rate | null;
  onAck?: 'archive' | 'delete';
  onDead?: string | Notices | null;
  onRedrive?: string | Notices | null;
  maxUnstarted?: number;
  archiveRetention?: Duration | null;
  attemptsRetention?: Duration | null;
  dlqRetention?: Duration | null;
  autoDdl?: boolean;
  compaction?: boolean;
  unlogged?: boolean;
}

export const KEY_OPTIONS = ['uniqueKey', 'groupKey', 'exclusiveKey'] as const;
export const TIME_OPTIONS = ['visibleAt', 'expiresAt', 'retryUntil'] as const;
/** The send options that a schedule also has. */
export const MESSAGE_OPTIONS = ['headers', 'delay', 'priority', 'maxAttempts', 'backoff', 'timeout'] as const;
export const UNIQUE_OPTIONS = ['uniqueScope', 'uniqueUntil', 'uniqueFor', 'onConflict', 'maxWait'] as const;

const DURATIONS =
  /^(delays?|timeout|uniqueFor|maxWait|base|max|grace|expiresIn|visibilityTimeout|aging|interval|every|\w+Retention)$/;

/** Rejects unknown options, and returns the others without those that are `undefined`. */
export function checkOptions<Options extends object>(what: string, options: Options, known: readonly string[]): Options {
  const entries = Object.entries(options);
  const unknown = entries.find(([name]) => !known.includes(name));
  if (unknown) throw new TypeError(`${what} has no option ${inspect(unknown[0])}: the options are ${known.join(', ')}`);
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined)) as Options;
}

/** Copies the dates and the nested objects of options, so that the caller can change them. */
export function copyOf<Value>(value: Value): Value {
  if (typeof value !== 'object' || value === null || isTemporal(value)) return value;
  if (value instanceof Date) return new Date(value) as Value;
  if (Array.isArray(value)) return value.map(copyOf) as Value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, copyOf(item)])) as Value;
}

/** Converts names to snake case and durations to seconds. The database validates the rest. */
export function toSql(options: object): Record<string, unknown> {
  const entries = Object.entries(options).filter(([, value]) => value !== undefined);
  return Object.fromEntries(entries.map(([name, value]) => [snakeCase(name), valueToSql(name, value)]));
}

/** Like `toSql`, for a schedule or a subscription. The manifest has their backoff and timeout in `policy`. */
export function messageToSql({ backoff, timeout, ...options }: SendOptions<never>): Record<string, unknown> {
  return toSql({ ...options, policy: backoff === undefined && timeout === undefined ? undefined : { backoff, timeout } });
}

export function isoTime(name: string, value: unknown): string {
  if (value instanceof Date && !Number.isNaN(value.getTime())) return value.toISOString();
  if (isTemporalInstant(value)) return new Date(value.epochMilliseconds).toISOString();
  throw new TypeError(`${name} is ${inspect(value)}: it must be a valid Date, a Temporal.Instant or a Temporal.ZonedDateTime`);
}

function snakeCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

function valueToSql(name: string, value: unknown): unknown {
  if (value === null) return null;
  if (Array.isArray(value)) return value.map((item) => valueToSql(name, item));
  if (DURATIONS.test(name)) return seconds(name, value as Duration);
  if ((TIME_OPTIONS as readonly string[]).includes(name)) return isoTime(name, value);
  // JSON would turn these into null, which selects the default.
  if (typeof value === 'number' && !Number.isFinite(value)) throw new TypeError(`${name} is ${value}: it must be finite`);
  return typeof value === 'object' ? toSql(value) : value;
}
