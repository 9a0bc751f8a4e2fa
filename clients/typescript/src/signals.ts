// The signals that stop a worker.

/** nodemon restarts a program with SIGUSR2. */
export const SIGNALS = ['SIGTERM', 'SIGINT', 'SIGHUP', 'SIGUSR2'] as const;
/** Signals within this time are one request, because launchers repeat the signals of the terminal. */
const RELAY_MS = 500;

/** Calls `listener` for each request to stop. Returns a function that removes it. */
export function onStopRequest(listener: (signal: NodeJS.Signals) => void): () => void {
  // The application may use SIGHUP and SIGUSR2 for something else.
  const names = SIGNALS.filter((name) => name === 'SIGTERM' || name === 'SIGINT' || process.listenerCount(name) === 0);
  let requestedAt = -Infinity;
  const handle = (signal: NodeJS.Signals): void => {
    if (performance.now() - requestedAt <= RELAY_MS) return;
    requestedAt = performance.now();
    listener(signal);
  };
  for (const name of names) process.on(name, handle);
  return () => {
    for (const name of names) process.off(name, handle);
  };
}
