// Builds the tarballs, installs them into an empty project, and runs examples/node there.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cp, mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';

import { command, compile, database, until } from './support.js';

const root = join(import.meta.dirname, '../../..');
const { databaseUrl, rows } = await database();

async function install(directory) {
  const [binary, tarballs, project] = ['vtq', 'tarballs', 'project'].map((name) => join(directory, name));
  // Compressing the symbols of a debug build would take most of the test's time.
  await command('strip', ['-o', binary, process.env.VTQ_BINARY]);
  await command(join(import.meta.dirname, '../scripts/pack'), [tarballs, binary]);

  await cp(join(root, 'examples/node'), project, { recursive: true });
  await writeFile(join(project, 'package.json'), '{"type": "module"}');
  const lock = JSON.parse(await readFile(join(import.meta.dirname, '../package-lock.json'), 'utf8'));
  const others = ['pg', '@types/pg', '@types/node'].map((name) => `${name}@${lock.packages[`node_modules/${name}`].version}`);
  const ours = (await readdir(tarballs)).map((name) => join(tarballs, name));
  const flags = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'];
  await command('npm', ['install', ...flags, ...ours, ...others], { cwd: project });
  await compile(project);
  return project;
}

test('the installed packages run the order service with only Node.js on the PATH', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'vtq-npm-'));
  t.after(() => rm(directory, { recursive: true }));
  const cwd = await install(directory);
  await mkdir(join(directory, 'bin'));
  await symlink(process.execPath, join(directory, 'bin/node'));
  const options = { cwd, env: { PATH: join(directory, 'bin'), DATABASE_URL: databaseUrl } };

  assert.match(await command('node', ['--test-reporter=tap', 'jobs.test.ts'], options), /^# pass 1$/m);
  assert.equal(await command('node', ['-p', 'typeof require("vtq-postgres").App'], options), 'function\n');
  const { version } = JSON.parse(await readFile(join(cwd, 'node_modules/vtq-postgres/package.json'), 'utf8'));
  assert.equal(await command(join(cwd, 'node_modules/.bin/vtq'), ['--version'], options), `vtq ${version}\n`);
  await command('node', ['place-orders.ts'], options);
  const worker = spawn(join(cwd, 'node_modules/.bin/vtq-postgres'), ['start', 'jobs.ts'], { ...options, stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => worker.kill('SIGKILL'));
  const [output, exit] = [text(worker.stdout), once(worker, 'exit')];
  await rows("SELECT vtq.schedule_run('nightly-report')");
  await until(async () => worker.exitCode !== null || (await rows('SELECT FROM vtq.orders')).length === 0);
  worker.kill('SIGTERM');

  assert.deepEqual(await exit, [0, null]);
  assert.equal(new Set((await output).match(/^charged .*/gm)).size, 99);
  assert.match(await output, /sending the nightly report/);
  assert.deepEqual(await rows("SELECT error_class FROM vtq.dlq_list('orders')"), [{ error_class: 'PermanentError' }]);
  assert.equal((await rows("SELECT FROM vtq.orders_attempts WHERE error_message LIKE '%gateway%'")).length, 10);
});
