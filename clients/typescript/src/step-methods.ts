// The types of a context's methods for steps. `steps.ts` implements them.

import type { StandardSchemaV1 } from '@standard-schema/spec';

import type { Connection } from './connection.js';
import type { Duration } from './duration.js';
import type { Message } from './message.js';
import type { Backoff } from './options.js';
import type { Json } from './payload.js';

/** A step stores `undefined` as `null`. */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- Functions that return nothing have this type.
type OrNull<Value> = Value extends void ? null : Value;

export interface StepOptions {
  /**
   * Saves the step in your open transaction, so that it commits with the function's writes or not at all. If the step
   * throws, you must roll back. It throws `LeaseLost` if this attempt no longer has the lease.
   */
  connection?: Connection | undefined;
  /**
   * Calls the function up to this many times, without using the job's attempts. The job is suspended between the tries.
   * Each backoff throws `Suspended`, so test `ctx.isSuspended` in a catch block. The final failure throws `StepFailed`.
   */
  attempts?: number | undefined;
  /** The delay between those tries. Omitted settings come from the job. */
  backoff?: Backoff | undefined;
  /**
   * Without `attempts`, the function's error is saved once the handler continues, and later deliveries throw it again.
   * With `false`, they call the function again instead. The default is the job's option.
   */
  saveFailure?: boolean | undefined;
}

export interface StepWaitOptions {
  /** The default is 7 days. The wait then throws `StepTimeout`. */
  timeout?: Duration | undefined;
}

export interface StepCallOptions extends StepWaitOptions {
  /** With `cancel`, the unfinished children are cancelled before `StepTimeout` is thrown. The default is `continue`. */
  onTimeout?: 'continue' | 'cancel' | undefined;
}

/** Each delivery runs the handler from the top, and finished steps return their stored values. A name identifies one step. */
export interface StepMethods {
  /**
   * Calls `run` and saves its value, unless an earlier delivery has. The value passes through JSON and `schema` on the
   * first run too. Without `connection`, a crash can make `run` run again.
   */
  readonly step: {
    <Schema extends StandardSchemaV1>(
      name: string,
      run: () => StandardSchemaV1.InferInput<Schema> | PromiseLike<StandardSchemaV1.InferInput<Schema>>,
      options: StepOptions & { schema: Schema },
    ): Promise<StandardSchemaV1.InferOutput<Schema>>;
    <Value>(name: string, run: () => Value, options?: StepOptions & { schema?: undefined }): Promise<OrNull<Json<Awaited<Value>>>>;
  };
  /** Suspends the job for a time. It then uses no slot and no attempt. */
  readonly sleep: (name: string, duration: Duration) => Promise<void>;
  /** Returns the value of a signal, or the results of the children that `start` has sent. Until then, the job is suspended. */
  readonly wait: {
    <Schema extends StandardSchemaV1>(name: string, options: StepWaitOptions & { schema: Schema }): Promise<StandardSchemaV1.InferOutput<Schema>>;
    <Value = unknown>(name: string, options?: StepWaitOptions & { schema?: undefined }): Promise<NoInfer<OrNull<Json<Value>>>>;
  };
  /**
   * Returns the name of the first of several signals or sets of children to end. `wait` then returns its value.
   * Use it instead of `Promise.race`, which would suspend the job on only one of them.
   */
  readonly waitAny: <Name extends string>(name: string, among: readonly Name[], options?: StepWaitOptions) => Promise<Name>;
  /** Sends the results of `job.prepare` as child jobs, unless an earlier delivery has. */
  readonly start: (name: string, calls: Iterable<Message>) => Promise<void>;
  /** Starts child jobs, and returns their results in order. It throws `ChildFailed` unless all of them succeed. */
  readonly call: <Calls extends readonly Message[] | []>(
    name: string,
    calls: Calls,
    options?: StepCallOptions,
  ) => Promise<{ -readonly [Place in keyof Calls]: Calls[Place] extends Message<infer Received> ? OrNull<Received> : never }>;
}
