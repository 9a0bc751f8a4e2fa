// The first process of `vtq-postgres start`, which never loads the application.
//
// It runs its own command line again in a short-lived process, which loads the module and describes the app. It then
// becomes the engine, or else starts the engine as a child. The engine runs that command line for each handler process.

import { type ChildProcess, spawn } from 'node:child_process';
import cluster from 'node:cluster';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';

import { describeExit, failedStart, startProgram } from './engine.js';
import { EngineError } from './errors.js';
import type { Description } from './handler-process.js';
import { writeSynchronously } from './output.js';
import { releasePorts } from './ports.js';
import { filesNamed } from './program.js';
import { SIGNALS } from './signals.js';

/** This signal opens the inspector, so it belongs to the handler processes. */
const INSPECT = 'SIGUSR1';

/** Runs the engine. If the engine is a child of this process, returns its exit code. */
export async function launch(commandFile: string): Promise<number> {
  // In pm2's cluster mode, the main script is a wrapper that works only in a process of that cluster.
  const [, script = commandFile, ...rest] = process.argv;
  const commandLine = [...process.execArgv, cluster.isWorker ? commandFile : script, ...rest];
  const relay = new Relay();
  writeSynchronously();
  await releasePorts();
  const description = await describe(commandLine, relay);
  if (typeof description === 'number') return description;

  const { binary, args, env, certificates } = description;
  // A handler process loads the module again, so it gets the variables that the first load has seen.
  const changed = Object.keys({ ...process.env, ...env, ...certificates }).filter(
    (name) => name in certificates || env[name] !== process.env[name],
  );
  const restored = Object.fromEntries(changed.map((name) => [name, process.env[name] ?? null]));
  env.VTQ_HANDLER_ENV = JSON.stringify({ ...restored, ...preloadVariables(commandFile) });
  const words = [`--forward=${INSPECT}`, ...args, '--spawn', process.execPath, ...commandLine];

  // This process must stay to delete the files of certificates, or to keep the channel to a parent such as pm2 open.
  const mustStay = Object.values(certificates).some(Boolean) || process.channel !== undefined;
  // The second turn of the event loop follows a poll, which delivers the signals that have arrived so far.
  for (let turn = 0; turn < 2; turn++) await new Promise(setImmediate);
  if (relay.hasSignal) return 0;
  if (!mustStay) become(binary, ['start', ...words], env);

  const engine = startProgram(binary, ['start', '--exit-with-parent', ...words], { env, stdio: 'inherit' }, certificates);
  relay.child = engine.child;
  process.on(INSPECT, () => engine.child.kill(INSPECT));
  const exit = await engine.exit;
  // A signal can reach the engine before it has installed its handlers.
  if (exit.code === null && !SIGNALS.some((name) => name === exit.signal)) throw new EngineError(describeExit(exit));
  return exit.code ?? 0;
}

/** Returns the variables that make `preload.cjs` the first preloaded module, if the application has any. */
function preloadVariables(commandFile: string): NodeJS.ProcessEnv {
  const options = process.env.NODE_OPTIONS ?? '';
  const hasPreloads = [...process.execArgv, ...options.split(' ')].some((word) => /^(-r|--require|--import)(=|$)/.test(word));
  const file = join(dirname(commandFile), 'preload.cjs');
  // With Yarn's Plug'n'Play, the file is in an archive that only a later preloaded module can open.
  if (!hasPreloads || 'pnp' in process.versions || !existsSync(file)) return {};
  return { NODE_OPTIONS: `--require=${JSON.stringify(file)} ${options}`.trimEnd() };
}

/** Passes the signals that stop a worker on to the current child. The engine counts a repeated signal only once. */
class Relay {
  child: ChildProcess | undefined;
  hasSignal = false;

  constructor() {
    for (const name of SIGNALS) {
      const preloaded = process.listeners(name);
      process.on(name, () => {
        this.hasSignal = true;
        this.child?.kill(name);
      });
      // Such a listener usually exits, which would stop the engine without a drain.
      for (const listener of preloaded) process.off(name, listener);
    }
  }
}

/** Loads the module in another process. Returns the command's exit code if there is no app to run. */
async function describe(commandLine: string[], relay: Relay): Promise<Description | number> {
  const env = { ...process.env, VTQ_DESCRIBE_FD: '3' };
  const child = spawn(process.execPath, commandLine, { env, stdio: ['ignore', 'ignore', 'inherit', 'pipe'] });
  relay.child = child;
  if (relay.hasSignal) child.kill();
  const [answer, [code]] = await Promise.all([text(child.stdio[3] as Readable), once(child, 'exit') as Promise<[number | null]>]);
  if (relay.hasSignal) return 0;
  if (answer !== '') return JSON.parse(answer) as Description;
  if (code === 0) throw new EngineError('the module has exited the process while it was loaded');
  return code ?? 2;
}

/** Replaces this process with a program. `execve` does not search the PATH, so this tries each file as a shell would. */
function become(command: string, args: string[], env: NodeJS.ProcessEnv): never {
  let cause: NodeJS.ErrnoException = Object.assign(new Error('no such file'), { code: 'ENOENT' });
  for (const file of filesNamed(command, env.PATH)) {
    try {
      // The function is optional in its type only because of Windows, where the program does not exist.
      process.execve?.(file, [file, ...args], env);
    } catch (error) {
      cause = error as NodeJS.ErrnoException;
    }
  }
  throw failedStart(command, cause);
}
