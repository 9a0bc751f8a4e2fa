// Runs a statement on Kysely, which queues the statements of a transaction.
//
// Before 0.28.21, COMMIT and ROLLBACK bypass that queue. A queued statement can then run on its own, or in the next
// transaction on that connection. So a statement that has had to wait first checks that its transaction is still open.

import { transactionEnded } from './errors.js';

interface Runner {
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- This signature must accept every release.
  executeQuery(query: any): Promise<{ rows: any[] }>;
}

/** The type that the package's signatures accept. */
export type Kysely = Runner;

interface Internals extends Runner {
  isTransaction?: boolean;
  withoutPlugins?(): Runner;
  getExecutor?(): { provideConnection<Result>(use: (connection: Runner) => Promise<Result>): Promise<Result> };
}

/** Identifies a transaction on its connection. */
const START = 'extract(epoch FROM now())::text';

/** A transaction that is younger than the wait is another one. The clocks of two machines differ in rate, hence the factor. */
const IDENTIFY = `SELECT ${START} AS start
WHERE clock_timestamp() - now() >= 0.99 * make_interval(secs => $1::text::float8)`;

// Fake timers in an application's tests replace the global function.
const now = performance.now.bind(performance);

const ended = new WeakSet<Runner>();

export function onKysely(db: Internals): (sql: string, values: (string | null)[]) => Promise<unknown> {
  return (sql, values) => {
    // The test helpers send the other statements, and await each one.
    const executor = db.isTransaction && sql.startsWith('SELECT') ? db.getExecutor?.() : undefined;
    if (!executor) return run(db.withoutPlugins?.() ?? db, sql, values);
    let queuedAt: number | undefined = undefined;
    const result = executor.provideConnection(async (connection) => {
      if (ended.has(db)) throw transactionEnded();
      if (queuedAt === undefined) return run(connection, sql, values);
      const { rows } = await run(connection, IDENTIFY, [String((now() - queuedAt) / 1000)]);
      // The driver may have renamed the column.
      const [start = null] = Object.values((rows[0] ?? {}) as Record<string, string>);
      const guarded = `SELECT (${sql}) AS vtq WHERE ${START} = $${values.length + 1}::text`;
      const answer = await run(connection, guarded, [...values, start]);
      if (answer.rows.length > 0) return answer;
      ended.add(db);
      throw transactionEnded();
    });
    // An idle connection has been provided by now.
    queuedAt = now();
    return result;
  };
}

function run(runner: Runner, sql: string, parameters: (string | null)[]): Promise<{ rows: unknown[] }> {
  // This is the value of `CompiledQuery.raw`.
  const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] };
  return runner.executeQuery({ sql, parameters, query, queryId: { queryId: 'vtq' } });
}
