// Looks up, cancels and signals jobs, and handles their dead letters. Each operation is one statement.

import { inspect } from 'node:util';

import { type Connection, hasMethod, query } from './connection.js';
import { type Duration, seconds } from './duration.js';
import { checkId } from './id.js';
import { parse, stringify } from './json.js';
import { ANY_STATE } from './kinds.js';
import { checkOptions, isoTime } from './options.js';
import { KIND_HEADER } from './protocol.js';
import type { Time } from './temporal.js';

/** The new time of `job.reschedule`. */
export type RescheduleOptions = { delay: Duration; visibleAt?: never } | { visibleAt: Time; delay?: never };

/** The options of `job.cancel` and `job.cancelAll`. */
export interface CancelOptions {
  /** Keeps a copy, which `vtq retry --restore` can restore for 24 hours. It needs the grant `operate`. */
  keep?: boolean;
}

/** Any part of a payload. */
export type PayloadFilter<Payload> = Payload extends { toJSON(): unknown }
  ? Payload
  : Payload extends object
    ? { [Key in keyof Payload]?: PayloadFilter<Payload[Key]> }
    : Payload;

/** A queued, running, completed or dead job. */
export interface JobInfo {
  msgId: string;
  /** A state of `vtq.find`, such as `ready`, `in_flight` or `done`, or `dead` for a dead letter. */
  state: string;
  attempts: number;
  enqueuedAt: Date;
  /** The stored JSON, without validation. A number that a double would change is a string. */
  payload: unknown;
  headers: Record<string, unknown>;
  /** The latest error. */
  error: { class: string | null; code: string | null; message: string | null } | null;
  /** Why the job was dead-lettered. */
  reason: string | null;
  /** When the job was dead-lettered, in ISO 8601. It is a string, because paging needs its microseconds. */
  deadLetteredAt: string | null;
}

export interface DeadLetterOptions {
  /** The size of the page, from 1 to 10,000. The default is 100. */
  limit?: number;
  /** The last entry of the previous page. */
  before?: JobInfo | undefined;
}

/** After `duplicate`, the job keeps the first value. `too_late` follows a timeout, and `unknown` means that it is completed or missing. */
export type SignalOutcome = 'stored' | 'duplicate' | 'too_late' | 'unknown';

/** The queue and the kind to which an operation applies. */
export interface Scope {
  queue: string;
  kind: string;
}

type Row = Omit<JobInfo, 'enqueuedAt' | 'payload' | 'headers'> & Record<'enqueuedAt' | 'payload' | 'headers', string>;

const errorSql = (name: string, code: string, message: string): string =>
  `CASE WHEN coalesce(${name}, ${message}) IS NOT NULL THEN json_build_object('class', ${name}, 'code', ${code}, 'message', ${message}) END`;

const deadSql = (filter: string, page: string): string => `SELECT d.msg_id::text AS "msgId", 'dead' AS state, d.attempts, d.enqueued_at AS "enqueuedAt",
  s.message::text AS payload, coalesce(s.headers, '{}')::text AS headers,
  ${errorSql('d.error_class', "s.headers #>> '{vtq_dead_letter,error_code}'", 'd.error_message')} AS error,
  d.reason, d.dead_lettered_at AS "deadLetteredAt"
FROM vtq.dlq_find($1::text, ${filter}, ${page}) AS d, vtq.dlq_show($1::text, d.msg_id) AS s
ORDER BY d.dead_lettered_at DESC, d.msg_id DESC`;

const lookupSql = (filter: string): string => `(${deadSql(filter, '1')})
UNION ALL
SELECT f.msg_id::text, f.state, f.attempts, f.enqueued_at, f.message::text, coalesce(f.headers, '{}')::text,
  ${errorSql('f.error_class', 'f.error_code', 'f.error_message')}, NULL, NULL
FROM vtq.find($1::text, ${filter} || '${ANY_STATE}', 1) AS f`;

const LOOKUP = lookupSql('$2::text::jsonb');
const LOOKUP_BY_KEY = `SELECT info.*
FROM vtq.lookup_by_key($1::text, $2::text, $3::text) AS k (id), LATERAL (${lookupSql("jsonb_build_object('msg_id', k.id)")}) AS info
WHERE k.id IS NOT NULL`;

const DEAD_LETTERS = deadSql('$2::text::jsonb', '$3::text::integer, $4::text::timestamptz, $5::text::bigint');

const RESCHEDULE = `SELECT vtq.reschedule($1::text, f.msg_id, make_interval(secs => a.delay), a.at) AS outcome
FROM vtq.find($1::text, $2::text::jsonb, 1) AS f, jsonb_to_record($3::text::jsonb) AS a (delay float8, at timestamptz)`;
const RESCHEDULE_BY_KEY = `SELECT r.outcome
FROM jsonb_to_record($4::text::jsonb) AS a (delay float8, at timestamptz),
  vtq.reschedule_by_key($1::text, $2::text, make_interval(secs => a.delay), a.at, $3::text) AS r`;

