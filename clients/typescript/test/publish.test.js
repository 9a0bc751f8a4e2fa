// Runs scripts/publish with npm, against a registry in this process.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';

import { command } from './support.js';

const VERSION = '1.0.0-rc.1';

test('a second run publishes the rest of a prerelease, with the tag next and the main package last', async (t) => {
  const published = new Map();
  let refused = 'vtq-postgres';
  const registry = createServer(async (request, response) => {
    const name = request.url.slice(1);
    const reply = (status, body = {}) => response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    if (request.method !== 'PUT') return reply(published.has(name) ? 200 : 404, published.get(name));
    const document = await json(request);
    if (name === refused || published.has(name)) return reply(403);
    published.set(name, document);
    reply(200);
  }).listen(0, '127.0.0.1');
  t.after(() => registry.close());
  await once(registry, 'listening');
  const cwd = await mkdtemp(join(tmpdir(), 'vtq-publish-'));
  t.after(() => rm(cwd, { recursive: true }));
  await mkdir(join(cwd, 'package'));
  for (const name of ['vtq-postgres', 'vtq-postgres-linux-x64']) {
    await writeFile(join(cwd, 'package/package.json'), JSON.stringify({ name, version: VERSION }));
    await command('tar', ['-czf', `${name}-${VERSION}.tgz`, 'package'], { cwd });
  }
  const address = `//127.0.0.1:${registry.address().port}/`;
  await writeFile(join(cwd, '.npmrc'), `${address}:_authToken=test\n`);
  // The environment has none of the user's settings, and its registry overrides any global one.
  const env = { PATH: process.env.PATH, HOME: cwd, npm_config_registry: `http:${address}`, npm_config_noproxy: '127.0.0.1', npm_config_update_notifier: 'false' };
  const publish = () => command(join(import.meta.dirname, '../scripts/publish'), [cwd], { env });

  await assert.rejects(publish(), /403/);
  refused = undefined;
  await publish();

  const tags = Array.from(published, ([name, document]) => [name, document['dist-tags']]);
  assert.deepEqual(tags, [['vtq-postgres-linux-x64', { next: VERSION }], ['vtq-postgres', { next: VERSION }]]);
});
