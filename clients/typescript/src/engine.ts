// Starts the engine, which is the `vtq` program.

import { type ChildProcess, spawn, type SpawnOptions, type StdioOptions } from 'node:child_process';
import { text } from 'node:stream/consumers';

import { EngineError } from './errors.js';
import { binary, explainFailedStart } from './program.js';

const DATABASE_VARIABLES = ['DATABASE_URL', 'VTQ_SHARD_URLS', 'PGHOST', 'PGHOSTADDR', 'PGPORT', 'PGDATABASE', 'PGSERVICE'];
const URL_FLAG = /^--(database-url|shard-urls)/;

export interface Exit {
  code: number | null;
  signal: NodeJS.Signals | null;
}

export interface Engine {
  child: ChildProcess;
  /** Rejects if the program cannot be started. */
  exit: Promise<Exit>;
}

export function environmentOf(databaseUrl: string | undefined): NodeJS.ProcessEnv {
  // The URL is not an argument, because `ps` shows arguments. VTQ_SHARD_URLS would override it.
  const database = databaseUrl === undefined ? {} : { DATABASE_URL: databaseUrl, VTQ_SHARD_URLS: undefined };
  return { ...process.env, ...database, VTQ_URL: undefined };
}

export function warnWithoutDatabase(databaseUrl: string | undefined, args: string[]): void {
  const env = environmentOf(databaseUrl);
  if (DATABASE_VARIABLES.some((name) => env[name]) || args.some((arg) => URL_FLAG.test(arg))) return;
  console.warn("vtq: no database URL is set, so the worker uses libpq's defaults: set DATABASE_URL, or pass databaseUrl to App");
}

export function startEngine(databaseUrl: string | undefined, args: string[], stdio: StdioOptions): Engine {
  return startProgram(binary(), args, { stdio, env: environmentOf(databaseUrl) });
}

export function startProgram(path: string, args: string[], options: SpawnOptions): Engine {
  const child = spawn(path, args, options);
  const exit = new Promise<Exit>((resolve, reject) => {
    child.on('close', (code, signal) => {
      resolve({ code, signal });
    });
    child.on('error', (cause) => {
      reject(new EngineError(`could not start ${path} (${cause.message}): ${explainFailedStart(path, cause)}`, { cause }));
    });
  });
  return { child, exit };
}

export function describeExit({ code, signal }: Exit): string {
  return signal ? `vtq was killed by ${signal}` : `vtq exited with code ${String(code)}`;
}

export async function migrate(databaseUrl: string | undefined, manifest: string): Promise<void> {
  const { child, exit } = startEngine(databaseUrl, ['migrate', '--manifest', '-'], ['pipe', 'ignore', 'pipe']);
  // If the program exits without reading its input, the exit status reports why.
  child.stdin?.on('error', () => undefined).end(manifest);
  const [status, errors] = await Promise.all([exit, child.stderr ? text(child.stderr) : '']);
  if (status.code !== 0) throw new EngineError(`could not migrate: ${errors.trim() || describeExit(status)}`);
  process.stderr.write(errors);
}
