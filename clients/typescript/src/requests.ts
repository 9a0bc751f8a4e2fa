// Pairs the requests for steps with the engine's replies, which can arrive in any order.

import type { ReplyFrame, StepRequest } from './protocol.js';

export class Requests {
  readonly #send: (line: string) => void;
  readonly #pending = new Map<number, PromiseWithResolvers<ReplyFrame>>();
  #last = 0;
  #closedBy: Error | undefined;

  constructor(send: (line: string) => void) {
    this.#send = send;
  }

  ask(id: number, fields: StepRequest): Promise<ReplyFrame> {
    if (this.#closedBy) return Promise.reject(this.#closedBy);
    const reply = Promise.withResolvers<ReplyFrame>();
    this.#pending.set(++this.#last, reply);
    this.#send(JSON.stringify({ ...fields, id, request: this.#last }));
    return reply.promise;
  }

  answer(reply: ReplyFrame): void {
    this.#pending.get(reply.request)?.resolve(reply);
    this.#pending.delete(reply.request);
  }

  /** Rejects the pending requests, and all later ones. */
  close(reason: Error): void {
    this.#closedBy = reason;
    for (const { reject } of this.#pending.values()) reject(reason);
    this.#pending.clear();
  }
}