// vtq.cancel_all would skip a message that a worker has locked for a moment.
const cancelSql = (call: string): string => `SELECT ${call}($1::text, f.msg_id) AS cancelled FROM vtq.find($1::text, $2::text::jsonb, 10000) AS f`;

const CANCEL_ALL = 'SELECT vtq._cancel_by_payload($1::text, $2::text::jsonb, NULL, CASE WHEN $3::text::boolean THEN 0 END) AS total';

const SIGNAL = 'SELECT vtq.signal($1::text, $2::text::bigint, $3::text, $4::text::jsonb) AS outcome';
const SIGNAL_BY_KEY = 'SELECT outcome FROM vtq.signal_by_key($1::text, $2::text, $3::text, $4::text::jsonb, $5::text)';
const SAVED_STEPS = "SELECT name, coalesce(value::text, 'null') AS value FROM vtq.steps($1::text, $2::text::bigint) WHERE state = 'done'";

/** Repeats a call, which handles at most 10,000 dead letters, until none remains. */
const repeatSql = (call: string): string => `WITH RECURSIVE repeated (n) AS (SELECT ${call} UNION ALL SELECT ${call} FROM repeated WHERE n > 0)
SELECT sum(n) AS total FROM repeated`;

const CHANGES = {
  retry: repeatSql('vtq.redrive_all($1::text, 10000, $2::text::jsonb)'),
  purge: repeatSql('vtq.dlq_purge_all($1::text, $2::text::jsonb, 10000)'),
};

const RETRY_OLDEST = 'SELECT vtq.redrive_all($1::text, $3::text::integer, $2::text::jsonb) AS total';
const DEAD_BEFORE = "jsonb_build_object('dead_before', statement_timestamp() - make_interval(secs => $3::text::float8))";
const PURGE_OLD = repeatSql(`vtq.dlq_purge_all($1::text, $2::text::jsonb || ${DEAD_BEFORE}, 10000)`);

export async function lookup(connection: Connection, scope: Scope, target: unknown): Promise<JobInfo | null> {
  const key = uniqueKeyOf('lookup', target);
  const [statement, values] = key === undefined ? [LOOKUP, valuesOf(scope, idCondition(target))] : [LOOKUP_BY_KEY, [scope.queue, key, scope.kind]];
  const [row] = await query<Row>(connection, statement, values);
  return row ? infoOf(row) : null;
}

export async function cancel(connection: Connection, scope: Scope, target: unknown, options: CancelOptions): Promise<boolean> {
  const statement = cancelSql(keepOf('cancel', options) ? 'vtq.cancel_with_undo' : 'vtq.cancel');
  const rows = await query<{ cancelled: boolean }>(connection, statement, valuesOf(scope, conditionOf(target)));
  return rows.some(({ cancelled }) => cancelled);
}

export async function reschedule(connection: Connection, scope: Scope, target: unknown, options: RescheduleOptions): Promise<boolean> {
  const { delay, visibleAt } = checkOptions('reschedule', { ...options }, ['delay', 'visibleAt']);
  if ((delay === undefined) === (visibleAt === undefined)) {
    throw new TypeError(`the options of reschedule are ${inspect(options)}: they must have either delay or visibleAt`);
  }
  const time = delay === undefined ? { at: isoTime('visibleAt', visibleAt) } : { delay: seconds('delay', delay) };
  const key = uniqueKeyOf('reschedule', target);
  const [statement, values] = key === undefined ? [RESCHEDULE, valuesOf(scope, idCondition(target))] : [RESCHEDULE_BY_KEY, [scope.queue, key, scope.kind]];
  const [row] = await query<{ outcome: string }>(connection, statement, [...values, JSON.stringify(time)]);
  return row?.outcome === 'rescheduled';
}

export async function cancelAll(connection: Connection, scope: Scope, payload: unknown, options: CancelOptions): Promise<number> {
  const values = [...valuesOf(scope, `"message":${filterOf(payload)}`), String(keepOf('cancelAll', options))];
  const [row] = await query<{ total: number }>(connection, CANCEL_ALL, values);
  return row?.total ?? 0;
}

export async function signal(connection: Connection, { queue, kind }: Scope, target: unknown, name: unknown, value: unknown): Promise<SignalOutcome> {
  if (typeof name !== 'string') throw new TypeError(`name is ${inspect(name, { depth: 0 })}: it must be a string`);
  const { uniqueKey } = Object(target) as { uniqueKey?: unknown };
  const [statement, job, ...ofKind] = typeof uniqueKey === 'string' ? [SIGNAL_BY_KEY, uniqueKey, kind] : [SIGNAL, checkId('msgId', target)];
  const values = [queue, job, name, stringify(value ?? null, `the value of signal ${JSON.stringify(name)}`, false), ...ofKind];
  const [{ outcome }] = (await query(connection, statement, values)) as [{ outcome: SignalOutcome }];
  return outcome;
}

export async function savedSteps(connection: Connection, queue: string, msgId: string): Promise<Map<string, unknown>> {
  const rows = await query<{ name: string; value: string }>(connection, SAVED_STEPS, [queue, checkId('msgId', msgId)]);
  return new Map(rows.map(({ name, value }) => [name, parse(value)]));
}

