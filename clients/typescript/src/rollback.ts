// Gives a test a transaction that is always rolled back.

import { type Connection, executorOf, hasMethod, isPgPool, query } from './connection.js';

/** The type of a library's transaction. Most have the query methods of the database object. */
export type TransactionOf<Db> = Db extends { getQueryInterface(): unknown; transaction(): Promise<infer Transaction> }
  ? Transaction
  : Db extends { manager: infer Manager }
    ? Manager
    : Db;

type Work = (transaction: unknown) => Promise<never>;
type Methods = Record<'$transaction' | 'begin' | 'transaction', (work?: Work, options?: object) => Promise<unknown>>;

// Prisma's default limit is 5 seconds. The test runner has its own.
const PRISMA_LIMITS = { maxWait: 600_000, timeout: 600_000 };

/** The advice for code that has ended a test's transaction. */
export const USE_SAVEPOINTS = "the code under test must use a savepoint, or its library's nested transaction, instead of COMMIT or ROLLBACK";

/**
 * Calls `test` with a new transaction of a pool, client or ORM, and then rolls that transaction back.
 * It rejects if the test has ended the transaction, as `BEGIN` and `COMMIT` on a node-postgres client do.
 * In Vitest, it is also a fixture: `test.extend({ tx: ({}, use) => withRollback(pool, use) })`.
 */
export async function withRollback<Db extends Connection, Result>(
  db: Db,
  test: (transaction: TransactionOf<Db>) => Result,
): Promise<Awaited<Result>> {
  executorOf(db);
  const rollback = new Error('the test has ended');
  let result: Awaited<Result> | undefined;
  try {
    await inTransaction(db, async (transaction) => {
      const connection = transaction as Connection;
      // Unlike a query, SET lets the test still choose an isolation level.
      await executorOf(connection)("SET LOCAL vtq.in_rollback = 'on'", []);
      result = await test(transaction as TransactionOf<Db>);
      // The query fails if the test has provoked an error, which leaves the transaction open.
      if (await isOn(connection, 'vtq.in_rollback').catch(() => true)) throw rollback;
      throw new Error(`the test has ended the transaction of withRollback, so its writes may be committed: ${USE_SAVEPOINTS}`);
    });
  } catch (error) {
    if (error !== rollback) throw error;
  }
  return result as Awaited<Result>;
}

async function inTransaction(db: Connection, work: Work): Promise<unknown> {
  const methods = db as unknown as Methods;
  if (hasMethod(db, '$transaction')) return methods.$transaction(work, PRISMA_LIMITS);
  // The method `begin` of a Sequelize transaction takes no callback.
  if (hasMethod(db, 'begin') && !hasMethod(db, 'afterCommit')) return methods.begin(work);
  // A Kysely transaction has no nested transactions, so it gets a savepoint.
  if (Reflect.get(db, 'isTransaction') === true && hasMethod(db, 'executeQuery')) return withStatements(db, work);
  if (hasMethod(db, 'executeQuery')) return (methods.transaction() as unknown as { execute(work: Work): unknown }).execute(work);
  if (hasMethod(db, 'transaction')) return methods.transaction(work);
  // A TypeORM query runner must know of the transaction, or its manager would commit.
  if ('manager' in db) return inTransaction(db.manager as Connection, work);
  return withStatements(db, work);
}

async function withStatements(db: Connection, work: Work): Promise<unknown> {
  const pooled = isPgPool(db) ? await (db as unknown as { connect(): Promise<Connection & { release(): void }> }).connect() : undefined;
  const execute = executorOf(pooled ?? db);
  try {
    const isNested = !pooled && (await isInTransaction(db));
    await execute(isNested ? 'SAVEPOINT vtq_test' : 'BEGIN', []);
    return await work(pooled ?? db).finally(async () => {
      await execute(isNested ? 'ROLLBACK TO SAVEPOINT vtq_test' : 'ROLLBACK', []);
      if (isNested) await execute('RELEASE SAVEPOINT vtq_test', []);
    });
  } finally {
    pooled?.release();
  }
}

/** A local setting outlives its statement only in a transaction. */
export async function isInTransaction(connection: Connection): Promise<boolean> {
  await query(connection, "SELECT set_config('vtq.in_test', 'on', true)", []);
  return isOn(connection, 'vtq.in_test');
}

async function isOn(connection: Connection, setting: string): Promise<boolean> {
  const [row] = await query<{ value: string | null }>(connection, 'SELECT current_setting($1::text, true) AS value', [setting]);
  return row?.value === 'on';
}
