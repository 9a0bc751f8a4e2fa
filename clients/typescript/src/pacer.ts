// Lets a handler that has computed for a long time send its result, before the next one occupies the event loop.

import { performance } from 'node:perf_hooks';

/** A job that takes longer is worth a separate write, so that a kill does not make it run again. */
export const SLOW_MS = 10;

// Fake timers in an application's tests replace these functions.
export const now = performance.now.bind(performance);
const nextTick = process.nextTick.bind(process);

/** Makes calls in order. After a slow one, the others wait until the promises that it has settled are handled. */
export class Pacer {
  readonly #afterResume: () => void;
  /** Set during a pause. */
  #waiting: (() => void)[] | undefined;

  constructor(afterResume: () => void) {
    this.#afterResume = afterResume;
  }

  run(call: () => void): void {
    if (this.#waiting) {
      this.#waiting.push(call);
      return;
    }
    const startedAt = now();
    call();
    if (now() - startedAt > SLOW_MS) void this.#pause();
  }

  async #pause(): Promise<void> {
    const waiting: (() => void)[] = [];
    this.#waiting = waiting;
    await Promise.resolve();
    if (waiting.length === 0) {
      this.#waiting = undefined;
      return;
    }
    // A tick that a microtask has requested follows all microtasks, and precedes the next frame.
    nextTick(() => {
      this.#waiting = undefined;
      for (const call of waiting) this.run(call);
      this.#afterResume();
    });
  }
}
