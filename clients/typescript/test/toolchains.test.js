// Installs the tarballs into a CommonJS project, and uses them with the tools of such projects.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { cp, mkdir, mkdtemp, readdir, rm, symlink, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, delimiter, join } from 'node:path';
import { after, test } from 'node:test';

import { command, compilerOf } from './support.js';

const OTHER = process.platform === 'darwin' ? ['linux', 'x64'] : ['darwin', 'arm64'];
const require = createRequire(import.meta.url);
const directory = await mkdtemp(join(tmpdir(), 'vtq-toolchains-'));
after(() => rm(directory, { recursive: true }));
const [program, tarballs, cwd, bin] = ['vtq', 'tarballs', 'project', 'bin'].map((name) => join(directory, name));
const write = (name, text) => writeFile(join(cwd, name), text, { mode: 0o755 });
const node = (args, env) => command(process.execPath, args, { cwd, env: { PATH: bin, ...env } });
const tool = (name, args) => node([require.resolve(name), ...args]);

// These tests need to know only which program starts. install.test.js packs the real one.
await writeFile(program, '#!/bin/sh\necho "the packaged program" >&2\nexit 1\n', { mode: 0o755 });
await command(join(import.meta.dirname, '../scripts/pack'), [tarballs, program, `${OTHER.join('-')}=${program}`]);
await Promise.all([mkdir(cwd), mkdir(bin)]);
await symlink(process.execPath, join(bin, 'node'));
const packages = (await readdir(tarballs)).map((name) => join(tarballs, name));
const main = packages.find((path) => /vtq-postgres-\d[^/]*$/.test(path));
const dependency = (path) => [basename(path).replace(/-\d+\..*/, ''), `file:${path}`];
const optionalDependencies = Object.fromEntries(packages.filter((path) => path !== main).map(dependency));
await write('package.json', JSON.stringify({ dependencies: Object.fromEntries([dependency(main)]), optionalDependencies }));
const FLAGS = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'];
await command('npm', ['install', ...FLAGS], { cwd });
await write('migrate.mjs', `import { App } from 'vtq-postgres';
  new App().migrate().catch((error) => console.log(error.message));`);
await write('jobs.mjs', `import { App } from 'vtq-postgres';
  export const app = new App();
  app.job('nothing', () => {});`);
const START = ['node_modules/.bin/vtq-postgres', 'start', 'jobs.mjs'];
const STARTED = 'could not migrate: the packaged program\n';

test('Jest loads the package with its default configuration', async () => {
  await write('job.test.js', `const { App, PermanentError } = require('vtq-postgres');
    const { run } = require('vtq-postgres/testing');
    test('runs', async () => expect(await run(new App().job('double', (n) => 2 * n), 2)).toBe(4));
    test('fails', () => expect(run(new App().job('fail', () => { throw new PermanentError('no'); }), 2)).rejects.toThrow('no'));
    test('migrates', () => expect(new App().migrate()).rejects.toThrow('the packaged program'));`);

  const report = await tool('jest/bin/jest', ['--json', '--cacheDirectory', join(directory, 'cache')]);

  assert.equal(JSON.parse(report).numPassedTests, 3);
});

test('the same package.json and lock file install only the program of another platform there', async () => {
  const other = join(directory, 'other');
  for (const name of ['package.json', 'package-lock.json']) await cp(join(cwd, name), join(other, name));

  await command('npm', ['ci', ...FLAGS, '--os', OTHER[0], '--cpu', OTHER[1]], { cwd: other });

  const programs = (await readdir(join(other, 'node_modules'))).filter((name) => name.startsWith('vtq-postgres-'));
  assert.deepEqual(programs, [`vtq-postgres-${OTHER.join('-')}`]);
});

test('the package contains the texts of its licences', async () => {
  const names = await readdir(join(cwd, 'node_modules/vtq-postgres'));

  assert.deepEqual(names.filter((name) => name.startsWith('LICENSE')), ['LICENSE-APACHE', 'LICENSE-MIT']);
});

test('import and require share one copy of each class', async () => {
  const script = `import('vtq-postgres').then(({ App }) => console.log(App === require('vtq-postgres').App))`;

  assert.equal(await node(['-e', script]), 'true\n');
});

for (const compiler of ['typescript', 'typescript-7']) {
  for (const module of ['commonjs', 'node16']) {
    test(`${compiler} compiles with the module setting ${module}`, async () => {
      await write('typed.ts', `import { App } from 'vtq-postgres';
        import { run } from 'vtq-postgres/testing';
        void run(new App().job('double', (n: number) => 2 * n), 2).then((result) => console.log(String(result)));`);
      const typeRoots = join(require.resolve('@types/node/package.json'), '../..');
      const options = ['--strict', '--skipLibCheck', '--module', module, '--types', 'node', '--typeRoots', typeRoots];

      await node([compilerOf(compiler), ...options, 'typed.ts']);

      assert.equal(await node(['typed.js']), '4\n');
    });
  }
}

for (const [format, outfile] of [['cjs', 'out/esbuild.cjs'], ['esm', 'out/esbuild.mjs']]) {
  test(`an esbuild bundle in the format ${format} finds the program`, async () => {
    const options = { absWorkingDir: cwd, entryPoints: ['migrate.mjs'], bundle: true, platform: 'node', format, outfile };

    const { warnings } = await require('esbuild').build(options);

    assert.deepEqual(warnings, []);
    assert.equal(await node([outfile]), STARTED);
  });
}

