// Prepared jobs, which are sent later as part of a batch or as the children of a job.

import type { StandardSchemaV1 } from '@standard-schema/spec';

import { shareClass } from './copies.js';
import { type Eventually, mapInOrder } from './eventually.js';
import { ambientHeaders } from './headers.js';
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
  readonly encode: (ambient: string) => Eventually<Encoded>;

  constructor({ kind, queue, payload, resultSchema, encode }: Pick<Prepared, keyof Prepared>) {
    this.kind = kind;
    this.queue = queue;
    this.payload = payload;
    this.resultSchema = resultSchema;
    this.encode = encode;
  }
}

shareClass('Prepared', Prepared);

/** Throws unless the value is a result of `job.prepare`. `what` names it in the error. */
export function checkPrepared(what: string, message: Message): Prepared {
  if (message instanceof Prepared) return message;
  throw new TypeError(`${what} must be the result of job.prepare(payload)`);
}

/** Validates messages, and adds the headers of the current call. */
export function encodeAll(messages: readonly Prepared[]): Eventually<Encoded[]> {
  const ambient = ambientHeaders();
  return mapInOrder(messages, (message) => message.encode(ambient));
}