export async function deadLetters(connection: Connection, scope: Scope, options: DeadLetterOptions): Promise<JobInfo[]> {
  const { limit = 100, before } = checkOptions('deadLetters', options, ['limit', 'before']);
  checkLimit(limit);
  if (before !== undefined && typeof (Object(before) as JobInfo).deadLetteredAt !== 'string') {
    throw new TypeError(`before is ${inspect(before, { depth: 0 })}: it must be the last entry of the previous page`);
  }
  const page = [String(limit), before?.deadLetteredAt ?? null, before?.msgId ?? null];
  return (await query<Row>(connection, DEAD_LETTERS, [...valuesOf(scope), ...page])).map(infoOf);
}

export async function retryDeadLetters(connection: Connection, scope: Scope, selection: unknown): Promise<number> {
  if (!isOptions(selection)) return changeDeadLetters(connection, scope, 'retry', selection);
  const { limit } = checkOptions('retryDeadLetters', selection as { limit: number }, ['limit']);
  checkLimit(limit);
  const [row] = await query<{ total: number }>(connection, RETRY_OLDEST, [...valuesOf(scope), String(limit)]);
  return row?.total ?? 0;
}

export async function purgeDeadLetters(connection: Connection, scope: Scope, selection: unknown): Promise<number> {
  if (!isOptions(selection)) return changeDeadLetters(connection, scope, 'purge', selection);
  const { olderThan } = checkOptions('purgeDeadLetters', selection as { olderThan: Duration }, ['olderThan']);
  const [row] = await query<{ total: number }>(connection, PURGE_OLD, [...valuesOf(scope), String(seconds('olderThan', olderThan))]);
  return row?.total ?? 0;
}

async function changeDeadLetters(connection: Connection, scope: Scope, change: keyof typeof CHANGES, msgIds: unknown): Promise<number> {
  if (msgIds !== undefined && !Array.isArray(msgIds)) throw new TypeError(`msgIds is ${inspect(msgIds, { depth: 0 })}: it must be an array of IDs`);
  if (msgIds?.length === 0) return 0;
  const condition = msgIds && `"msg_id":[${Array.from(msgIds, (id) => checkId('an element of msgIds', id)).join()}]`;
  const [row] = await query<{ total: number }>(connection, CHANGES[change], valuesOf(scope, condition));
  return row?.total ?? 0;
}

function isOptions(selection: unknown): boolean {
  return typeof selection === 'object' && selection !== null && !(Symbol.iterator in selection);
}

function checkLimit(limit: number): void {
  if (!Number.isInteger(limit) || limit < 1 || limit > 10_000) {
    throw new TypeError(`limit is ${inspect(limit)}: it must be an integer from 1 to 10000`);
  }
}

function keepOf(method: string, options: CancelOptions): boolean {
  const { keep = false } = checkOptions(method, options, ['keep']);
  if (typeof keep !== 'boolean') throw new TypeError(`keep is ${inspect(keep)}: it must be true or false`);
  return keep;
}

function filterOf(payload: unknown): string {
  const text = stringify(payload ?? null, 'the filter of cancelAll', true);
  if (text !== 'null' && !hasEmptyPart(payload)) return text;
  throw new TypeError(
    `the filter of cancelAll is ${inspect(payload)}: it must not be null, and no part may be undefined or empty, which would match any value`,
  );
}

function hasEmptyPart(given: unknown): boolean {
  const value = hasMethod(Object(given) as object, 'toJSON') ? (given as { toJSON(): unknown }).toJSON() : given;
  if (typeof value !== 'object' || value === null) return value === undefined;
  const parts = Object.values(value);
  return parts.length === 0 || parts.some(hasEmptyPart);
}

function conditionOf(target: unknown): string {
  const key = uniqueKeyOf('cancel', target);
  return key === undefined ? idCondition(target) : `"unique_key":${JSON.stringify(key)}`;
}

function idCondition(msgId: unknown): string {
  return `"msg_id":${checkId('msgId', msgId)}`;
}

/** Returns the key of `{ uniqueKey }`, or `undefined` if the target is not an object. */
function uniqueKeyOf(method: string, target: unknown): string | undefined {
  if (typeof target !== 'object' || target === null) return undefined;
  const { uniqueKey } = checkOptions<{ uniqueKey?: unknown }>(method, target, ['uniqueKey']);
  if (typeof uniqueKey !== 'string') throw new TypeError(`uniqueKey is ${inspect(uniqueKey)}: it must be a string`);
  return uniqueKey;
}

/** Returns the queue and the filter. The condition is JSON text, because a double cannot hold every ID. */
function valuesOf({ queue, kind }: Scope, condition?: string): string[] {
  return [queue, `{"headers":${JSON.stringify({ [KIND_HEADER]: kind })}${condition ? `,${condition}` : ''}}`];
}

function infoOf(row: Row): JobInfo {
  return { ...row, enqueuedAt: new Date(row.enqueuedAt), payload: parse(row.payload), headers: parse(row.headers) as JobInfo['headers'] };
}
