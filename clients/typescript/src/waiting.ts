// Waits for results. The waiters on one connection or pool share a poller, which runs one statement at a time.
//
// LISTEN is not used, because it is unavailable behind a transaction pooler and through most ORMs.

import { type Connection, query } from './connection.js';
import { MAX_TIMER_MS } from './duration.js';
import { ResultError } from './errors.js';
import { kindsSql } from './kinds.js';
import type { ErrorReport } from './protocol.js';

// Fake timers in an application's tests replace the global functions.
const { setTimeout, clearTimeout } = globalThis;

// The pause between two checks doubles from the first value to the second, and a new waiter resets it.
const MIN_PAUSE_MS = 10;
const MAX_PAUSE_MS = 250;

/** `vtq.find` fails for a queue that was renamed, and for a role that may read only the results. */
const CAN_FIND = `(SELECT bool_and(has_table_privilege(to_regclass(format('vtq.%I', $1::text || suffix)), 'SELECT') IS TRUE)
  FROM unnest(ARRAY['', '_archive', '_attempts']) AS suffix)`;

const ENDED = `SELECT r.*, CASE WHEN r.state = 'dead' THEN (
  SELECT json_strip_nulls(json_build_object('class', e -> 'error_class', 'code', e -> 'error_code', 'message', e -> 'error_message'))
  FROM vtq._error_of_result($1::text, r.msg_id) AS e
) END AS last_error
FROM vtq.results($1::text, $2::text::bigint[]) AS r WHERE r.state <> 'pending'`;

/** A job's kind is read when its wait begins, because its queue may keep no archive. A replacement can change it until the end. */
const CHECK = `WITH ended AS MATERIALIZED (${ENDED}),
asked AS (SELECT $3::text::bigint[] || ARRAY(SELECT msg_id FROM ended) AS ids)
SELECT json_build_object(
  'hasWrites', pg_current_xact_id_if_assigned() IS NOT NULL,
  'snapshotAt', CASE WHEN current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN now() END,
  'ended', (SELECT json_object_agg(e.msg_id, json_build_array(e.state, e.result::text, e.error, e.last_error)) FROM ended AS e),
  'kinds', CASE WHEN cardinality(a.ids) > 0 AND ${CAN_FIND} THEN (
    SELECT json_object_agg(k.msg_id, k.kind) FROM (${kindsSql('$1::text', 'a.ids')}) AS k
  ) END
)::text AS response FROM asked AS a`;

type Ended = [state: string, result: string | null, error: string | null, lastError?: Partial<ErrorReport> | null];

interface Response {
  hasWrites: boolean;
  /** The start of the transaction, if all its statements share one snapshot. */
  snapshotAt: string | null;
  ended: Record<string, Ended> | null;
  kinds: Record<string, string | null> | null;
}

interface Target {
  queue: string;
  kind: string;
  msgId: string;
}

interface Waiter extends Target {
  isNew: boolean;
  resolve: (ended: Ended) => void;
  reject: (error: unknown) => void;
}

const pollers = new WeakMap<Connection, Poller>();

/** Returns the JSON text of a message's result, or null if its handler returned nothing. */
export async function waitForResult(connection: Connection, target: Target, seconds: number, signal: AbortSignal | undefined): Promise<string | null> {
  const { queue, msgId } = target;
  signal?.throwIfAborted();
  const ended =
    seconds === 0
      ? endOf(target, await check(connection, queue, [{ msgId, isNew: true }]))
      : await poll(connection, target, seconds, signal);
  if (!ended) {
    signal?.throwIfAborted();
    throw new DOMException(`job ${queue}/${msgId} has not ended within ${seconds} s`, 'TimeoutError');
  }
  const [state, result, error, lastError] = ended;
  if (state === 'done') return result;
  const advice = state === 'unknown' ? '. Enqueue it with keepResult, and commit before you wait' : '';
  throw new ResultError(`job ${queue}/${msgId} has no result: ${error ?? state}${advice}`, state, lastError ?? {});
}

