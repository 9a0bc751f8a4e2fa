// Calls the application's SIGTERM listeners when a handler process ends. The engine ends it without a signal.

import { constants } from 'node:os';
import { types } from 'node:util';

import type { Reporter } from './hooks.js';
import { onStopRequest } from './signals.js';

export class TerminationListeners {
  /** After `call`, it resolves if a listener raises the signal again, which asks for the exit. */
  raisedAgain: Promise<unknown> | undefined;
  readonly #called = new Set<unknown>();
  readonly #own: Set<unknown>;

  /** `onSignal` is the package's listener for the signals that stop a worker. */
  constructor(onSignal: () => void) {
    const earlier = new Set(process.listeners('SIGTERM'));
    onStopRequest(onSignal);
    // An application often has the same listener for both signals.
    for (const name of ['SIGTERM', 'SIGINT'] as const) {
      process.prependListener(name, () => {
        const called = new Set<unknown>(process.listeners(name));
        for (const listener of this.#ofApplication().filter((one) => called.has(one))) this.#called.add(listener);
      });
    }
    this.#own = new Set(process.listeners('SIGTERM').filter((listener) => !earlier.has(listener)));
  }

  /**
   * Calls the listeners that no signal has called, and awaits their promises.
   * Returns whether a listener may still be at work, because it has returned no promise or a signal has called it.
   */
  async call(reporter: Reporter): Promise<boolean> {
    const listeners = this.#ofApplication().filter((listener) => !this.#called.has(listener));
    let unawaited = this.#called.size - passiveListeners();
    const calls = listeners.map((listener) =>
      reporter.call('a SIGTERM listener', () => {
        const returned: unknown = Reflect.apply(listener, process, ['SIGTERM', constants.signals.SIGTERM]);
        if (!types.isPromise(returned)) unawaited++;
        return returned;
      }),
    );
    // A listener may raise the signal again, which must neither kill the process nor call the others twice.
    this.raisedAgain = new Promise((resolve) => process.on('SIGTERM', resolve));
    for (const listener of listeners) process.off('SIGTERM', listener);
    await Promise.all(calls);
    return unawaited > 0;
  }

  #ofApplication(): ((signal: 'SIGTERM') => void)[] {
    return process.listeners('SIGTERM').filter((listener) => !this.#own.has(listener));
  }
}

/** Counts the listeners of signal-exit 4 and 3, which many libraries install. They do nothing beside another listener. */
function passiveListeners(): number {
  const emitters: unknown[] = [Reflect.get(globalThis, Symbol.for('signal-exit emitter')), Reflect.get(process, '__signal_exit_emitter__')];
  return emitters.reduce<number>((sum, emitter) => sum + ((emitter as { count?: number } | undefined)?.count ?? 0), 0);
}
