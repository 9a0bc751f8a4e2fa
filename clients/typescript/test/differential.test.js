// Sends generated values through the package of release 0.1.0 and through this one. VTQ_SEED selects other values.

import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { inspect, isDeepStrictEqual } from 'node:util';

import { build } from 'esbuild';
import { BaseEntity } from 'typeorm';
import * as current from 'vtq-postgres';

import { command, database, scratchDirectory } from './support.js';

const RELEASE = '0c172f96a6517d13813302c7efb692c3146ec70c';
const SEED = Number(process.env.VTQ_SEED ?? 11);
const COUNT = 400;
const LOST = Symbol('a value that cannot arrive');

const { databaseUrl, pool } = await database();
const directory = await scratchDirectory('differential-');
after(() => rm(directory, { recursive: true }));

async function loadRelease() {
  assert.ok(process.env.VTQ_REPOSITORY, 'run this test with scripts/node');
  const git = (...args) => command('git', ['-C', process.env.VTQ_REPOSITORY, ...args]);
  await git('cat-file', '-e', RELEASE).catch(() => git('fetch', '--quiet', '--depth', '1', 'origin', RELEASE));
  await git('archive', `--output=${join(directory, 'source.tar')}`, RELEASE, 'clients/typescript/src');
  await command('tar', ['-xf', 'source.tar'], { cwd: directory });
  const [entry, outfile] = ['clients/typescript/src/index.ts', 'release.mjs'].map((name) => join(directory, name));
  await build({ entryPoints: [entry], outfile, bundle: true, packages: 'external', platform: 'node', format: 'esm' });
  return import(outfile);
}

class Fields {}
class WithMethod {
  format() {}
}
class WithGetter extends WithMethod {
  id = 1;
  get label() {
    return `#${this.id}`;
  }
}
class WithCache {
  id = 1;
  #cache = new Map();
  find(key) {
    return this.#cache.get(key);
  }
}
class Entity extends BaseEntity {
  id = 1;
}
class Tagged {
  id = 1;
  [Symbol.toStringTag] = 'Tagged';
  format() {}
}

/** Returns pairs of a value and the data that its receiver needs. */
function generate(seed) {
  const random = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  const pick = (items) => items[random(items.length)];
  const same = (value) => [value, value];
  const text = () => pick(['', 'a', 'b', '1', '\t\n', 'é😀', '\\u0000', '12345678901234567890']);
  const leaves = [
    () => same(text()),
    () => same((random(2e9) - 1e9) / pick([1, 7, 1e-6, 1e30])),
    () => same(pick([true, false, null, Number.MAX_SAFE_INTEGER])),
    () => pick([[new Date(0), '1970-01-01T00:00:00.000Z'], [new URL('https://example.com/'), 'https://example.com/'], [{ toJSON: () => null }, null]]),
    () => pick([[new String('a'), 'a'], [new Number(1), 1], [new Boolean(false), false], [Buffer.from([1]), { type: 'Buffer', data: [1] }]]),
  ];
  const lost = () => [pick([new Error('no'), new Date(NaN), new Headers({ a: '1' }), new Map([[1, 2]]), new Uint8Array(1), NaN, 1n, '\0']), LOST];
  const members = (depth) => Array.from({ length: random(4) }, () => (random(8) === 0 ? [pick([undefined, { toJSON() {} }]), undefined] : pair(depth + 1)));
  const pair = (depth) => {
    if (depth === 3 || random(3) === 0) return (random(15) === 0 ? lost : pick(leaves))();
    const items = members(depth);
    const unlessLost = (data) => (items.some(([, item]) => item === LOST) ? LOST : data);
    if (random(3) === 0) return [items.map(([item]) => item), unlessLost(items.map(([, item]) => item ?? null))];
    const object = random(8) === 0 ? Object.create(null) : new (pick([Object, Fields, WithMethod, WithGetter, WithCache, Entity, Tagged]))();
    const data = Object.fromEntries(Object.entries(object));
    for (const [place, [item, itemData]] of items.entries()) {
      const key = `${text()}${place}`;
      object[key] = item;
      if (itemData !== undefined) data[key] = itemData;
    }
    return [object, unlessLost(data)];
  };
  return Array.from({ length: COUNT }, () => pair(0));
}

/** Returns what arrives of each value, as a payload and as a result. */
async function transport({ App }, queue, values) {
  const app = new App({ databaseUrl });
  const payloads = values.map(() => LOST);
  const receive = app.job('receive', { queue }, (payload, { headers }) => void (payloads[headers.place] = payload));
  const answer = app.job('answer', { queue, keepResult: true }, (place) => values[place]);
  await app.migrate();
  const lostIf = (name) => (error) => (error.name === name ? LOST : Promise.reject(error));

  await Promise.all(values.map((value, place) => receive.enqueue(pool, value, { headers: { place } }).catch(lostIf('PayloadError'))));
  const sent = await answer.enqueueBatch(pool, values.keys());
  await app.run({ once: true, flags: ['--quiet'], onError() {} });

  return { payloads, results: await Promise.all(sent.map(({ msgId }) => answer.result(pool, msgId, { timeout: 120 }).catch(lostIf('ResultError')))) };
}

test(`every value that arrived equal in 0.1.0 still does, and no other arrives changed (seed ${SEED})`, async () => {
  const pairs = generate(SEED);
  const values = pairs.map(([value]) => value);
  const now = await transport(current, 'current', values);
  const then = await transport(await loadRelease(), 'release', values);

  for (const way of ['payloads', 'results']) {
    const arrived = pairs.map(([, data], place) => data !== LOST && isDeepStrictEqual(then[way][place], data));
    for (const [place, [value, data]] of pairs.entries()) {
      if (arrived[place] || now[way][place] !== LOST) assert.deepEqual(now[way][place], data, `${way}: ${inspect(value, { depth: 5 })}`);
    }
    const count = arrived.filter(Boolean).length;
    assert.ok(count > COUNT / 2 && count < COUNT, `${count} ${way} arrived in 0.1.0`);
  }
});
