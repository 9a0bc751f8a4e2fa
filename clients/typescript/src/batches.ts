// Batches: sets of jobs whose completion enqueues a follow-up job.

import { inspect } from 'node:util';

import { whenReady } from './binding.js';
import { type Connection, executorOf, query, type Values } from './connection.js';
import { andThen, type Eventually } from './eventually.js';
import { checkId } from './id.js';
import { checkPrepared, encodeAll, type Message } from './message.js';
import { checkOptions } from './options.js';
import { describe, type Encoded } from './send.js';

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

const FOLLOW_UPS = ['onEnd', 'onSuccess'] as const;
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

/** A materialized row is complete before the next query reads it, so the seal follows the sends. */
const FAN_OUT = `WITH created AS MATERIALIZED (SELECT ${NEW_BATCH} AS id),
filled AS MATERIALIZED (
  SELECT c.id, (SELECT count(*) FROM vtq.enqueue($4::text::jsonb, jsonb_build_object('batch_id', c.id)))
  FROM created AS c
)
SELECT f.id::text AS value FROM filled AS f, vtq.batch_seal(f.id)`;

/** Atomically creates a batch, enqueues the results of `job.prepare` as its members, and seals it. Returns its ID. */
export async function fanOut(connection: Connection, members: Iterable<Message>, options: BatchOptions = {}): Promise<string> {
  executorOf(connection);
  return whenReady(connection, encodeBatch(members, options), (run, batch) => {
    const other = batch.members.find((member) => member.options.batchId !== undefined);
    if (other) throw new TypeError(`fanOut creates a new batch, so job ${inspect(other.kind)} cannot have the option batchId`);
    return valueOf(run(FAN_OUT, [...batch.values, `[${batch.members.map(describe).join()}]`]));
  });
}

/** Creates an open batch, and returns its ID. Add members with the send option `batchId`, and then seal it. */
export async function createBatch(connection: Connection, options: BatchOptions = {}): Promise<string> {
  executorOf(connection);
  return whenReady(connection, encodeBatch([], options), (run, { values }) => valueOf(run(CREATE, values)));
}

/** Allows a batch to end. Returns `false` if it was already sealed. */
export async function sealBatch(connection: Connection, batchId: string): Promise<boolean> {
  return (await valueOf(query(connection, SEAL, [checkId('batchId', batchId)]))) === 'true';
}

/** Cancels a batch, and returns the number of members that were removed. */
export async function cancelBatch(connection: Connection, batchId: string): Promise<number> {
  return Number(await valueOf(query(connection, CANCEL, [checkId('batchId', batchId)])));
}

/** Returns the state of a batch, with exact counts. */
export async function batchStatus(connection: Connection, batchId: string): Promise<BatchStatus> {
  const text = await valueOf(query(connection, STATUS, [checkId('batchId', batchId)]));
  return JSON.parse(text, (key, item: unknown) => (key.endsWith('At') && item ? new Date(item as string) : item)) as BatchStatus;
}

async function valueOf(rows: Promise<unknown[]>): Promise<string> {
  const [row] = (await rows) as [{ value: string }];
  return row.value;
}

/** Returns the arguments of `vtq.batch_create`, and the members. */
function encodeBatch(members: Iterable<Message>, options: BatchOptions): Eventually<{ values: Values; members: Encoded[] }> {
  const { name = null, ...given } = checkOptions('a batch', options, ['name', ...FOLLOW_UPS]);
  if (name !== null && typeof name !== 'string') throw new TypeError(`name is ${inspect(name)}: it must be a string`);
  const followUps = FOLLOW_UPS.flatMap((event) => (given[event] === undefined ? [] : checkPrepared(event, given[event])));
  const messages = [...followUps, ...Array.from(members, (member) => checkPrepared('a member', member))];
  return andThen(encodeAll(messages), (encoded) => {
    const descriptions = encoded.slice(0, followUps.length).map(describeFollowUp);
    const values = FOLLOW_UPS.map((event) => (given[event] && descriptions.shift()) ?? null);
    return { values: [name, ...values], members: encoded.slice(followUps.length) };
  });
}

function describeFollowUp(send: Encoded): string {
  const options = Object.entries({ ...send.options, ...send.messages[0]?.keys });
  const other = options.find(([option, setting]) => setting !== false && !FOLLOW_UP_OPTIONS.includes(option));
  if (other) throw new TypeError(`job ${inspect(send.kind)} is a follow-up, which does not support the option ${other[0]}`);
  return describe(send);
}
