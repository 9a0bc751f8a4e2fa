// Starts the engine, which is the `vtq` program.

import { type ChildProcess, spawn, type SpawnOptions, type StdioOptions } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { type Duration, milliseconds } from './duration.js';
import { EngineError } from './errors.js';
import { binary, explainFailedStart } from './program.js';
import type { Certificates, Database } from './settings.js';

const DATABASE_VARIABLES = ['DATABASE_URL', 'VTQ_SHARD_URLS', 'PGHOST', 'PGHOSTADDR', 'PGPORT', 'PGDATABASE', 'PGSERVICE'];
const URL_FLAG = /^--(database-url|shard-urls)/;
/** A migration's progress is printed after this time. If the program fails earlier, the output is only in the error. */
const ERROR_MS = 250;

export interface MigrateOptions {
  /** The migration fails when other sessions have blocked it for this long. The default is 10 minutes. */
  timeout?: Duration;
}

export interface Exit {
  code: number | null;
  signal: NodeJS.Signals | null;
}

export interface Engine {
  child: ChildProcess;
  /** Rejects if the program cannot be started. */
  exit: Promise<Exit>;
}

export function environmentOf({ url, isExplicit }: Database): NodeJS.ProcessEnv {
  // The URL is not an argument, because `ps` shows arguments. VTQ_SHARD_URLS would override it.
  return { ...process.env, DATABASE_URL: url, ...(isExplicit && { VTQ_SHARD_URLS: undefined }), VTQ_URL: undefined };
}

export function warnWithoutDatabase(database: Database, args: string[]): void {
  const env = environmentOf(database);
  if (DATABASE_VARIABLES.some((name) => env[name]) || args.some((arg) => URL_FLAG.test(arg))) return;
  console.warn("vtq: no database URL is set, so the worker uses libpq's defaults: set DATABASE_URL, or pass databaseUrl to App");
}

export function startEngine(database: Database, args: string[], stdio: StdioOptions): Engine {
  return startProgram(binary(), args, { stdio, env: environmentOf(database) }, database.certificates);
}

export function startProgram(path: string, args: string[], options: SpawnOptions, certificates: Certificates): Engine {
  const files = writeCertificates(certificates);
  const child = spawn(path, args, { ...options, env: { ...options.env, ...files.env } });
  const exit = new Promise<Exit>((resolve, reject) => {
    child.on('close', (code, signal) => {
      resolve({ code, signal });
    });
    child.on('error', (cause) => {
      reject(failedStart(path, cause));
    });
  });
  return { child, exit: exit.finally(files.remove) };
}

/** Returns the error for a program that the operating system has not started. */
export function failedStart(path: string, cause: NodeJS.ErrnoException): EngineError {
  return new EngineError(`could not start ${path} (${cause.message}): ${explainFailedStart(path, cause)}`, { cause });
}

/** The engine reads certificates from files, again for each connection. Only this user can read them. */
function writeCertificates(certificates: Certificates): { env: NodeJS.ProcessEnv; remove: () => void } {
  const entries = Object.entries(certificates).filter(([, pem]) => pem);
  if (entries.length === 0) return { env: {}, remove: () => undefined };
  // A private key stays in memory if the system has a file system there.
  const directory = mkdtempSync(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'vtq-'));
  const remove = (): void => {
    process.off('exit', remove);
    rmSync(directory, { recursive: true, force: true });
  };
  process.on('exit', remove);
  for (const [name, pem] of entries) writeFileSync(join(directory, name), pem, { mode: 0o600 });
  return { env: Object.fromEntries(entries.map(([name]) => [name, join(directory, name)])), remove };
}

export function describeExit({ code, signal }: Exit): string {
  return signal ? `vtq was killed by ${signal}` : `vtq exited with code ${String(code)}`;
}

export async function migrate(database: Database, manifest: string, { timeout }: MigrateOptions): Promise<void> {
  const flags = timeout === undefined ? [] : [`--timeout=${milliseconds('timeout', timeout)}`];
  const { child, exit } = startEngine(database, ['migrate', '--manifest', '-', ...flags], ['pipe', 'ignore', 'pipe']);
  // If the program exits without reading its input, the exit status reports why.
  child.stdin?.on('error', () => undefined).end(manifest);
  let [output, printed] = ['', 0];
  const print = (end: number): void => {
    process.stderr.write(output.slice(printed, end));
    printed = end;
  };
  const timers: NodeJS.Timeout[] = [];
  child.stderr?.setEncoding('utf8').on('data', (chunk: string) => {
    output += chunk;
    timers.push(setTimeout(print, ERROR_MS, output.length));
  });
  const status = await exit.finally(() => {
    timers.forEach(clearTimeout);
  });
  if (status.code !== 0) throw new EngineError(`could not migrate: ${output.trim() || describeExit(status)}`);
  print(output.length);
}
