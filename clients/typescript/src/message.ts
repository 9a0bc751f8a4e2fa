// Prepared jobs, which are sent later: together, as part of a batch, or as the children of a job.

import type { StandardSchemaV1 } from '@standard-schema/spec';

import { whenReady } from './binding.js';
import { type Connection, executorOf } from './connection.js';
import { shareClass } from './copies.js';
import { type Eventually, mapInOrder } from './eventually.js';
import { ambientHeaders } from './headers.js';
import { type Encoded, send, type Sent } from './send.js';

/** A job with its payload and options, for `enqueueBatch`, a batch or a parent job. `job.prepare` creates it. */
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

/** Enqueues the results of `job.prepare` atomically in one statement, and returns their IDs in input order. */
export async function enqueueBatch(connection: Connection, messages: Iterable<Message>): Promise<Sent[]> {
  executorOf(connection);
  if (!(Symbol.iterator in (Object(messages) as object))) throw new TypeError('enqueueBatch takes an array or another iterable of the results of job.prepare');
  return whenReady(connection, encodeAll(Array.from(messages, (message) => checkPrepared('each element', message))), send);
}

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
