// Jobs that are declared without their handlers. Senders import this module, so it must not import the worker.

import { inspect } from 'node:util';

import type { StandardSchemaV1 } from '@standard-schema/spec';

import type { Handler } from './chain.js';
import { shareValue } from './copies.js';
import { Definition, type Job, type JobOptions, type Queues, type ScheduleFor } from './job.js';
import type { Json, SurvivesJson } from './payload.js';
import { loadSentry } from './sentry.js';

/** A job whose handler `App.handle` attaches. `Decoded` is the handler's payload, and `Received` is the sender's result. */
export interface DeclaredJob<Payload = unknown, Result = unknown, Decoded = Payload, Received = Json<Result>>
  extends Job<Payload, Result, Received> {
  /** Exists only for the compiler. */
  readonly '~handler'?: Handler<Decoded, Result>;
}

/** `onDeadLetter` is handler code, so it is an option of `App.handle`. */
export type DeclarationOptions<Payload = unknown, Queue extends Queues = string> = Omit<JobOptions<Payload, Payload, Queue>, 'onDeadLetter'> &
  ScheduleFor<Payload>;

type Input<Schema extends StandardSchemaV1> = StandardSchemaV1.InferInput<Schema>;
type Output<Schema extends StandardSchemaV1> = StandardSchemaV1.InferOutput<Schema>;

/** The declarations in this process, by queue and kind. A worker checks that it has their handlers. */
export const declarations = shareValue('declarations', new Map<string, { queue: string; kind: string }>());

/** Declares a job with schemas. `job.result` validates the stored result with `resultSchema`, and returns its output. */
export function declareJob<Schema extends StandardSchemaV1, ResultSchema extends StandardSchemaV1>(
  kind: string,
  options: DeclarationOptions<Input<Schema>, Queues> & { schema: Schema; resultSchema: ResultSchema },
): DeclaredJob<Input<Schema>, Input<ResultSchema>, Output<Schema>, Output<ResultSchema>>;
/** Declares a job whose payload is validated by a Standard Schema. */
export function declareJob<Schema extends StandardSchemaV1, Result = unknown>(
  kind: string,
  options: DeclarationOptions<Input<Schema>, Queues> & { schema: Schema },
): DeclaredJob<Input<Schema>, Result, Output<Schema>>;
/** Declares a job with types, as in `declareJob<Order, Receipt>('charge')`. */
export function declareJob<Payload = void, Result = unknown>(
  kind: string & SurvivesJson<Payload>,
  options?: DeclarationOptions<NoInfer<Payload>, Queues>,
): DeclaredJob<Payload, Result>;
export function declareJob(kind: string, options: object = {}): Job {
  if (typeof options !== 'object' || 'onDeadLetter' in options) {
    throw new TypeError(`the declaration of job ${inspect(kind)} takes only options: pass its handler and onDeadLetter to app.handle`);
  }
  const job = new Definition(kind, options, undefined, { middleware: [] });
  for (const queue of job.queues) declarations.set(JSON.stringify([queue, kind]), { queue, kind });
  void loadSentry();
  return job;
}
