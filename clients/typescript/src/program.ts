// Finds the `vtq` program, and explains why it did not start.

import { spawnSync } from 'node:child_process';
import { readFileSync, realpathSync, statSync } from 'node:fs';
import Module from 'node:module';
import { delimiter, join } from 'node:path';

import location from './location.cjs';

const PLATFORM_PACKAGE = `vtq-postgres-${process.platform}-${process.arch}`;
const HAS_PACKAGE = /-(linux|darwin)-(x64|arm64)$/.test(PLATFORM_PACKAGE);
const OWN_COMMAND = 'vtq-command.js';
const MAX_SCRIPT_BYTES = 16_384;

/** The remedy for a missing program. */
export const MISSING = HAS_PACKAGE
  ? `install the package ${PLATFORM_PACKAGE}, or set VTQ_BINARY to the path of the vtq program`
  : `no package has the vtq program for ${process.platform} on ${process.arch}. On Windows, use WSL. Elsewhere, build it and set VTQ_BINARY`;

/** Node.js has this function since 22.15. */
type Execve = (file: string, args: string[], env: NodeJS.ProcessEnv) => never;

/** Returns VTQ_BINARY, or else the program of the platform's package, or else a program in the PATH. */
export function binary(): string {
  if (process.env.VTQ_BINARY && !isOwnCommand(process.env.VTQ_BINARY)) return process.env.VTQ_BINARY;
  const commands = filesNamed('vtq');
  // In a bundle, the location may be missing or invented, but the main script is usually near node_modules.
  for (const file of [location, process.argv[1], process.env.VTQ_BINARY, ...commands.filter(isOwnCommand)]) {
    const path = file && programNear(file);
    if (path) return path;
  }
  return commands.some(isOwnCommand) ? (commands.find((file) => !isOwnCommand(file)) ?? 'vtq') : 'vtq';
}

/** Recognizes this package's command `vtq`, which must not start itself. npm links it, and pnpm writes a script. */
export function isOwnCommand(command: string): boolean {
  const [file = ''] = filesNamed(command);
  try {
    return realpathSync(file).endsWith(OWN_COMMAND) || (statSync(file).size < MAX_SCRIPT_BYTES && readFileSync(file).includes(OWN_COMMAND));
  } catch {
    return false;
  }
}

function programNear(file: string): string | undefined {
  const program = `${PLATFORM_PACKAGE}/bin/vtq`;
  // pnpm lets only this package see its dependencies.
  return resolveFrom(file, program) ?? resolveFrom(resolveFrom(file, 'vtq-postgres') ?? file, program);
}

function resolveFrom(file: string, request: string): string | undefined {
  try {
    // Bundlers would rewrite a plain call of createRequire.
    return Reflect.get(Module, 'createRequire')(realpathSync(file)).resolve(request);
  } catch {
    return undefined;
  }
}

/** Returns the cause of a failed spawn, and its remedy. */
export function explainFailedStart(path: string, error: NodeJS.ErrnoException): string {
  if (error.code !== 'ENOENT' && error.code !== 'EACCES') return 'the operating system refused to start the process';
  if (filesNamed(path).length === 0) return MISSING;
  return error.code === 'EACCES'
    ? 'make the file executable, and keep it on a file system that allows execution'
    : 'the file exists, but its dynamic loader does not, so it was built for a different C library or distribution';
}

/** Returns the files that a command can mean. A name without a slash is looked up in `search`. */
function filesNamed(command: string, search = process.env.PATH): string[] {
  const candidates = command.includes('/') ? [command] : (search ?? '').split(delimiter).map((folder) => join(folder, command));
  return candidates.filter(isFile);
}

function isFile(path: string): boolean {
  try {
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

/** Returns a function that replaces this process with a program, if Node.js can do that. */
export function replacer(command: string, env: NodeJS.ProcessEnv): ((args: string[]) => never) | undefined {
  const { execve } = process as { execve?: Execve };
  if (!execve) return undefined;
  // Node.js aborts if `execve` fails, whereas a failed start of a child is explained.
  const file = filesNamed(command, env.PATH).find((each) => spawnSync(each, ['--version'], { env, stdio: 'ignore' }).status === 0);
  return file === undefined ? undefined : (args) => execve(file, [file, ...args], env);
}
