// Runs a statement on the caller's driver or ORM. The package imports none of them.

import { type Kysely, onKysely } from './kysely.js';

/* eslint-disable @typescript-eslint/no-explicit-any -- These signatures must accept every release of each library. */
interface NodePostgres {
  query(sql: string, values: any[]): Promise<{ rows: any[] }>;
}
interface PostgresJs {
  unsafe(sql: string, values: any[]): PromiseLike<any>;
}
interface Drizzle {
  execute(query: any): PromiseLike<any>;
}
interface Prisma {
  $queryRawUnsafe(sql: string, ...values: any[]): PromiseLike<any>;
}
interface Knex {
  raw(sql: string, values: any): PromiseLike<any>;
}
interface Sequelize {
  getQueryInterface(): unknown;
  query(sql: string, options: any): Promise<any>;
}
interface SequelizeTransaction {
  afterCommit(hook: any): unknown;
}
/* eslint-enable @typescript-eslint/no-explicit-any */

/** A client, pool or transaction of node-postgres, postgres.js, Drizzle, Kysely, Prisma, Knex, Sequelize or TypeORM. */
export type Connection = NodePostgres | PostgresJs | Drizzle | Kysely | Prisma | Knex | Sequelize | SequelizeTransaction;

export type Values = (string | null)[];
type Executor = (sql: string, values: Values) => PromiseLike<unknown>;

