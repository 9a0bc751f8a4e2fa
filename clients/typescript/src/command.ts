#!/usr/bin/env node
// The command `vtq-postgres`.

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { inspect } from 'node:util';

import addresses from './addresses.cjs';
import { type Duration, seconds } from './duration.js';
import type { MigrateOptions } from './engine.js';
import { type Part, TAKE_PART } from './handler-process.js';
import { launch } from './launcher.js';
import { writeSynchronously } from './output.js';
import { APPLICATION, type Application, type WorkerOptions } from './worker.js';

const USAGE = `Usage: vtq-postgres migrate FILE[:EXPORT] [--timeout DURATION]
       vtq-postgres start FILE[:EXPORT] [OPTIONS]

FILE is a module that exports an App, a promise of one, or a function that returns either.
EXPORT defaults to app, and then to the default export.

Commands:
  migrate  Install the schema, and the app's queues, schedules and subscriptions
  start    Run a worker, which replaces a handler process when a job is stuck or crashes it

Options of migrate:
  --timeout DURATION  Fail when other sessions have blocked the migration for this long (default: 10m)

Options of start:
  --queues QUEUES    Such as "orders: 20; emails" (default: all with a job)
  --concurrency N    Concurrent jobs in each queue (default: 10)
  --processes N      Handler processes, which share the concurrency (default: 1)
  --max-jobs N       Replace a handler process after this many jobs
  --max-memory-mb N  Replace a handler process whose resident memory exceeds this many mebibytes
  --reload           Restart when a source file under the current directory changes

Other options are passed to \`vtq start\`.`;

const INVALID = `the arguments are not valid\n\n${USAGE}`;

class UsageError extends Error {}

interface LoadedApp {
  migrate(options: MigrateOptions): Promise<void>;
  [APPLICATION](): Promise<Application>;
  [TAKE_PART](part: Part): Promise<void>;
}

async function main([command, path, ...flags]: string[]): Promise<void> {
  if ([command, path, ...flags].some((word) => word === '--help' || word === '-h')) {
    console.log(USAGE);
  } else if (path === undefined || path.startsWith('-') || !(command === 'start' || command === 'migrate')) {
    throw new UsageError(INVALID);
  } else if (command === 'migrate') {
    const options = migrateOptionsOf(flags);
    writeSynchronously();
    await (await load(path, { needsJobs: false })).migrate(options);
    // The module may have opened a pool.
    process.exit(0);
  } else {
    await start(path, optionsOf(flags));
  }
}

async function start(path: string, options: WorkerOptions): Promise<void> {
  const { VTQ_SOCKET_FD: socket, VTQ_DESCRIBE_FD: description } = process.env;
  delete process.env.VTQ_SOCKET_FD;
  delete process.env.VTQ_DESCRIBE_FD;
  // A process manager's channel or a preloaded module would keep the launcher alive.
  if (socket === undefined && description === undefined) process.exit(await launch(fileURLToPath(import.meta.url)));
  writeSynchronously();
  if (socket) addresses.watch();
  await (await load(path))[TAKE_PART]({ role: socket ? 'serve' : 'describe', fd: Number(socket ?? description), options, addresses });
}

function migrateOptionsOf(words: string[]): MigrateOptions {
  if (words.length === 0) return {};
  const timeout = /^--timeout[= ](.+)$/.exec(words.join(' '))?.[1];
  if (timeout === undefined) throw new UsageError(INVALID);
  try {
    return { timeout: seconds('--timeout', /^[\d.]+$/.test(timeout) ? Number(timeout) : (timeout as Duration)) };
  } catch (error) {
    throw new UsageError((error as Error).message);
  }
}

function optionsOf(words: string[]): WorkerOptions {
  const flags: string[] = [];
  const values = { '--queues': [] as string[], '--concurrency': [] as string[] };
  for (let word; (word = words.shift()) !== undefined; ) {
    const [, name, inline] = /^(--queues|--concurrency)(?:=(.*))?$/s.exec(word) ?? [];
    if (name === undefined) flags.push(word);
    else values[name as keyof typeof values].push(inline ?? words.shift() ?? '');
  }
  const concurrency = values['--concurrency'].at(-1) ?? '10';
  if (!/^[1-9]\d*$/.test(concurrency)) throw new UsageError(`--concurrency is "${concurrency}": it must be a positive integer`);
  const queues = values['--queues'].length > 0 ? values['--queues'].join(';') : undefined;
  return { queues, concurrency: Number(concurrency), flags };
}

async function load(path: string, { needsJobs = true } = {}): Promise<LoadedApp> {
  const [, file = path, name] = /^(.*):([\w$]+)$/s.exec(path) ?? [];
  if (!existsSync(file)) throw new UsageError(`the file ${file} does not exist`);
  const module = (await import(pathToFileURL(resolve(file)).href)) as Record<string, Record<string, unknown> | undefined>;
  // The exports of a CommonJS module can also be properties of its default export.
  const candidates: unknown[] = [module[name ?? 'app'], module.default?.[name ?? 'app'], name === undefined && module.default];
  const exported = candidates.find(isApp) ?? candidates.find(isDeferred);
  if (!exported) throw new UsageError(`${file} exports no App named ${name ?? 'app'}`);
  const app = await settled(typeof exported === 'function' ? exported() : exported, `the export ${name ?? 'app'} of ${file}`);
  if (!isApp(app)) throw new UsageError(`the export ${name ?? 'app'} of ${file} has produced ${inspect(app, { depth: 0 })}: it must produce an App`);
  const application = await app[APPLICATION]();
  // An app can configure the queues of a worker in another language.
  if (application.jobs.size === 0 && (needsJobs || application.manifest.queues.length === 0)) {
    throw new UsageError(`the App in ${file} has no job: that file must import every module that calls app.job or app.handle`);
  }
  return app;
}

/** Awaits a value. Without this check, Node.js would exit with 0 when nothing is left that could settle it. */
async function settled(value: unknown, what: string): Promise<unknown> {
  const never = Promise.withResolvers<never>();
  const onIdle = (): void => {
    never.reject(new UsageError(`${what} is a promise that never settles: it must produce an App`));
  };
  process.once('beforeExit', onIdle);
  try {
    return await Promise.race([value, never.promise]);
  } finally {
    process.off('beforeExit', onIdle);
  }
}

function isApp(value: unknown): value is LoadedApp {
  return TAKE_PART in (Object(value) as object);
}

/** An Express application is also a function named `app`, but it has parameters. */
function isDeferred(value: unknown): value is Promise<unknown> | (() => unknown) {
  return value instanceof Promise || (typeof value === 'function' && value.length === 0);
}

main(process.argv.slice(2)).catch((error: unknown) => {
  const isExpected = error instanceof UsageError || (error instanceof Error && error.name === 'EngineError');
  writeSynchronously();
  console.error(isExpected ? `error: ${error.message}` : error);
  process.exit(isExpected ? 2 : 1);
});
