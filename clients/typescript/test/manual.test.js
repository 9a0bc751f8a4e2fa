// Compiles and runs the TypeScript blocks of a page as one program.

import assert from 'node:assert/strict';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';

import { command, compile, database, scratchDirectory } from './support.js';

const root = join(import.meta.dirname, '../../..');
const { databaseUrl, rows } = await database();

async function blocksOf(page) {
  const blocks = (await readFile(join(root, page), 'utf8')).matchAll(/^```ts\n(.*?)^```/gms);
  return Array.from(blocks, (block) => block[1]);
}

const isFanOut = (block) => block.includes('fanOut(');

/** The fan-out example is a separate program. */
async function programOf(page) {
  return (await blocksOf(page)).filter((block) => !isFanOut(block)).join('\n');
}

test("the examples of the guide and the README compile and run", async (t) => {
  const directory = await scratchDirectory('manual-');
  t.after(() => rm(directory, { recursive: true }));
  await writeFile(join(directory, 'guide.ts'), await programOf('docs/manual/typescript.md'));
  await writeFile(join(directory, 'readme.ts'), await programOf('README.md'));
  const fanOut = (await blocksOf('docs/manual/typescript.md')).find(isFanOut);
  await writeFile(join(directory, 'fan-out.ts'), fanOut);
  await compile(directory);

  const env = { ...process.env, DATABASE_URL: databaseUrl };
  const stdout = await command(process.execPath, [join(directory, 'guide.js')], { env });

  assert.deepEqual(stdout.trim().split('\n'), [
    'Welcome, ann@example.com',
    '5 words',
    'done',
    'Paused: true, delayed: 1',
    'Starting invoice, attempt 2',
    'Account 9007199254740993 owes 19.99 on 1970-01-01T00:00:00.000Z',
    'Starting welcome, attempt 1',
    'Welcome, joe@example.com',
    'Starting welcome, attempt 1',
    'Welcome, eve@example.com',
    '2 done, 0 dead',
  ]);
  await rows("CREATE TABLE account (email text); SELECT vtq.schedule_remove('digest')");
  assert.equal(await command(process.execPath, [join(directory, 'readme.js')], { env }), 'Welcome, kim@example.com\n');

  assert.ok(fanOut.trimEnd().split('\n').length <= 15);
  const output = await command(process.execPath, [join(directory, 'fan-out.js')], { env });
  assert.match(output, /^(Resized photo \d+\n){100}Rome is ready\n$/);
});

test('the order workflow of the page about steps refunds its order', async (t) => {
  const [directory, own] = [await scratchDirectory('steps-'), await database()];
  t.after(() => rm(directory, { recursive: true }));
  const uses = `
import pg from 'pg';
import { runJobs } from 'vtq-postgres/testing';
const client = new pg.Client(process.env.DATABASE_URL);
await app.migrate();
await client.connect();
await deliver.enqueue(client, 7);
console.log((await runJobs(client, app)).dead, 'dead');
await client.end();
`;
  await writeFile(join(directory, 'steps.ts'), (await programOf('docs/manual/steps.md')) + uses);
  await compile(directory);

  const output = await command(process.execPath, [join(directory, 'steps.js')], { env: { ...process.env, DATABASE_URL: own.databaseUrl } });

  assert.equal(output, 'Refunded payment 7\nSorry: the carrier is down for order 7\n1 dead\n');
});