/** Returns `undefined` after the timeout, or when the signal aborts. */
async function poll(connection: Connection, target: Target, seconds: number, signal: AbortSignal | undefined): Promise<Ended | undefined> {
  const poller = pollers.get(connection) ?? new Poller(connection);
  pollers.set(connection, poller);
  let cleanUp!: () => void;
  return new Promise<Ended | undefined>((resolve, reject) => {
    const waiter = { ...target, isNew: true, resolve, reject };
    const stop = (): void => {
      resolve(undefined);
    };
    const timer = setTimeout(stop, Math.min(seconds * 1000, MAX_TIMER_MS));
    signal?.addEventListener('abort', stop);
    cleanUp = () => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', stop);
      poller.remove(waiter);
    };
    poller.add(waiter);
  }).finally(() => {
    cleanUp();
  });
}

async function check(connection: Connection, queue: string, waiters: Pick<Waiter, 'msgId' | 'isNew'>[]): Promise<Response> {
  const ids = [waiters, waiters.filter(({ isNew }) => isNew)].map((some) => `{${some.map(({ msgId }) => msgId).join()}}`);
  const [row] = (await query(connection, CHECK, [queue, ...ids])) as [{ response: string }];
  return JSON.parse(row.response) as Response;
}

function endOf({ kind, msgId }: Target, { ended, kinds }: Response): Ended | undefined {
  const found = kinds?.[msgId] ?? kind;
  if (found === kind) return ended?.[msgId];
  return ['other_kind', null, `its kind is ${found}, not ${kind}`];
}

/** Runs while it has waiters. */
class Poller {
  readonly #connection: Connection;
  readonly #queues = new Map<string, Set<Waiter>>();
  #isRunning = false;
  #pause = MIN_PAUSE_MS;
  #snapshotAt: string | null = null;
  #wake: (() => void) | undefined;

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  add(waiter: Waiter): void {
    this.#queues.set(waiter.queue, (this.#queues.get(waiter.queue) ?? new Set<Waiter>()).add(waiter));
    this.#pause = MIN_PAUSE_MS;
    this.#wake?.();
    if (!this.#isRunning) void this.#run();
  }

  remove(waiter: Waiter): void {
    const waiters = this.#queues.get(waiter.queue);
    if (waiters?.delete(waiter) && waiters.size === 0) this.#queues.delete(waiter.queue);
    if (this.#queues.size === 0) this.#wake?.();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#queues.size > 0) {
      this.#pause = Math.min(2 * this.#pause, MAX_PAUSE_MS);
      // Each queue gets a statement, so that a missing queue affects no other.
      for (const queue of [...this.#queues.keys()]) await this.#check(queue);
      await this.#sleep(MIN_PAUSE_MS, false);
      if (this.#queues.size > 0) await this.#sleep(this.#pause - MIN_PAUSE_MS, true);
    }
    this.#isRunning = false;
  }

  /** Waiters that arrive during the statement are left for the next one, which can see their messages. */
  async #check(queue: string): Promise<void> {
    const waiters = [...(this.#queues.get(queue) ?? [])];
    if (waiters.length === 0) return;
    try {
      const response = await check(this.#connection, queue, waiters);
      const { hasWrites, snapshotAt } = response;
      for (const waiter of waiters) {
        waiter.isNew = false;
        const end = endOf(waiter, response);
        if (end) waiter.resolve(end);
      }
      const isStale = snapshotAt !== null && snapshotAt === this.#snapshotAt;
      this.#snapshotAt = snapshotAt;
      if (hasWrites) throw new Error('cannot wait for a result in a transaction with uncommitted writes: commit first');
      if (isStale) throw new Error('cannot wait for a result in a repeatable read or serializable transaction: pass a pool');
    } catch (error) {
      for (const waiter of waiters) waiter.reject(error);
    }
  }

  #sleep(milliseconds: number, isInterruptible: boolean): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        clearTimeout(timer);
        this.#wake = undefined;
        resolve();
      };
      const timer = setTimeout(wake, milliseconds);
      if (isInterruptible) this.#wake = wake;
    });
  }
}
