// Finds the `vtq` program, and explains why it did not start.

import { realpathSync, statSync } from 'node:fs';
import Module from 'node:module';
import { delimiter, join } from 'node:path';

import location from './location.cjs';

const PLATFORM_PACKAGE = `vtq-postgres-${process.platform}-${process.arch}`;
const HAS_PACKAGE = /-(linux|darwin)-(x64|arm64)$/.test(PLATFORM_PACKAGE);

/** The remedy for a missing program. */
const MISSING = HAS_PACKAGE
  ? `install the package ${PLATFORM_PACKAGE}, or set VTQ_BINARY to the path of the vtq program`
  : `no package has the vtq program for ${process.platform} on ${process.arch}. On Windows, use WSL. Elsewhere, build it and set VTQ_BINARY`;

/** Returns VTQ_BINARY, or else the program of the platform's package, or else a name to look up in the PATH. */
export function binary(): string {
  if (process.env.VTQ_BINARY) return process.env.VTQ_BINARY;
  // In a bundle, the location may be missing or invented, but the main script is usually near node_modules.
  for (const file of [location, process.argv[1]]) {
    const path = file && programNear(file);
    if (path) return path;
  }
  return 'vtq';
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
