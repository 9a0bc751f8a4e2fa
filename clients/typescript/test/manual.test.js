// Compiles and runs the TypeScript code in the manual and the README. docs/internals/writing.md describes the form of a page.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { appendFile, mkdir, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';

import { command, compile, database, scratchDirectory, until } from './support.js';

const root = join(import.meta.dirname, '../../..');
const textOf = (page) => readFileSync(join(root, page === 'README' ? '' : 'docs/manual', `${page}.md`), 'utf8');
const blocksOf = (page, language = 'ts') =>
  Array.from(textOf(page).matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, 'gms')), (block) => block[1]);
const shownOn = (page) => (page === 'README' ? 'Welcome, kim@example.com\n' : blocksOf(page, 'text output')[0]);

const GUIDES = ['README', 'typescript'];
const PROGRAMS = readdirSync(join(root, 'docs/manual'))
  .map((file) => file.replace(/\.md$/, ''))
  .filter((page) => page !== 'quick-start' && blocksOf(page).length > 0 && shownOn(page));

/** Code that runs the jobs that a page only defines, and what it prints. */
const USES = {
  waits: [
    `await app.migrate();
    const client = await pool.connect();
    const { runJobs } = await import('vtq-postgres/testing');
    await review.signal(pool, (await review.enqueue(pool, null)).msgId, 'approved', 'ann');
    await runJobs(client, app);
    client.release();`,
    'review: ann\n',
  ],
  retries: [
    `await app.migrate();
    await sql\`CREATE TABLE receipt (purchase integer)\`;
    await writeReceipt.enqueue(pool, 4);
    await app.run({ once: true });
    console.log((await sql\`SELECT * FROM receipt\`)[0].purchase);
    await sql.end();`,
    '4\n',
  ],
};

// Each page is a separate project, but one run of the compiler checks them all.
const directory = await scratchDirectory('manual-');
after(() => rm(directory, { recursive: true }));
for (const page of new Set([...GUIDES, ...PROGRAMS, 'quick-start', 'testing'])) {
  await mkdir(join(directory, page));
  // A block that starts with a file name begins that file. Any other block continues the previous one.
  let name = 'example.ts';
  for (const block of [...blocksOf(page), USES[page]?.[0] ?? '']) {
    name = /^\/\/ ([\w.]+\.ts)\n/.exec(block)?.[1] ?? name;
    await appendFile(join(directory, page, name), block);
  }
  if (GUIDES.includes(page)) await writeFile(join(directory, page, 'first.ts'), blocksOf(page)[0]);
}
await compile(directory);
// npm would install this command. The script keeps its process ID.
const bin = join(directory, 'quick-start/node_modules/.bin');
await mkdir(bin, { recursive: true });
const script = `#!/bin/sh\nexec '${process.execPath}' '${join(import.meta.dirname, '../dist/command.js')}' "$@"\n`;
await writeFile(join(bin, 'vtq-postgres'), script, { mode: 0o755 });

const inProject = (page, { databaseUrl }) => ({ cwd: join(directory, page), env: { ...process.env, DATABASE_URL: databaseUrl } });
const shared = await database();

for (const page of GUIDES) {
  test(`the first example of ${page}.md runs twice in an empty project`, async () => {
    const options = inProject(page, await database());

    for (let run = 0; run < 2; run++) assert.equal(await command(process.execPath, ['first.ts'], options), shownOn(page));
  });
}

for (const page of PROGRAMS) {
  test(`${page}.md prints what it shows`, async (t) => {
    t.after(() =>
      shared.rows(`SELECT vtq.schedule_remove(name) FROM vtq.schedule_list();
        SELECT vtq.drop_queue(name) FROM unnest(ARRAY(SELECT queue_name FROM vtq.metrics_all())) AS name`),
    );

    const output = await command(process.execPath, ['example.ts'], inProject(page, shared));

    assert.equal(output, shownOn(page) + (USES[page]?.[1] ?? ''));
  });
}

test('the tests of the page about testing pass', async () => {
  const options = inProject('testing', shared);
  // The variable would make the file report to this test run.
  delete options.env.NODE_TEST_CONTEXT;
  await command('sh', ['-ec', '"$VTQ_BINARY" migrate --sql > vtq.sql'], options);
  // Node.js would also find the compiled copies.
  const files = readdirSync(options.cwd).filter((name) => name.endsWith('.test.ts'));

  const output = await command(process.execPath, ['--test', '--test-concurrency=1', '--test-reporter=tap', ...files], options);

  assert.match(output, /^# pass 4$/m);
});

test('the first job runs twice in an empty project', async () => {
  const options = inProject('quick-start', await database());
  // npx would only look for the command.
  const lines = blocksOf('quick-start', 'console').find((block) => block.includes('npx vtq-postgres'));
  const commands = lines.replaceAll('$ ', '').replaceAll('npx ', 'node_modules/.bin/');

  for (let run = 0; run < 2; run++) assert.ok((await command('sh', ['-ec', commands], options)).endsWith(shownOn('quick-start')));
});

test("as process 1, the container's command serves its probes and stops", async (t) => {
  const dockerfile = blocksOf('deploy-worker', 'dockerfile').find((block) => block.startsWith('FROM node'));
  const variables = Object.fromEntries(/^ENV (.*)/m.exec(dockerfile)[1].split(' ').map((pair) => pair.split('=')));
  const probes = [...blocksOf('deploy-worker', 'yaml')[0].matchAll(/path: (\S+), port: (\d+)/g)];
  assert.deepEqual(new Set(probes.map(([, , port]) => `0.0.0.0:${port}`)), new Set([variables.VTQ_HTTP]));
  const free = createServer().listen(0, '127.0.0.1');
  await once(free, 'listening');
  const address = `127.0.0.1:${free.address().port}`;
  await once(free.close(), 'close');
  const { cwd, env } = inProject('quick-start', shared);
  await command('sh', ['-ec', 'node_modules/.bin/vtq-postgres migrate jobs.js; node signup.js'], { cwd, env });

  const asRoot = process.getuid() === 0 ? [] : ['--user', '--map-root-user'];
  const args = [...asRoot, '--pid', '--fork', '--mount-proc', '--kill-child', ...JSON.parse(/^CMD (.*)/m.exec(dockerfile)[1])];
  const worker = spawn('unshare', args, { cwd, env: { ...env, ...variables, VTQ_HTTP: address } });
  t.after(() => worker.kill('SIGKILL'));
  let output = '';
  for (const stream of [worker.stdout, worker.stderr]) stream.on('data', (text) => (output += text));

  await until(() => output.includes(shownOn('quick-start')) || worker.exitCode !== null);
  for (const [, path] of probes) assert.equal((await fetch(`http://${address}${path}`)).status, 200, output);
  process.kill(Number(readFileSync(`/proc/${worker.pid}/task/${worker.pid}/children`, 'utf8')), 'SIGTERM');
  assert.deepEqual(await once(worker, 'close'), [0, null], output);
});
