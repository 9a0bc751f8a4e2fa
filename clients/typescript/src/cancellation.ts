// Whether an attempt is cancelled, and whether its handler has seen that. The engine decides the outcome from these facts.

import { once } from 'node:events';

export class Cancellation {
  /** Whether a stopping worker has cancelled the attempt. */
  isStop = false;
  readonly #signal: AbortSignal;
  /**
   * The calls of steps that have read the signal, and `undefined` for code outside of them. Listeners would prove nothing,
   * because a handler can poll the signal, and `AbortSignal.any` adds none.
   */
  readonly #watchers = new Set<object | undefined>();

  constructor(signal: AbortSignal) {
    this.#signal = signal;
  }

  /** Returns the signal for the handler. vtq's own code uses the other members, which do not count as seeing. */
  watch(stepCall: object | undefined): AbortSignal {
    this.#watchers.add(stepCall);
    return this.#signal;
  }

  get isCancelled(): boolean {
    return this.#signal.aborted;
  }

  get isSeen(): boolean {
    return this.#watchers.size > 0 && this.isCancelled;
  }

  /** Returns whether an error is the signal's reason, or has it as its cause. */
  hasCaused(error: unknown): boolean {
    return this.isCancelled && [error, error instanceof Error ? error.cause : undefined].includes(this.#signal.reason);
  }

  /** Call it with each error that a step throws into the handler. */
  noteThrown(error: unknown): void {
    if (this.hasCaused(error)) this.#watchers.add(undefined);
  }

  throwIfCancelled(): void {
    this.#signal.throwIfAborted();
  }

  throwIfSeen(): void {
    if (this.isSeen) this.throwIfCancelled();
  }

  /** A step's function can use a signal that the handler has read, but what another step has read does not concern it. */
  throwIfSeenBy(stepCall: object): void {
    if (this.#watchers.has(stepCall) || this.#watchers.has(undefined)) this.throwIfCancelled();
  }

  async untilCancelled(): Promise<void> {
    if (!this.isCancelled) await once(this.#signal, 'abort');
  }
}
