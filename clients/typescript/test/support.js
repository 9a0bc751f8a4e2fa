// Each test file gets a database on the server of DATABASE_URL. VTQ_BINARY is the `vtq` program.

import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdtemp, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import pg from 'pg';

const LIMIT_MS = 120_000;

/** Returns the script `tsc` of the dependency `typescript-7` or `typescript`. */
export function compilerOf(name) {
  return join(createRequire(import.meta.url).resolve(`${name}/package.json`), '../bin/tsc');
}

async function onServer(sql) {
  const client = new pg.Client(process.env.DATABASE_URL);
  await client.connect();
  await client.query(sql).finally(() => client.end());
}

/** Creates an empty database, which is dropped after the file's tests. */
export async function database() {
  if (!process.env.DATABASE_URL) throw new Error('set DATABASE_URL, or run `cargo test --test languages typescript`');
  const name = `vtq_typescript_${randomUUID().slice(0, 8)}`;
  await onServer(`CREATE DATABASE ${name}`);
  const url = new URL(process.env.DATABASE_URL);
  url.pathname = name;
  // Dropping the database terminates connections that are still closing.
  const pool = new pg.Pool({ connectionString: url.href }).on('error', () => {});
  after(async () => {
    await pool.end();
    await onServer(`DROP DATABASE ${name} WITH (FORCE)`);
  });
  return { databaseUrl: url.href, pool, rows: async (sql) => (await pool.query(sql)).rows };
}

/**
 * Creates a directory whose files can import the package.
 * It is outside the package, because concurrent tests copy that directory.
 */
export function scratchDirectory(prefix) {
  return mkdtemp(join(import.meta.dirname, '../../..', prefix));
}

export async function until(condition) {
  for (const deadline = Date.now() + LIMIT_MS; !(await condition()); await sleep(50)) {
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${condition}`);
  }
}

/** Runs a command that must succeed, and returns its standard output. */
export async function command(program, args, options) {
  const { stdout } = await promisify(execFile)(program, args, options).catch((error) => {
    throw new Error(`${error.message}${error.stdout}`);
  });
  return stdout;
}

/** Compiles the TypeScript files in a directory, in strict mode. It rejects code that Node.js cannot run without a compiler. */
export async function compile(directory) {
  const compilerOptions = {
    strict: true,
    module: 'nodenext',
    lib: ['es2025'],
    types: ['node'],
    skipLibCheck: true,
    erasableSyntaxOnly: true,
    verbatimModuleSyntax: true,
    rewriteRelativeImportExtensions: true,
  };
  await writeFile(join(directory, 'tsconfig.json'), JSON.stringify({ compilerOptions }));
  await command(process.execPath, [compilerOf('typescript-7'), '--project', directory]);
}
