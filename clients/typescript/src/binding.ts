// Binds a call to the transaction that its connection has at the moment of the call.
//
// A connection runs statements in the order in which it gets them, so a call that sends synchronously needs nothing more.
// A call that must wait first leaves a token in a local setting. PostgreSQL discards that setting when the transaction ends,
// or rolls back to an earlier savepoint. The statement then checks the token, and has no effect without it.

import { randomUUID } from 'node:crypto';

import { type Connection, isPgPool, query, type Values } from './connection.js';
import type { Eventually } from './eventually.js';

/** Runs the one statement of a call. */
export type Query = <Row>(sql: string, values: Values) => Promise<Row[]>;

const TOKENS = "coalesce(current_setting('vtq.calls', true), '')";
const ADD_TOKEN = `SELECT set_config('vtq.calls', ${TOKENS} || $1::text, true) IS NULL`;
const HAS_TOKEN = `SELECT strpos(${TOKENS}, $1::text) > 0 AS found`;

const HAS_ENDED = 'the transaction ended before this call could send its statement, so nothing was written: await the call before COMMIT or ROLLBACK';
const HAS_BEGUN = 'a transaction began before this call could send its statement, so nothing was written: await the call before BEGIN';

/** Calls `send` with `value`, synchronously unless that is a promise. */
export function whenReady<Value, Result>(
  connection: Connection,
  value: Eventually<Value>,
  send: (run: Query, value: Value) => Promise<Result>,
): Promise<Result> {
  if (!(value instanceof Promise)) return send(directly(connection), value);
  return Promise.all([bind(connection, outsideTransactions), value]).then(([run, ready]) => send(run, ready));
}

/** For a step, whose function may begin the transaction. If none is open now, the statement runs in any. */
export function bindIfInTransaction(connection: Connection): Promise<Query> {
  return bind(connection, directly);
}

async function bind(connection: Connection, otherwise: (connection: Connection, token: string) => Query): Promise<Query> {
  if (isPgPool(connection)) return directly(connection);
  const token = randomUUID();
  // A local setting outlives its statement only in a transaction.
  const [, [row]] = await Promise.all([query(connection, ADD_TOKEN, [token]), query<{ found: boolean }>(connection, HAS_TOKEN, [token])]);
  return row?.found ? guarded(connection, token, '> 0', HAS_ENDED) : otherwise(connection, token);
}

function directly(connection: Connection): Query {
  return (sql, values) => query(connection, sql, values);
}

/** A transaction that has begun since the call could roll the statement back. */
function outsideTransactions(connection: Connection, token: string): Query {
  return async <Row>(sql: string, values: Values) => {
    const [, rows] = await Promise.all([query(connection, ADD_TOKEN, [token]), guarded(connection, token, '= 0', HAS_BEGUN)<Row>(sql, values)]);
    return rows;
  };
}

/** The database raises no error for a failed check, because that would abort another caller's transaction. */
function guarded(connection: Connection, token: string, position: '> 0' | '= 0', problem: string): Query {
  return async <Row>(sql: string, values: Values) => {
    const parameter = `$${values.length + 1}::text`;
    const statement = `SELECT CASE WHEN strpos(${TOKENS}, ${parameter}) ${position}
  THEN (SELECT coalesce(json_agg(g.*), '[]') FROM (${sql}) AS g) END AS sent,
  set_config('vtq.calls', replace(${TOKENS}, ${parameter}, ''), true) IS NULL`;
    const [row] = await query<{ sent: Row[] | null }>(connection, statement, [...values, token]);
    if (!row?.sent) throw new Error(problem);
    return row.sent;
  };
}
