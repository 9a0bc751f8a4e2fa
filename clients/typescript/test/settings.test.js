// Connects through a local TLS proxy, whose certificate no authority has signed.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { chmod, readFile, rm, writeFile } from 'node:fs/promises';
import net from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';
import tls from 'node:tls';

import pg from 'pg';
import postgres from 'postgres';
import { App } from 'vtq-postgres';

import { command, database, scratchDirectory } from './support.js';

const server = new pg.Client((await database()).databaseUrl);
const cwd = await scratchDirectory('settings-');
const SUBJECT = ['-subj', '/CN=localhost', '-addext', 'subjectAltName=DNS:localhost'];
await command('openssl', ['req', '-new', '-x509', '-days', '1', '-nodes', ...SUBJECT, '-out', 'cert', '-keyout', 'key'], { cwd });
const [cert, key] = await Promise.all(['cert', 'key'].map((name) => readFile(join(cwd, name), 'utf8')));
await chmod(join(cwd, 'key'), 0o600);
const ignore = () => {};
const upstream = server.host.startsWith('/') ? { path: `${server.host}/.s.PGSQL.${server.port}` } : { host: server.host, port: server.port };
let clientName;
const proxy = tls.createServer({ cert, key, requestCert: true, rejectUnauthorized: false }, (secure) => {
  clientName = secure.getPeerCertificate().subject?.CN;
  secure.on('error', ignore).pipe(net.connect(upstream).on('error', ignore)).pipe(secure);
});
const listener = net.createServer((socket) => socket.on('error', ignore).once('data', () => {
  socket.write('S');
  proxy.emit('connection', socket);
}));
await once(listener.listen(0, '127.0.0.1'), 'listening');
after(() => Promise.all([listener.close(), rm(cwd, { recursive: true })]));

const address = { host: 'localhost', port: listener.address().port, user: server.user, password: server.password ?? '', database: server.database };
const url = `postgres://${address.user}:${encodeURIComponent(address.password)}@localhost:${address.port}/${address.database}`;
const connects = (promise) => promise.then(() => true, () => false);

const drivers = {
  pg(settings) {
    const pool = new pg.Pool(typeof settings === 'string' ? { connectionString: settings } : settings);
    return pool.query('SELECT 1').finally(() => pool.end());
  },
  postgres(settings) {
    const sql = postgres(settings);
    return sql`SELECT 1`.finally(() => sql.end());
  },
};

const CASES = {
  'ssl=true': ['pg', `${url}?ssl=true`, false],
  'ssl=1': ['pg', `${url}?application_name=a&ssl=1`, false],
  'ssl=no-verify': ['pg', `${url}?ssl=no-verify`, true],
  'ssl: true': ['pg', { ...address, ssl: true }, false],
  'a CA as text': ['pg', { ...address, max: 2, ssl: { ca: cert } }, true],
  'a CA beside a URL': ['pg', { connectionString: url, ssl: { ca: [Buffer.from(cert)] } }, true],
  'a URL that overrides ssl': ['pg', { connectionString: `${url}?ssl=true`, ssl: { ca: cert } }, false],
  'a client certificate in the URL': ['pg', { connectionString: `${url}?sslcert=${cwd}/cert&sslkey=${cwd}/key`, ssl: true }, false],
  'sslmode=require in connectionString': ['pg', { connectionString: `${url}?sslmode=require`, ssl: { ca: cert } }, false],
  uselibpqcompat: ['pg', { connectionString: `${url}?sslmode=require&uselibpqcompat=true` }, true],
  'a CA in the URL': ['pg', { connectionString: `${url}?sslrootcert=${cwd}/cert` }, true],
  'ssl: true beside sslnegotiation': ['pg', { connectionString: `${url}?sslnegotiation=postgres`, ssl: true }, false],
  'rejectUnauthorized: false': ['pg', { ...address, ssl: { rejectUnauthorized: false } }, true],
  "ssl: 'require'": ['postgres', { ...address, user: undefined, username: address.user, ssl: 'require' }, true],
  'a host with a port': ['postgres', { ...address, host: `localhost:${address.port}`, port: undefined, ssl: 'require' }, true],
  "ssl: 'verify-full'": ['postgres', { ...address, ssl: 'verify-full' }, false],
};

for (const [name, [driver, settings, expected]] of Object.entries(CASES)) {
  test(`${name} means what it means to ${driver}`, async () => {
    assert.equal(await connects(drivers[driver](settings)), expected);

    const migrated = new App({ database: settings }).migrate();
    await (expected ? migrated : assert.rejects(migrated, /certificate/));
  });
}

test('the worker command uses a CA and a client certificate that are given as text', async () => {
  await writeFile(join(cwd, 'jobs.js'), `import { App } from 'vtq-postgres';
    export const app = new App({ database: ${JSON.stringify({ ...address, ssl: { ca: cert, cert, key } })} });
    app.job('job', () => {});`);
  const program = join(import.meta.dirname, '../dist/command.js');

  await command(process.execPath, [program, 'migrate', 'jobs.js'], { cwd });
  clientName = undefined;
  await command(process.execPath, [program, 'start', 'jobs.js', '--once'], { cwd });

  assert.equal(clientName, 'localhost');
});

test('settings that cannot reach the engine are rejected', async () => {
  for (const settings of [{ password: () => 'token' }, { ssl: { checkServerIdentity: ignore } }, { ssl: { ca: 'ca.pem' } }]) {
    await assert.rejects(new App({ database: { ...address, ...settings } }).migrate(), /^TypeError: the database setting/);
  }
});

test("an ORM's settings and a pool are rejected", async () => {
  for (const settings of [{ type: 'postgres', url }, { client: 'pg', connection: url }, { dialectOptions: { ssl: true } }]) {
    await assert.rejects(new App({ database: { ...address, ...settings } }).migrate(), /^TypeError: the database setting \w+ belongs to an ORM/);
  }
  for (const pool of [new pg.Pool(address), postgres(address)]) {
    await assert.rejects(new App({ database: pool }).migrate(), /^TypeError: database takes a URL or settings, not a client or a pool/);
  }
});
