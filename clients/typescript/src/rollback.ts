// Gives a test a transaction that is always rolled back.

import { type Connection, executorOf, hasMethod } from './connection.js';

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

/**
 * Calls `test` with a new transaction of a pool, client or ORM, and then rolls that transaction back.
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
      result = await test(transaction as TransactionOf<Db>);
      throw rollback;
    });
  } catch (error) {
    if (error !== rollback) throw error;
  }
  return result as Awaited<Result>;
}

async function inTransaction(db: Connection, work: Work): Promise<unknown> {
  const methods = db as unknown as Methods;
  if (hasMethod(db, '$transaction')) return methods.$transaction(work, PRISMA_LIMITS);
  if (hasMethod(db, 'begin')) return methods.begin(work);
  if (hasMethod(db, 'executeQuery')) return (methods.transaction() as unknown as { execute(work: Work): unknown }).execute(work);
  if (hasMethod(db, 'transaction')) return methods.transaction(work);

  const pooled = 'totalCount' in db ? await (db as unknown as { connect(): Promise<Connection & { release(): void }> }).connect() : undefined;
  const execute = executorOf(pooled ?? db);
  try {
    await execute('BEGIN', []);
    return await work(pooled ?? db).finally(() => execute('ROLLBACK', []));
  } finally {
    pooled?.release();
  }
}
