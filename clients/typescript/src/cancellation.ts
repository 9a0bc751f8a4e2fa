// Whether an attempt is cancelled, and whether its handler has seen that. The engine decides the outcome from these facts.

import { once } from 'node:events';

export class Cancellation {
  /** Whether a stopping worker has cancelled the attempt. */
  isStop = false;
  readonly #signal: AbortSignal;
  /** Listeners would prove nothing, because a handler can poll the signal, and `AbortSignal.any` adds none. */
  #isWatched = false;

  constructor(signal: AbortSignal) {
    this.#signal = signal;
  }

  /** Returns the signal for the handler. vtq's own code uses the other members, which do not count as seeing. */
  watch(): AbortSignal {
    this.#isWatched = true;
    return this.#signal;
  }

  get isCancelled(): boolean {
    return this.#signal.aborted;
  }

  get isSeen(): boolean {
    return this.#isWatched && this.isCancelled;
  }

  /** Returns whether an error is the signal's reason, or has it as its cause. */
  hasCaused(error: unknown): boolean {
    return this.isCancelled && [error, error instanceof Error ? error.cause : undefined].includes(this.#signal.reason);
  }

  /** Call it with each error that a step throws into the handler. */
  noteThrown(error: unknown): void {
    this.#isWatched ||= this.hasCaused(error);
  }

  throwIfCancelled(): void {
    this.#signal.throwIfAborted();
  }

  throwIfSeen(): void {
    if (this.isSeen) this.throwIfCancelled();
  }

  async untilCancelled(): Promise<void> {
    if (!this.isCancelled) await once(this.#signal, 'abort');
  }
}
