// Binds a call to the transaction that its connection has at the moment of the call.
//
// A connection runs statements in the order in which it gets them, so a call that sends synchronously needs nothing more.
// A call that must wait first leaves a token in a local setting. PostgreSQL discards that setting when the transaction ends,
// or rolls back to an earlier savepoint. The statement then checks the token, and has no effect without it.
// A stored function changes the setting, because RDS Proxy pins a connection whose statement calls `set_config`.

import { randomUUID } from 'node:crypto';

import { type Connection, isPgPool, query, type Values } from './connection.js';
import { transactionEnded } from './errors.js';
import type { Eventually } from './eventually.js';

/** Runs the one statement of a call. */
export type Query = <Row>(sql: string, values: Values) => Promise<Row[]>;

const TOKENS = "coalesce(current_setting('vtq.calls', true), '')";
const ADD_TOKEN = `SELECT vtq._set_call_tokens(${TOKENS} || $1::text) IS NULL`;
const HAS_TOKEN = `SELECT strpos(${TOKENS}, $1::text) > 0 AS found`;

const HAS_BEGUN = 'a transaction began before this call could send its statement, so nothing was written: await the call before BEGIN';

// Fake timers in an application's tests replace the global functions.
const { setTimeout, clearTimeout } = globalThis;
const FIRST_CHECK_MS = 500;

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
  return row?.found ? inTransaction(connection, token) : otherwise(connection, token);
}

function directly(connection: Connection): Query {
  return (sql, values) => query(connection, sql, values);
}

/**
 * postgres.js 3 forgets a statement that it has queued behind COMMIT or ROLLBACK. A connection answers in order, so a
 * statement is lost if a later one has ended before it. The later one can be forgotten too, so it is repeated.
 */
function inTransaction(connection: Connection, token: string): Query {
  return <Row>(sql: string, values: Values) => {
    let timer: NodeJS.Timeout;
    const lost = new Promise<never>((_, reject) => {
      let isOvertaken = false;
      const check = (waited: number): void => {
        // The delay since the later answer has let a driver deliver both.
        if (isOvertaken) {
          reject(transactionEnded());
          return;
        }
        query<{ found: boolean }>(connection, HAS_TOKEN, [token]).then(
          ([row]) => (isOvertaken ||= !row?.found),
          () => undefined,
        );
        // Of several checks that are sent together, the driver forgets all but the first. The jitter separates them.
        timer = setTimeout(check, waited * (0.5 + Math.random()), 2 * waited);
      };
      timer = setTimeout(check, FIRST_CHECK_MS, FIRST_CHECK_MS);
    });
    return Promise.race([guarded(connection, token, '> 0', transactionEnded)<Row>(sql, values), lost]).finally(() => {
      clearTimeout(timer);
    });
  };
}

/** A transaction that has begun since the call could roll the statement back. */
function outsideTransactions(connection: Connection, token: string): Query {
  return async <Row>(sql: string, values: Values) => {
    const [, rows] = await Promise.all([query(connection, ADD_TOKEN, [token]), guarded(connection, token, '= 0', () => new Error(HAS_BEGUN))<Row>(sql, values)]);
    return rows;
  };
}

/** The database raises no error for a failed check, because that would abort another caller's transaction. */
function guarded(connection: Connection, token: string, position: '> 0' | '= 0', errorOf: () => Error): Query {
  return async <Row>(sql: string, values: Values) => {
    const parameter = `$${values.length + 1}::text`;
    const statement = `SELECT CASE WHEN strpos(${TOKENS}, ${parameter}) ${position}
  THEN (SELECT coalesce(json_agg(g.*), '[]') FROM (${sql}) AS g) END AS sent,
  vtq._set_call_tokens(replace(${TOKENS}, ${parameter}, '')) IS NULL`;
    const [row] = await query<{ sent: Row[] | null }>(connection, statement, [...values, token]);
    if (!row?.sent) throw errorOf();
    return row.sent;
  };
}
