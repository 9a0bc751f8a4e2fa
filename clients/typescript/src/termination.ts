// Calls the application's SIGTERM listeners when a handler process ends. The engine ends it without a signal.

import { constants } from 'node:os';

import type { Reporter } from './hooks.js';

export class TerminationListeners {
  readonly #called = new Set<unknown>();

  constructor() {
    // An application often has the same listener for both signals.
    for (const name of ['SIGTERM', 'SIGINT'] as const) {
      process.prependListener(name, () => {
        for (const listener of process.listeners(name)) this.#called.add(listener);
      });
    }
  }

  /** Calls the listeners that no signal has called, and awaits their promises. */
  async call(reporter: Reporter): Promise<void> {
    const listeners = process.listeners('SIGTERM').filter((listener) => !this.#called.has(listener));
    const args = ['SIGTERM', constants.signals.SIGTERM];
    const calls = listeners.map((listener) => reporter.call('a SIGTERM listener', () => Reflect.apply(listener, process, args)));
    // A listener may raise the signal again, which must neither kill the process nor call the others twice.
    process.on('SIGTERM', () => undefined);
    for (const listener of listeners) process.off('SIGTERM', listener);
    await Promise.all(calls);
  }
}
