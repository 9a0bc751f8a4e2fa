// Prepared jobs, which are sent later as part of a batch or as the children of a job.

import type { StandardSchemaV1 } from '@standard-schema/spec';

import type { Encoded } from './send.js';

/** A job with its payload and options, for a batch or a parent job. `job.prepare` creates it. */
export interface Message<Received = unknown> {
  readonly kind: string;
  readonly queue: string;
  /** Distinguishes a message from a job. */
  readonly payload: unknown;
  /** Only carries the type of the job's result. */
  readonly '~result'?: Received;
}

export class Prepared implements Message {
  readonly kind: string;
  readonly queue: string;
  readonly payload: unknown;
  readonly resultSchema: StandardSchemaV1 | undefined;
  readonly encode: () => Promise<Encoded>;

  constructor({ kind, queue, payload, resultSchema, encode }: Pick<Prepared, keyof Prepared>) {
    this.kind = kind;
    this.queue = queue;
    this.payload = payload;
    this.resultSchema = resultSchema;
    this.encode = encode;
  }
}

export function encodeMessage(what: string, message: Message): Promise<Encoded> {
  if (message instanceof Prepared) return message.encode();
  throw new TypeError(`${what} must be the result of job.prepare(payload)`);
}
