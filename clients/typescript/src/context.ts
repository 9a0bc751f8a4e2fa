// What a handler knows about its attempt. `attempt.ts` implements it.

import type { Connection } from './connection.js';
import type { StepMethods } from './step-methods.js';

/** The counts of a batch when its follow-up was enqueued. */
export interface BatchSummary {
  batchId: string;
  name: string | null;
  total: number;
  succeeded: number;
  dead: number;
  /** Members that were cancelled, purged or superseded. */
  dropped: number;
  isCancelled: boolean;
}

/** The members that a test's hand-written context may omit. New members belong here, so that such a test still compiles. */
interface OmittableMembers extends StepMethods {
  /** Whether a sleep, a wait or a step's backoff has suspended the job. It will then run again, whatever the handler returns or throws. */
  readonly isSuspended: boolean;
  /** Inside the function of a step with `attempts`, the number of its try, from 1. */
  readonly stepTry: number | undefined;
}

/**
 * Lets a test's hand-written context omit members, which a handler still uses without a check for `undefined`. The compiler
 * adds `undefined` to an optional member of a mapped type, unless its type mentions `void`. The intersection has no values.
 */
type Omittable<Members, Optional = Partial<Members>> = {
  // eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- See above.
  [Name in keyof Optional]: Members[Name & keyof Members] | ({ is: 0 } & { is: 1 } & void);
};

/** Describes one attempt of a job. A worker provides every member. */
export interface Context extends Omittable<OmittableMembers> {
  readonly queue: string;
  readonly kind: string;
  readonly msgId: string;
  /** Starts at 1. On the last attempt, it equals `maxAttempts`. */
  readonly attempt: number;
  readonly maxAttempts: number;
  /** The number of deliveries, including those that were deferred or released. */
  readonly readCt: number;
  /** The number of the database that stores the job, if there are several. */
  readonly shard: number;
  readonly enqueuedAt: Date;
  readonly headers: Readonly<Record<string, unknown>>;
  /** The topic, if the message was published. */
  readonly topic: string | undefined;
  /** The batch of which the job is a member. Pass it as a send option to add members. */
  readonly batchId: string | undefined;
  /** The counts of a batch, if the job is its follow-up. */
  readonly batchSummary: BatchSummary | undefined;
  /**
   * Aborts when the attempt times out, the job is cancelled, the lease is lost or the drain timeout expires.
   * If the handler has ever read this property, returning after the abort does not complete the job: a timeout fails the
   * attempt, and a shutdown releases the job. To finish despite the abort, use `complete`.
   */
  readonly signal: AbortSignal;
  /**
   * Acknowledges the job in your open transaction, so that both commit or neither does. Make it the last statement.
   * It throws `LeaseLost` if this attempt no longer has the lease, and you must then roll back.
   * `result` replaces the handler's return value, which comes too late to be stored. If the job has `keepResult` or
   * `resultSchema`, and the sender wants the result, omitting it throws.
   */
  readonly complete: (transaction: Connection, result?: unknown) => Promise<void>;
  /** Reports a percentage from 0 to 100, a note, or both. It may be called often. */
  readonly reportProgress: (percent: number | undefined, note?: string) => void;
}
