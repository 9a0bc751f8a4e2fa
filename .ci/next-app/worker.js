import { app } from './jobs.js';

await app.migrate();

// Next.js exits when its requests have finished, so its listeners must wait for the worker.
const listeners = process.listeners('SIGTERM');
const stop = new AbortController();
for (const name of ['SIGTERM', 'SIGINT']) process.removeAllListeners(name).on(name, () => stop.abort());

void app
  .run({ signal: stop.signal, drainTimeout: '6s', grace: '1s' })
  .catch(() => process.on('exit', () => (process.exitCode = 1)))
  .finally(() => {
    // An open stream would keep the server from closing.
    setTimeout(() => process.exit(1), 10_000);
    listeners.forEach((listener) => listener('SIGTERM'));
  });
