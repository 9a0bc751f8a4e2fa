import { shareClass } from './copies.js';
import { type Duration, seconds } from './duration.js';

/** The outcome that a handler requests with an error. */
export interface Request {
  outcome: 'permanent' | 'retry' | 'defer';
  seconds?: number;
}

const TAG = /^vtq:(permanent|retry|defer)(?::([\d.e+-]+))?$/;
const TAG_IN_STACK = /^[\w$]+ \[([^\]\n]+)\]/;

/**
 * `instanceof` fails for another copy of this package, and for an error from another thread or process. So the request
 * is a property, which JSON preserves, and is in the stack's first line, which `structuredClone` preserves.
 */
function tag(error: Error, { outcome, seconds }: Request): void {
  const vtq = seconds === undefined ? `vtq:${outcome}` : `vtq:${outcome}:${seconds}`;
  Object.assign(error, { vtq, stack: error.stack?.replace(/^[\w$]*/, () => `${error.name || 'Error'} [${vtq}]`) });
}

export function requestOf(thrown: unknown): Request | undefined {
  if (typeof thrown !== 'object' || thrown === null) return undefined;
  const { vtq, stack } = thrown as { vtq?: unknown; stack?: unknown };
  const text = vtq ?? (typeof stack === 'string' ? TAG_IN_STACK.exec(stack)?.[1] : undefined);
  const match = typeof text === 'string' ? TAG.exec(text) : null;
  if (!match) return undefined;
  return { outcome: match[1] as Request['outcome'], seconds: match[2] === undefined ? undefined : Number(match[2]) };
}

/** Throw this from a handler to dead-letter the job without a retry. */
export class PermanentError extends Error {
  override name = this.constructor.name;

  constructor(message?: string, options?: ErrorOptions) {
    super(message, options);
    tag(this, { outcome: 'permanent' });
  }
}

/** Throw this from a handler to fail the attempt, and retry after `delay` instead of the backoff. */
export class RetryAfter extends Error {
  override name = this.constructor.name;
  readonly seconds: number;

  constructor(delay: Duration, message = 'the handler requested a retry', options?: ErrorOptions) {
    super(message, options);
    this.seconds = seconds('delay', delay);
    tag(this, { outcome: 'retry', seconds: this.seconds });
  }
}

/** Throw this from a handler to postpone the job without using an attempt. */
export class Defer extends Error {
  override name = this.constructor.name;
  readonly seconds: number;

  constructor(delay: Duration, reason?: string, options?: ErrorOptions) {
    super(reason, options);
    this.seconds = seconds('delay', delay);
    tag(this, { outcome: 'defer', seconds: this.seconds });
  }
}

/** Stops the handler at a sleep or a wait. The job is suspended even if the handler catches it. */
export class Suspended extends Error {
  override name = 'Suspended';

  constructor(step: string) {
    super(`the job is suspended until step ${JSON.stringify(step)} ends`);
  }
}

/**
 * The last try of a step with `attempts` has failed. Unless the handler catches this error, the job is dead-lettered.
 * Its properties describe the function's error, and are the same in every delivery.
 */
export class StepFailed extends PermanentError {
  override name = 'StepFailed';
  readonly step: string;
  readonly errorClass: string;
  readonly errorMessage: string;
  readonly code: string | undefined;
  /** The error's scalar properties. */
  readonly details: Readonly<Record<string, unknown>>;

  constructor(step: string, errorClass: string, errorMessage: string, { code, details = {} }: Partial<Pick<StepFailed, 'code' | 'details'>> = {}) {
    super(`step ${JSON.stringify(step)} failed: ${errorClass}${errorMessage && `: ${errorMessage}`}`);
    this.step = step;
    this.errorClass = errorClass;
    this.errorMessage = errorMessage;
    this.code = code;
    this.details = details;
  }
}

/** If this error ends the handler, a retry of the dead letter waits for the step again. */
export class WaitError extends PermanentError {
  readonly step: string;

  constructor(message: string, step: string) {
    super(message);
    this.step = step;
  }
}

/** A wait has reached its timeout. Unless the handler catches this error, the job is dead-lettered. */
export class StepTimeout extends WaitError {
  override name = 'StepTimeout';
}

/** A child job that has not succeeded. */
export interface ChildFailure {
  /** Its position among the children, from 0. */
  index: number;
  queue: string | null;
  msgId: string | null;
  error: string;
}

/** A child job has not succeeded. Unless the handler catches this error, the job is dead-lettered. */
export class ChildFailed extends WaitError {
  override name = 'ChildFailed';
  /** An element for each child, which is `null` for those in `failures`. Reading it throws `InvalidStep` if they exceed the limit for steps. */
  results: unknown[] = [];
  failures: ChildFailure[] = [];
}

/** A step is repeated, nested or too large, has changed its kind, or has a value that does not survive JSON or its schema. */
export class InvalidStep extends PermanentError {
  override name = 'InvalidStep';
}

/** An attempt has failed without an exception in this process. */
export class AttemptError extends Error {
  override name = 'AttemptError';
  /** The recorded class, such as `crashed`, or a dead-letter reason, such as `expired`. */
  readonly errorClass: string;

  constructor(message: string, errorClass: string) {
    super(message);
    this.errorClass = errorClass;
  }
}

/** A payload or a result cannot be represented exactly, or does not match the job's schema. */
export class PayloadError extends Error {
  override name = 'PayloadError';
}

/** A job has no result. */
export class ResultError extends Error {
  override name = 'ResultError';
  /** The state from `vtq.results`, such as `dead`, `cancelled` or `unknown`. It is `other_kind` if the ID is that of another kind of job. */
  readonly state: string;
  /** The class of the last error of a `dead` job. The three are missing if it has none, or if the role may not read its attempts. */
  readonly errorClass: string | undefined;
  readonly errorMessage: string | undefined;
  readonly code: string | undefined;

  constructor(message: string, state: string, lastError: { class?: string; message?: string; code?: string } = {}) {
    super(message);
    this.state = state;
    this.errorClass = lastError.class;
    this.errorMessage = lastError.message;
    this.code = lastError.code;
  }
}

/** The job was cancelled, or its lease expired. */
export class LeaseLost extends Error {
  override name = 'LeaseLost';
}

/** The `vtq` program failed, or could not be started. */
export class EngineError extends Error {
  override name = 'EngineError';
}

const CLASSES = { AttemptError, ChildFailed, Defer, EngineError, InvalidStep, LeaseLost, PayloadError, PermanentError, ResultError, RetryAfter, StepFailed, StepTimeout, Suspended, WaitError };
for (const [name, shared] of Object.entries(CLASSES)) shareClass(name, shared);

/** The error of a call that has had to wait, and whose transaction is gone. */
export function transactionEnded(): Error {
  return new Error('the transaction ended before this call could send its statement, so nothing was written: await the call before COMMIT or ROLLBACK');
}
