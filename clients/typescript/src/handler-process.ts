// The part of `vtq-postgres start` that runs with the application's module loaded.

import { writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import { Channel, nextTurn } from './channel.js';
import { Dispatcher, loadIntegrations } from './dispatcher.js';
import { MAX_TIMER_MS } from './duration.js';
import { environmentOf, warnWithoutDatabase } from './engine.js';
import { EngineError } from './errors.js';
import { reportFatalError } from './fatal.js';
import { startUp } from './hooks.js';
import { flushOutput } from './output.js';
import { binary } from './program.js';
import type { Certificates } from './settings.js';
import { TerminationListeners } from './termination.js';
import { type Application, argumentsOf, workerManifest, type WorkerOptions } from './worker.js';

/** The key of the `App` method that calls `takePart`. The module may use another copy of this package than the command. */
export const TAKE_PART = Symbol.for('vtq.takePart');

/** Why the command has started a process, and the descriptor through which that process answers. */
export interface Part {
  role: 'describe' | 'serve';
  fd: number;
  options: WorkerOptions;
  /** What the command has observed since before the module was loaded. */
  addresses: {
    connect(sendNow: (line: string) => void): string[];
    ofError(error: unknown): string | undefined;
  };
}

/** How to start the engine for an app. */
export interface Description {
  binary: string;
  args: string[];
  env: NodeJS.ProcessEnv;
  certificates: Certificates;
}

/** How long open handles, such as an error tracker's last request, may delay the exit. */
const EXIT_MS = 750;
const KILL_MARGIN_MS = 250;

export async function takePart(app: Application, { role, fd, options, addresses }: Part): Promise<void> {
  if (role === 'describe') {
    writeFileSync(fd, JSON.stringify(describe(app, options)));
    process.exit(0);
  }
  const integrations = await loadIntegrations();
  // The engine sends no job before it has the manifest.
  const hooks = await startUp(app.hooks);
  // An error that is already due must end the process before the manifest, as a failed start.
  await new Promise((resolve) => nextTurn(resolve));
  const socket = new Socket({ fd });
  const channel = new Channel(socket);
  const dispatcher = new Dispatcher(app.jobs, hooks, integrations, channel);
  // The engine decides when to stop. It only needs to know that a signal has reached the handlers' subprocesses.
  const listeners = new TerminationListeners(() => {
    channel.sendNow('{"type":"stop"}');
  });
  socket.on('close', () => {
    void dispatcher.close(new EngineError('this handler process is stopping'));
    void shutDown(dispatcher, listeners);
  });
  const sendNow = channel.sendNow.bind(channel);
  // With one write, the engine knows the addresses before it sends a job.
  sendNow([workerManifest(app), ...addresses.connect(sendNow)].join('\n'));
  reportFatalError(sendNow, (error) => addresses.ofError(error));
}

async function shutDown({ reporter, stopping }: Dispatcher, listeners: TerminationListeners): Promise<void> {
  // The engine kills the process after the grace period, which would skip its `exit` listeners.
  const deadline = performance.now() + (stopping?.grace_ms ?? 0) - KILL_MARGIN_MS;
  await reporter.shutDown();
  await reporter.flush();
  // The listeners come last, because they often exit the process.
  await flushOutput();
  const mayBeAtWork = await listeners.call(reporter);
  // A replaced process gets no such time, because the next one may be waiting for its port.
  if (mayBeAtWork && stopping) {
    const timeLeft = Math.min(Math.max(deadline - performance.now() - EXIT_MS, 0), MAX_TIMER_MS);
    await Promise.race([listeners.raisedAgain, sleep(timeLeft, undefined, { ref: false })]);
  }
  await sleep(EXIT_MS, undefined, { ref: false });
  if (mayBeAtWork && stopping && performance.now() + KILL_MARGIN_MS > deadline) reporter.unfinishedListener();
  await flushOutput();
  process.exit(0);
}

function describe(app: Application, options: WorkerOptions): Description {
  const args = argumentsOf(options, app.jobs);
  warnWithoutDatabase(app.database, args);
  return { binary: binary(), args, env: environmentOf(app.database), certificates: app.database.certificates };
}
