// Pauses and resumes a queue, and reads its counts.

import { inspect } from 'node:util';

import { type Connection, executorOf, query } from './connection.js';
import { checkOptions, isoTime } from './options.js';
import type { Time } from './temporal.js';

export interface PauseOptions {
  /** Shown with the queue's status. */
  reason?: string | undefined;
  /** When the queue resumes automatically. The default is never. */
  until?: Time | undefined;
}

export interface MetricsOptions {
  /** Counts every message. By default, a count above 5,000 is estimated. */
  exact?: boolean | undefined;
}

/** The number of a queue's messages in each state, as in the SQL function `vtq.metrics`. */
export interface Metrics {
  ready: number;
  inFlight: number;
  delayed: number;
  retrying: number;
  waiting: number;
  exhausted: number;
  expired: number;
  dead: number;
  /** Whether a count is an estimate. */
  estimated: boolean;
  /** The seconds for which the first ready message has been due. */
  oldestReadyAge: number | null;
  isPaused: boolean;
  /** When the queue resumes automatically. */
  pausedUntil: Date | null;
  pauseReason: string | null;
}

const PAUSE = 'SELECT vtq.pause($1::text, $2::text, $3::text::timestamptz) AS changed';
const RESUME = 'SELECT vtq.resume($1::text) AS changed';
const METRICS = `SELECT m.ready, m.in_flight AS "inFlight", m.delayed, m.retrying, m.waiting, m.exhausted, m.expired, m.dead, m.estimated,
  extract(epoch FROM m.oldest_ready_age) AS "oldestReadyAge", m.paused_until IS NOT NULL AS "isPaused",
  nullif(m.paused_until, 'infinity') AS "pausedUntil", m.pause_reason AS "pauseReason"
FROM vtq.metrics($1::text, $2::text::boolean) AS m`;

/** Keeps all workers from starting the queue's jobs. Returns `false` if it was already paused. */
export async function pause(connection: Connection, queue: string, options: PauseOptions = {}): Promise<boolean> {
  checkArguments(connection, queue);
  const { reason = null, until } = checkOptions('pause', options, ['reason', 'until']);
  if (reason !== null && typeof reason !== 'string') throw new TypeError(`reason is ${inspect(reason)}: it must be a string`);
  const [row] = await query<{ changed: boolean }>(connection, PAUSE, [queue, reason, until === undefined ? 'infinity' : isoTime('until', until)]);
  return row?.changed === true;
}

/** Ends a pause. Returns `false` if the queue was not paused. */
export async function resume(connection: Connection, queue: string): Promise<boolean> {
  checkArguments(connection, queue);
  const [row] = await query<{ changed: boolean }>(connection, RESUME, [queue]);
  return row?.changed === true;
}

/** Returns a queue's counts. */
export async function metrics(connection: Connection, queue: string, options: MetricsOptions = {}): Promise<Metrics> {
  checkArguments(connection, queue);
  const { exact = false } = checkOptions('metrics', options, ['exact']);
  if (typeof exact !== 'boolean') throw new TypeError(`exact is ${inspect(exact)}: it must be a boolean`);
  const [row] = (await query(connection, METRICS, [queue, String(exact)])) as [Omit<Metrics, 'pausedUntil'> & { pausedUntil: string | null }];
  return { ...row, pausedUntil: row.pausedUntil === null ? null : new Date(row.pausedUntil) };
}

function checkArguments(connection: Connection, queue: unknown): void {
  executorOf(connection);
  if (typeof queue !== 'string') throw new TypeError(`queue is ${inspect(queue, { depth: 0 })}: it must be a string`);
}