test('a webpack bundle needs no OpenTelemetry, and finds the program', async () => {
  const options = { mode: 'none', target: 'node', context: cwd, entry: './migrate.mjs', output: { path: join(cwd, 'webpack') } };

  const stats = await new Promise((resolve, reject) => require('webpack')(options, (error, stats) => (error ? reject(error) : resolve(stats))));

  assert.deepEqual(stats.compilation.errors, []);
  assert.equal(await node(['webpack/main.js']), STARTED);
});

test('a program that does not start is reported with the cause', async () => {
  await write('no-loader', `#!${directory}/missing\n`);
  await writeFile(join(cwd, 'no-permission'), '');
  const causes = { 'no-loader': /dynamic loader/, 'no-permission': /make the file executable/, 'no-file': /install the package/ };

  for (const [name, cause] of Object.entries(causes)) {
    assert.match(await node(['migrate.mjs'], { VTQ_BINARY: join(cwd, name) }), cause);
    await assert.rejects(node(START, { VTQ_BINARY: join(cwd, name) }), cause);
  }
});

test('the worker command skips a file in the PATH that is not executable', async () => {
  const shadow = join(directory, 'shadow');
  await mkdir(shadow);
  await writeFile(join(shadow, 'vtq'), '');

  await assert.rejects(node(START, { VTQ_BINARY: 'vtq', PATH: [shadow, directory].join(delimiter) }), /the packaged program/);
});

test('the command vtq runs the program, or names the missing package', async () => {
  const [own, project] = [join(cwd, 'node_modules/.bin/vtq'), join(cwd, '../without-program')];
  await cp(join(cwd, 'node_modules/vtq-postgres'), join(project, 'node_modules/vtq-postgres'), { recursive: true });
  await mkdir(join(project, 'bin'));
  await symlink(join(project, 'node_modules/vtq-postgres/dist/vtq.js'), join(project, 'bin/vtq'));
  const env = { PATH: join(project, 'bin') };

  await assert.rejects(command(process.execPath, [own, 'queues'], { env }), /the packaged program/);
  await assert.rejects(command(process.execPath, [join(project, 'bin/vtq')], { env }), /install the package vtq-postgres-\w+-\w+/);
});

test('on a platform without a package, the error names WSL', async () => {
  await write('windows.cjs', "Object.defineProperty(process, 'platform', { value: 'win32' });");

  const output = await node(['--require', './windows.cjs', 'migrate.mjs']);

  assert.match(output, /use WSL/);
  assert.doesNotMatch(output, /vtq-postgres-win32/);
});

test('a directory named vtq is not reported as a program', async () => {
  const bare = join(directory, 'bare');
  await mkdir(join(bare, 'vtq'), { recursive: true });
  await require('esbuild').build({ absWorkingDir: cwd, entryPoints: ['migrate.mjs'], bundle: true, platform: 'node', outdir: bare });

  for (const env of [{ PATH: bare }, { VTQ_BINARY: join(bare, 'vtq') }]) {
    assert.match(await node([join(bare, 'migrate.js')], env), /install the package/);
  }
});

test('build and pack need only the programs and the Bash builtins of macOS', async () => {
  const [PATH, VTQ_CLIENTS, BASH_ENV, output] = ['bin', 'clients', 'bashrc', 'output'].map((name) => join(directory, 'macos', name));
  await mkdir(PATH, { recursive: true });
  // Add a program to this list only if macOS has it.
  for (const name of 'bash cat cksum cp cut dirname find install ln mkdir mktemp node npm rm sh sort tar touch'.split(' ')) {
    const paths = process.env.PATH.split(delimiter).map((folder) => join(folder, name));
    await symlink(paths.find(existsSync), join(PATH, name));
  }
  // The handler also detects a missing command whose exit status the script ignores.
  await writeFile(BASH_ENV, `((BASH_VERSINFO < 4)) || enable -n compopt mapfile readarray
    command_not_found_handle() { echo "$1" >>'${output}/missing'; return 127; }`);
  // A cache that has only the dependencies makes the script compile the package.
  const installed = join(import.meta.dirname, '../../../..');
  await mkdir(join(VTQ_CLIENTS, basename(installed)), { recursive: true });
  for (const name of ['installed', 'node_modules']) await symlink(join(installed, name), join(VTQ_CLIENTS, basename(installed), name));

  await command(join(import.meta.dirname, '../scripts/pack'), [output, program], { env: { ...process.env, PATH, VTQ_CLIENTS, BASH_ENV } });

  assert.deepEqual((await readdir(output)).map((name) => dependency(name)[0]), ['vtq-postgres', `vtq-postgres-${process.platform}-${process.arch}`]);
});

test('publint and attw accept the package', async () => {
  const { publint } = await import('publint');
  const { messages } = await publint({ pkgDir: join(cwd, 'node_modules/vtq-postgres'), pack: false, level: 'warning' });

  assert.deepEqual(messages, []);
  const attw = join(require.resolve('@arethetypeswrong/cli/package.json'), '../dist/index.js');
  assert.match(await node([attw, main]), /No problems found/);
});