const MARKER = 'vtq-rows:';
const QUEUE_FUNCTION = /function vtq\._([\w-]+)\.send\(/;
const ADVICE: Record<string, string> = {
  '3F000': 'vtq is not installed in this database: call app.migrate() first',
  '42883': "this database's vtq schema may be older than the package: call app.migrate() first",
};

/**
 * Runs a SELECT, whose parameters are text. Drivers and plugins rename columns, convert values and reshape results.
 * The rows therefore travel as one string, which is found by its prefix and which no plugin takes for JSON.
 * The driver has the statement when this function returns.
 */
export async function query<Row>(connection: Connection, sql: string, values: Values): Promise<Row[]> {
  let result: unknown;
  try {
    const pending = executorOf(connection)(`SELECT '${MARKER}' || coalesce(json_agg(r.*), '[]')::text AS vtq FROM (${sql}) AS r`, values);
    // Most libraries start a statement in `then`, which `await` would call too late to precede a ROLLBACK.
    result = await new Promise((resolve, reject) => void pending.then(resolve, reject));
  } catch (error) {
    explainMissingSchema(error);
    throw error;
  }
  const found = new Set([result]);
  for (const item of found) {
    const value = Buffer.isBuffer(item) ? item.toString() : item;
    if (typeof value === 'string' && value.startsWith(MARKER)) return JSON.parse(value.slice(MARKER.length)) as Row[];
    if (typeof value !== 'object' || value === null) continue;
    for (const child of value instanceof Map ? value.values() : Object.values(value)) found.add(child);
  }
  throw new TypeError("the statement has run, but the connection's result transform has removed its only column");
}

/** Returns a function that runs a statement on the connection. Throws `TypeError` for any other value. */
export function executorOf(connection: unknown): Executor {
  const executor = findExecutor(connection);
  if (executor) return executor;
  if (hasMethod(Object(connection) as object, 'getKysely')) throw new TypeError('the first argument is an EntityManager of MikroORM: pass em.getKysely()');
  throw new TypeError(
    'the first argument must be a client, pool or transaction of node-postgres, postgres.js, Drizzle, Kysely, Prisma, Knex, Sequelize or TypeORM',
  );
}

export function isConnection(value: unknown): boolean {
  return findExecutor(value) !== undefined;
}

/** Whether this is a pool of node-postgres, which never has a transaction. */
export function isPgPool(connection: Connection): boolean {
  return 'totalCount' in connection;
}

function findExecutor(connection: unknown): Executor | undefined {
  const db = Object(connection) as NodePostgres & PostgresJs & Drizzle & Kysely & Prisma & Knex;
  if (hasMethod(db, '$queryRawUnsafe')) return onPrisma(db);
  if (hasMethod(db, 'unsafe')) return onPostgresJs(db);
  if (hasMethod(db, 'getQueryInterface')) return onSequelize(connection as Sequelize);
  if (hasMethod(db, 'afterCommit') && 'sequelize' in db) return onSequelize(db.sequelize as Sequelize, db);
  if (hasMethod(db, 'raw') && hasMethod(db, 'queryBuilder')) return onKnex(db);
  if (hasMethod(db, 'query')) return (sql, values) => db.query(sql, values);
  if (hasMethod(db, 'executeQuery')) return onKysely(db);
  if (hasMethod(db, 'execute') && hasMethod(db, 'select')) {
    // `execute` takes an `SQLWrapper`, and compiles it with `toQuery`.
    return (sql, params) => db.execute({ getSQL: () => ({ toQuery: () => ({ sql, params }) }) });
  }
  return undefined;
}

export function hasMethod(object: object, name: string): boolean {
  return typeof Reflect.get(object, name) === 'function';
}

function onPrisma(db: Prisma): Executor {
  return (sql, values) =>
    db.$queryRawUnsafe(sql, ...values).then((rows: unknown) => {
      // Prisma sends concurrent statements together. If one fails, it resolves the later ones without running them.
      if (rows === undefined) throw new Error('Prisma has not run the statement, because its transaction has failed or ended');
      return rows;
    });
}

function onPostgresJs(db: PostgresJs): Executor {
  return (sql, values) => {
    const pending: PromiseLike<unknown> & { raw?(): PromiseLike<unknown> } = db.unsafe(sql, values);
    // `raw` bypasses the parsers and the value transform.
    return pending.raw?.() ?? pending;
  };
}

function onSequelize(db: Sequelize, transaction?: object): Executor {
  // Without the key `transaction`, Sequelize uses the one in the asynchronous context.
  return (sql, bind) => db.query(sql, { bind, raw: true, useMaster: true, ...(transaction && { transaction }) });
}

function onKnex(db: Knex): Executor {
  return (sql, values) => {
    const bindings = Array.from(sql.matchAll(/\$(\d+)/g), (match) => values[Number(match[1]) - 1]);
    return db.raw(sql.replace(/\$\d+/g, '?'), bindings);
  };
}

interface DriverError {
  code?: unknown;
  message?: unknown;
  cause?: DriverError;
  original?: DriverError;
  driverError?: DriverError;
  meta?: { driverAdapterError?: DriverError };
}

/** Returns the codes of a driver's error, one of which may be its SQLSTATE. */
export function sqlStatesOf(error: unknown): string[] {
  const { code, cause, original, message } = Object(error) as DriverError;
  // Drizzle and Sequelize wrap the driver's error, and Prisma quotes the SQLSTATE in its message.
  const quoted = typeof message === 'string' ? /Code: `(\w{5})`/.exec(message)?.[1] : undefined;
  return [code, cause?.code, original?.code, quoted].filter((each) => typeof each === 'string');
}

/** If a queue's own function is missing, gives the error the code for a missing queue, and returns that queue. */
function reportMissingQueue(error: DriverError): string | undefined {
  const wrapped = [error.cause, error.original, error.driverError, error.meta?.driverAdapterError?.cause];
  const parts = [error, ...wrapped].filter((part) => part !== undefined);
  const queue = QUEUE_FUNCTION.exec(parts.map(({ message }) => String(message)).join())?.[1];
  for (const part of queue ? parts : []) {
    for (const key of ['code', 'originalCode', 'message']) {
      const value: unknown = Reflect.get(part, key);
      if (typeof value === 'string') Reflect.set(part, key, value.replace(/^42883$|(?<=Code: `)42883/, 'VT001'));
    }
  }
  return queue;
}

/** Adds the remedy to the driver's error if the schema `vtq`, or one of its functions, does not exist. */
function explainMissingSchema(error: unknown): void {
  // In Jest, a driver's error can belong to another realm.
  const { message, stack } = Object(error) as Error;
  if (typeof message !== 'string') return;
  const codes = sqlStatesOf(error);
  const queue = codes.includes('42883') ? reportMissingQueue(error as DriverError) : undefined;
  const advice = queue ? `queue "${queue}" does not exist` : Object.entries(ADVICE).find(([state]) => codes.includes(state))?.[1];
  if (!advice) return;
  const explained = `${(error as Error).message}\n${advice}`;
  Reflect.set(error as object, 'message', explained);
  // Node.js prints the stack, which usually has its own copy of the message.
  const value = stack?.includes(message) ? stack.replace(message, () => explained) : `${explained}\n${stack ?? ''}`;
  // The stack of an error from postgres.js is read-only.
  Reflect.defineProperty(error as object, 'stack', { value, writable: true });
}
