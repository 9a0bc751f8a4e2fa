// The frames that a worker exchanges with the engine, which is the `vtq` program.

export const PROTOCOL = 2;
export const KIND_HEADER = 'vtq_kind';
export const TOPIC_HEADER = 'vtq_topic';
export const BATCH_HEADER = 'vtq_batch_id';
export const BATCH_SUMMARY_HEADER = 'vtq_batch_summary';

export interface AttemptFields {
  id: number;
  queue: string;
  kind: string;
  msg_id: string;
  read_ct: number;
  attempt: number;
  max_attempts: number;
  holder: number | null;
  shard: number;
  enqueued_at: string;
  headers: string | null;
  payload: string;
  wants_result?: boolean;
}

export interface JobFrame extends AttemptFields {
  type: 'job';
  /** If set, the job waits until fewer than `slots` jobs of this pool are running. */
  pool?: number;
  slots?: number;
  /** Whether the engine may take the job back through the marker. */
  revocable?: boolean;
}

/** What the database has recorded for an attempt. After a failure, it is usually `retry` or `dead`. */
export type RecordedOutcome = 'retry' | 'dead' | 'released' | 'superseded' | 'done' | 'lease_lost' | 'unknown';

export interface OutcomeFrame extends AttemptFields {
  type: 'outcome';
  job_id: number | null;
  outcome: RecordedOutcome;
  error: { class: string; message: string } | null;
}

export interface LogFrame {
  type: 'log';
  id: number;
  /** When the event has occurred. */
  time: string;
  level: 'debug' | 'info' | 'warn' | 'error';
  event: string;
  text: string;
  fields: Record<string, unknown>;
}

export type CancelCause = 'timeout' | 'lease_lost' | 'shutdown';

export interface CancelFrame {
  type: 'cancel';
  id: number;
  /** `recall` applies only to a job that has not started. */
  cause: CancelCause | 'recall';
}

export interface StoppingFrame {
  type: 'stopping';
  grace_ms: number;
}

export interface StoppedFrame {
  type: 'stopped';
  done: number;
  retried: number;
  dead: number;
  released: number;
  interrupted: number;
}

export type StepKind = 'checkpoint' | 'sleep' | 'signal' | 'children' | 'any';

export interface StoredStep {
  /** A test can supply a step without a kind. */
  kind: StepKind | 'failure' | undefined;
  state: 'open' | 'done' | 'timed_out' | 'failed' | 'rolled_back';
  /** JSON text. */
  value: string;
  error: string | null;
  /** The children that have not succeeded. `value` then has the results of the others. */
  failures?: { index: number; queue: string | null; msg_id: string | null; error: string }[];
  /** Whether those results exceed the limit for steps, and are missing. */
  is_too_large?: boolean;
  /** As in the request `start`. */
  digest?: string | null;
  ended_at?: number | null;
  /** When the next try of a step with attempts is due, unless that is now. */
  due_at?: number | null;
}

/** The value of the request `tried`. */
export interface TryReport {
  number: number;
  attempts: number;
  backoff?: unknown;
  outcome: 'retry' | 'permanent' | 'defer';
  delay?: number;
  failure: object;
}

export type StepRequest =
  | { type: 'load' }
  | { type: 'save' | 'fail' | 'check' | 'committed' | 'verify' | 'try' | 'tried' | 'pair'; name: string; value: string }
  | { type: 'cancel'; name: string }
  | { type: 'start'; name: string; digest: string; children: string };

export interface ReplyFrame {
  type: 'reply';
  request: number;
  steps?: Record<string, StoredStep>;
  stopping?: boolean;
  error?: { class: 'lease_lost' | 'rejected' | 'failed'; message: string };
}

export interface Suspension {
  outcome: 'suspend';
  step: string;
  kind: Exclude<StepKind, 'checkpoint'> | 'release' | 'failure';
  failures?: Record<string, string>;
  timeout?: number;
  among?: string[];
}

/** The frames that report the engine's state. */
export type StateFrame = StoppedFrame | { type: 'ready' } | { type: 'error'; message: string };

export type Frame = JobFrame | CancelFrame | OutcomeFrame | LogFrame | ReplyFrame | StateFrame | StoppingFrame | { type: 'ping' } | { type: 'marker'; path: string };

export interface ErrorReport {
  class: string;
  code?: string;
  message: string;
  detail?: string;
}

export type Outcome =
  | { outcome: 'retry' | 'permanent' | 'undecodable'; error: ErrorReport; retry_after?: number; step?: string; reopen?: string[] }
  | Suspension
  | { outcome: 'defer'; delay: number; reason?: string; reopen?: string[] };
