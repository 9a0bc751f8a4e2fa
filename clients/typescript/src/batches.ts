// Batches: sets of jobs whose completion enqueues a follow-up job.

import { inspect } from 'node:util';

import { type Connection, executorOf, query } from './connection.js';
import { checkId } from './id.js';
import { encodeMessage, type Message } from './message.js';
import { checkOptions } from './options.js';
import { describe } from './send.js';

export interface BatchOptions {
  /** A label for people. It need not be unique. */
  name?: string;
  /** Enqueued once, when no member is queued or running. */
  onEnd?: Message;
  /** Enqueued once, when every member has succeeded. */
  onSuccess?: Message;
}

export interface BatchStatus {
  batchId: string;
  name: string | null;
  state: 'open' | 'sealed' | 'ended' | 'succeeded';
  /** The sum of the other counts. */
  total: number;
  /** Includes running members. */
  queued: number;
  succeeded: number;
  dead: number;
  /** Members that were cancelled, purged or superseded. */
  dropped: number;
  queues: string[];
  createdAt: Date;
  sealedAt: Date | null;
  cancelledAt: Date | null;
  endedAt: Date | null;
  succeededAt: Date | null;
  /** Why a follow-up could not be enqueued yet. */
  error: string | null;
}

const FOLLOW_UP_OPTIONS = ['priority', 'maxAttempts', 'backoff', 'timeout'];

const NEW_BATCH = 'vtq.batch_create($1::text, $2::text::jsonb, $3::text::jsonb)';
const CREATE = `SELECT ${NEW_BATCH}::text AS value`;
const SEAL = 'SELECT vtq.batch_seal($1::text::bigint)::text AS value';
const CANCEL = 'SELECT vtq.batch_cancel($1::text::bigint)::text AS value';
const STATUS = `SELECT json_build_object('batchId', s.batch_id::text, 'name', s.name, 'state', s.state, 'total', s.total,
  'queued', s.queued, 'succeeded', s.succeeded, 'dead', s.dead, 'dropped', s.dropped, 'queues', s.queues,
  'createdAt', s.created_at, 'sealedAt', s.sealed_at, 'cancelledAt', s.cancelled_at, 'endedAt', s.ended_at,
  'succeededAt', s.succeeded_at, 'error', s.error)::text AS value
FROM vtq.batch_status($1::text::bigint) AS s`;

/** The seal reads the result of the sends, so it runs after them. */
const FAN_OUT = `WITH b AS MATERIALIZED (SELECT ${NEW_BATCH} AS id)
SELECT b.id::text AS value FROM b
WHERE vtq.batch_seal(b.id + 0 * (SELECT count(*) FROM vtq.enqueue($4::text::jsonb, jsonb_build_object('batch_id', b.id)))) IS NOT NULL`;

/** Atomically creates a batch, enqueues the results of `job.prepare` as its members, and seals it. Returns its ID. */
export async function fanOut(connection: Connection, members: Iterable<Message>, options: BatchOptions = {}): Promise<string> {
  executorOf(connection);
  const descriptions: string[] = [];
  for (const member of members) {
    const send = await encodeMessage('a member', member);
    if (send.options.batchId !== undefined) {
      throw new TypeError(`fanOut creates a new batch, so job ${inspect(member.kind)} cannot have the option batchId`);
    }
    descriptions.push(describe(send));
  }
  return value(connection, FAN_OUT, [...(await argumentsOf(options)), `[${descriptions.join()}]`]);
}

/** Creates an open batch, and returns its ID. Add members with the send option `batchId`, and then seal it. */
export async function createBatch(connection: Connection, options: BatchOptions = {}): Promise<string> {
  return value(connection, CREATE, await argumentsOf(options));
}

/** Allows a batch to end. Returns `false` if it was already sealed. */
export async function sealBatch(connection: Connection, batchId: string): Promise<boolean> {
  return (await value(connection, SEAL, [checkId('batchId', batchId)])) === 'true';
}

/** Cancels a batch, and returns the number of members that were removed. */
export async function cancelBatch(connection: Connection, batchId: string): Promise<number> {
  return Number(await value(connection, CANCEL, [checkId('batchId', batchId)]));
}

/** Returns the state of a batch, with exact counts. */
export async function batchStatus(connection: Connection, batchId: string): Promise<BatchStatus> {
  const text = await value(connection, STATUS, [checkId('batchId', batchId)]);
  return JSON.parse(text, (key, item: unknown) => (key.endsWith('At') && item ? new Date(item as string) : item)) as BatchStatus;
}

async function value(connection: Connection, sql: string, values: (string | null)[]): Promise<string> {
  const [row] = (await query(connection, sql, values)) as [{ value: string }];
  return row.value;
}

async function argumentsOf(options: BatchOptions): Promise<(string | null)[]> {
  const { name = null, onEnd, onSuccess } = checkOptions('a batch', options, ['name', 'onEnd', 'onSuccess']);
  if (name !== null && typeof name !== 'string') throw new TypeError(`name is ${inspect(name)}: it must be a string`);
  return [name, await followUp('onEnd', onEnd), await followUp('onSuccess', onSuccess)];
}

async function followUp(name: string, message: Message | undefined): Promise<string | null> {
  if (message === undefined) return null;
  const send = await encodeMessage(name, message);
  const options = Object.entries({ ...send.options, ...send.messages[0]?.keys });
  const other = options.find(([option, setting]) => setting !== false && !FOLLOW_UP_OPTIONS.includes(option));
  if (other) throw new TypeError(`job ${inspect(message.kind)} is a follow-up, which does not support the option ${other[0]}`);
  return describe(send);
}
