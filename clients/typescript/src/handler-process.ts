// The part of `vtq-postgres start` that runs with the application's module loaded.

import { writeFileSync } from 'node:fs';
import { Socket } from 'node:net';

import { Channel } from './channel.js';
import { Dispatcher, loadIntegrations } from './dispatcher.js';
import { environmentOf, warnWithoutDatabase } from './engine.js';
import { EngineError } from './errors.js';
import { startUp } from './hooks.js';
import { flushOutput } from './output.js';
import { binary } from './program.js';
import type { Certificates } from './settings.js';
import { onStopRequest } from './signals.js';
import { type Application, argumentsOf, workerManifest, type WorkerOptions } from './worker.js';

/** The key of the `App` method that calls `takePart`. The module may use another copy of this package than the command. */
export const TAKE_PART = Symbol.for('vtq.takePart');

/** Why the command has started a process, and the descriptor through which that process answers. */
export interface Part {
  role: 'describe' | 'serve';
  fd: number;
  options: WorkerOptions;
}

/** How to start the engine for an app. */
export interface Description {
  binary: string;
  args: string[];
  env: NodeJS.ProcessEnv;
  certificates?: Certificates;
}

/** How long open handles, such as an error tracker's last request, may delay the exit. */
const EXIT_MS = 750;

export async function takePart(app: Application, { role, fd, options }: Part): Promise<void> {
  if (role === 'describe') {
    writeFileSync(fd, JSON.stringify(describe(app, options)));
    process.exit(0);
  }
  const integrations = await loadIntegrations();
  // The engine sends no job before it has the manifest.
  const hooks = await startUp(app.hooks);
  const socket = new Socket({ fd });
  const channel = new Channel(socket);
  const dispatcher = new Dispatcher(app.jobs, hooks, integrations, channel);
  // The engine decides when to stop. It only needs to know that a signal has reached the handlers' subprocesses.
  onStopRequest(() => {
    channel.sendNow('{"type":"stop"}');
  });
  socket.on('close', () => {
    void dispatcher.close(new EngineError('this handler process is stopping'));
    const { reporter } = dispatcher;
    void reporter
      .shutDown()
      .then(() => reporter.flush())
      .then(() => setTimeout(() => void flushOutput().then(() => process.exit(0)), EXIT_MS).unref());
  });
  channel.send(workerManifest(app));
}

function describe(app: Application, options: WorkerOptions): Description {
  const args = argumentsOf(options, app.jobs);
  warnWithoutDatabase(app.database, args);
  return { binary: binary(), args, env: environmentOf(app.database), certificates: app.database.certificates };
}
