// Tells the engine which uncaught error ends a handler process.

import { performance } from 'node:perf_hooks';

import { causesOf, reportOf } from './outcome.js';

type AddressOf = (error: unknown) => string | undefined;
type Emit = (this: unknown, event: unknown, ...args: unknown[]) => boolean;

/** An exit this soon after an uncaught error counts as its result. Listeners such as Sentry's flush before they exit. */
const EXIT_MS = 5000;
/** An exiting process can write only what fits into the socket's buffer. */
const MAX_CHARACTERS = 16_000;

/** Adds no listener for `uncaughtException` or `unhandledRejection`, because that would keep the process alive. */
export function reportFatalError(sendNow: (line: string) => void, addressOf: AddressOf): void {
  let last: { error: unknown; at: number } | undefined;
  const note = (error: unknown): void => {
    last = { error, at: performance.now() };
  };
  const report = (): void => {
    try {
      if (last && performance.now() - last.at <= EXIT_MS) sendNow(frameOf(last.error, addressOf));
    } catch {
      // A getter of the error has thrown, which must not change how the process ends.
    }
    last = undefined;
  };
  process.on('uncaughtExceptionMonitor', note);
  process.prependListener('exit', report);

  const original = Reflect.get(process, 'emit') as Emit;
  const emit: Emit = function (event, ...args) {
    // The monitor misses a rejection for which the application has a listener.
    if (event === 'unhandledRejection') note(args[0]);
    let isHandled = false;
    try {
      isHandled = original.call(this, event, ...args);
      return isHandled;
    } finally {
      // If a listener throws, the process ends without the event `exit`.
      if (event === 'uncaughtException' && !isHandled) report();
    }
  };
  Reflect.set(process, 'emit', emit);
}

function frameOf(thrown: unknown, addressOf: AddressOf): string {
  const report = reportOf(thrown);
  const error = {
    class: report.class,
    message: report.message.slice(0, MAX_CHARACTERS),
    detail: (report.detail ?? report.message).slice(0, MAX_CHARACTERS),
  };
  const address = causesOf(thrown).map(addressOf).find(Boolean);
  return JSON.stringify({ type: 'fatal', error, address });
}
