// Pairs the requests for steps with the engine's replies, which can arrive in any order.

import type { ReplyFrame, StepRequest } from './protocol.js';

export class Requests {
  readonly #send: (line: string) => void;
  readonly #pending = new Map<number, { resolve: (reply: ReplyFrame) => void; reject: (reason: Error) => void }>();
  #last = 0;
  #closedBy: Error | undefined;

  constructor(send: (line: string) => void) {
    this.#send = send;
  }

  ask(id: number, fields: StepRequest): Promise<ReplyFrame> {
    return new Promise((resolve, reject) => {
      if (this.#closedBy) throw this.#closedBy;
      this.#pending.set(++this.#last, { resolve, reject });
      this.#send(JSON.stringify({ ...fields, id, request: this.#last }));
    });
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
