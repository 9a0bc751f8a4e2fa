// Finds the `vtq` program, and explains why it did not start.

import { readFileSync, realpathSync, statSync } from 'node:fs';
import Module from 'node:module';
import { delimiter, join } from 'node:path';

import location from './location.cjs';

const PLATFORM_PACKAGE = `vtq-postgres-${process.platform}-${process.arch}`;
const HAS_PACKAGE = /-(linux|darwin)-(x64|arm64)$/.test(PLATFORM_PACKAGE);
const MAX_SCRIPT_BYTES = 65_536;

/** The remedy for a missing program. */
const MISSING = HAS_PACKAGE
  ? `install the package ${PLATFORM_PACKAGE}, or set VTQ_BINARY to the path of the vtq program`
  : `no package has the vtq program for ${process.platform} on ${process.arch}. On Windows, use WSL. Elsewhere, build it and set VTQ_BINARY`;

/** Returns VTQ_BINARY, or else the program of the platform's package, or else the one in the PATH. */
export function binary(): string {
  const chosen = process.env.VTQ_BINARY;
  // This package's command would execute itself forever.
  if (chosen && !filesNamed(chosen).slice(0, 1).some(isOwnCommand)) return chosen;
  // In a bundle, the location may be missing or invented, but the main script is usually near node_modules.
  for (const file of [location, process.argv[1]]) {
    const path = file && programNear(file);
    if (path) return path;
  }
  const inPath = filesNamed('vtq');
  if (!inPath.some(isOwnCommand)) return 'vtq';
  // If there is no other program, starting this path fails with the remedy.
  return inPath.find((file) => !isOwnCommand(file)) ?? `/${PLATFORM_PACKAGE}/bin/vtq`;
}

/** Whether a file is this package's command `vtq`, or the script with which a package manager starts that. */
function isOwnCommand(file: string): boolean {
  return realpathSync(file).endsWith('/dist/vtq.js') || (statSync(file).size < MAX_SCRIPT_BYTES && readFileSync(file, 'utf8').includes('/dist/vtq.js'));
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
export function filesNamed(command: string, search = process.env.PATH): string[] {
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
