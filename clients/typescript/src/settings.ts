// Converts the connection settings of node-postgres and postgres.js to the engine's settings, which follow libpq.

import { readFileSync } from 'node:fs';
import tls from 'node:tls';
import { inspect } from 'node:util';

import { isConnection } from './connection.js';

/** The settings object of node-postgres or postgres.js. Settings for the driver's pool, types and statements are ignored. */
export type DatabaseSettings = object;

/** PEM text, by the libpq variable that names its file. */
export type Certificates = Partial<Record<'PGSSLROOTCERT' | 'PGSSLCERT' | 'PGSSLKEY', string>>;

export interface Database {
  url: string | undefined;
  /** Whether the application has given the settings, instead of DATABASE_URL. */
  isExplicit: boolean;
  certificates: Certificates;
}

type Settings = Record<string, unknown>;

const SSL_TRUE = /([?&])ssl=(?:true|1|verify-full)(?=&|$)/;
const SSL_MODES: Record<string, string> = { disable: 'disable', allow: 'require', prefer: 'prefer', require: 'require', 'no-verify': 'require' };
/** With one of these, node-postgres verifies the certificate, and ignores the setting `ssl`. */
const IMPLIES_TLS = /[?&](?:ssl(?:rootcert|cert|key)=[^&]|sslnegotiation=direct)/;
/** The settings in which Drizzle, Knex, Sequelize and TypeORM keep the address or the certificates. */
const ORM_SETTINGS = ['url', 'client', 'dialectOptions', 'replication', 'extra'];
const UNSUPPORTED = ['stream', 'socket'];
const UNSUPPORTED_TLS = ['checkServerIdentity', 'pfx', 'passphrase', 'secureContext', 'crl'];

export function databaseOf(settings: string | DatabaseSettings | undefined): Database {
  if (settings instanceof URL) return databaseOf(settings.href);
  if (typeof settings === 'function' || isConnection(settings)) {
    throw new TypeError('database takes a URL or settings, not a client or a pool, because the worker connects from another process');
  }
  if (settings && typeof settings === 'object') return fromSettings(settings as Settings);
  return { ...fromUrl(settings ?? process.env.DATABASE_URL), isExplicit: typeof settings === 'string' };
}

/** Both drivers verify the certificate for `ssl=true`. `sslmode` takes precedence, and keeps the meaning that libpq gives it. */
function fromUrl(url: string | undefined): Omit<Database, 'isExplicit'> {
  if (url === undefined || !SSL_TRUE.test(url) || /[?&]sslmode=/.test(url)) return { url, certificates: {} };
  const hasRoots = /[?&]sslrootcert=/.test(url) || process.env.PGSSLROOTCERT;
  return { url: url.replace(SSL_TRUE, '$1sslmode=verify-full'), certificates: hasRoots ? {} : { PGSSLROOTCERT: nodeRoots() } };
}

function fromSettings(settings: Settings): Database {
  rejectUnsupported(settings, UNSUPPORTED, '');
  // Ignoring one would select the default database, or skip the verification of the certificate.
  const foreign = ORM_SETTINGS.find((name) => settings[name] !== undefined);
  if (foreign) {
    throw new TypeError(`the database setting ${foreign} belongs to an ORM: pass a URL, or the settings of node-postgres or postgres.js`);
  }
  const { connectionString, ssl, connectionTimeoutMillis: milliseconds } = settings;
  const given = typeof connectionString === 'string' && connectionString !== '' ? asNodePostgres(connectionString) : undefined;
  const base = fromUrl(given && IMPLIES_TLS.test(given) && !/[?&]sslmode=/.test(given) ? withParameter(given, 'ssl', 'true') : given);
  // In node-postgres, the URL overrides the other settings.
  const { sslmode, certificates } = /[?&]ssl(?:mode)?=/.test(base.url ?? '') ? { ...base, sslmode: undefined } : tlsOf(ssl);
  const parameters = {
    ...(base.url === undefined && addressOf(settings)),
    sslmode,
    sslnegotiation: settings.sslnegotiation,
    channel_binding: settings.channel_binding,
    require_auth: settings.require_auth,
    target_session_attrs: settings.target_session_attrs,
    options: settings.options,
    application_name: settings.application_name ?? (settings.connection as Settings | undefined)?.application_name,
    connect_timeout: typeof milliseconds === 'number' ? Math.ceil(milliseconds / 1000) : settings.connect_timeout,
  };
  const url = Object.entries(parameters).reduce((text, [name, value]) => withParameter(text, name, value), base.url ?? 'postgres://');
  return { url, isExplicit: true, certificates };
}

/** Unless it is told to follow libpq, node-postgres verifies the certificate in these modes. */
function asNodePostgres(url: string): string {
  if (/[?&]uselibpqcompat=true/.test(url)) return url;
  return url.replace(/([?&])sslmode=(?:prefer|require|verify-ca)(?=&|$)/, '$1ssl=true');
}

function addressOf(settings: Settings): Settings {
  const [, directory, port] = /^(.*)\/\.s\.PGSQL\.(\d+)$/.exec(typeof settings.path === 'string' ? settings.path : '') ?? [];
  const given = (directory ?? settings.hostname ?? settings.host ?? process.env.PGHOST ?? 'localhost') as string | string[];
  const hosts = String(given).split(',');
  // In postgres.js, each host can have its own port.
  const targets = hosts.map((host) => /^([^:/]+):(\d+)$/.exec(host)?.slice(1) ?? [host]);
  const shared = port ?? settings.port;
  return {
    host: targets.map(([host]) => host),
    port: targets.some(([, own]) => own) ? targets.map(([, own]) => own ?? shared ?? process.env.PGPORT ?? 5432) : shared,
    dbname: settings.database ?? settings.db,
    user: settings.user ?? settings.username,
    password: settings.pass ?? settings.password,
  };
}

function withParameter(url: string, name: string, value: unknown): string {
  const text = Array.isArray(value) ? value.join() : value;
  if (text === undefined || text === null || text === '' || new RegExp(`[?&]${name}=`).test(url)) return url;
  if (typeof text !== 'string' && typeof text !== 'number') {
    throw new TypeError(`the database setting ${name} has the type ${typeof text}: a worker needs a string or a number`);
  }
  return `${url}${url.includes('?') ? '&' : '?'}${name}=${encodeURIComponent(text)}`;
}

function tlsOf(ssl: unknown): { sslmode: string | undefined; certificates: Certificates } {
  if (ssl === undefined || ssl === null) return { sslmode: undefined, certificates: {} };
  if (ssl === false) return { sslmode: 'disable', certificates: {} };
  if (ssl === true || ssl === 'true' || ssl === 'verify-full') return tlsOf({});
  if (typeof ssl === 'string' && ssl in SSL_MODES) return { sslmode: SSL_MODES[ssl], certificates: {} };
  if (typeof ssl !== 'object') throw new TypeError(`the database setting ssl is ${inspect(ssl)}: it must be a boolean, a mode or an object`);
  rejectUnsupported(ssl as Settings, UNSUPPORTED_TLS, 'ssl.');
  const { ca, cert, key, rejectUnauthorized } = ssl as Settings;
  const identity = { PGSSLCERT: pemOf('cert', cert), PGSSLKEY: pemOf('key', key) };
  if (rejectUnauthorized === false) return { sslmode: 'require', certificates: identity };
  return { sslmode: 'verify-full', certificates: { ...identity, PGSSLROOTCERT: pemOf('ca', ca) ?? nodeRoots() } };
}

function rejectUnsupported(settings: Settings, names: string[], prefix: string): void {
  const name = names.find((candidate) => settings[candidate] !== undefined);
  if (name) throw new TypeError(`the database setting ${prefix}${name} is not supported, because the worker connects from another process`);
}

function pemOf(name: string, value: unknown): string | undefined {
  if (!value) return undefined;
  const text = [value].flat().map(String).join('\n');
  if (!text.includes('-----BEGIN ')) throw new TypeError(`the database setting ssl.${name} must be PEM text, as a string or a Buffer`);
  return text;
}

/** Node.js has its own authorities, and a small container image has no others. */
function nodeRoots(): string {
  const current = (tls as { getCACertificates?: () => string[] }).getCACertificates?.();
  if (current) return current.join('\n');
  const extra = process.env.NODE_EXTRA_CA_CERTS;
  try {
    return [...tls.rootCertificates, extra ? readFileSync(extra, 'utf8') : ''].join('\n');
  } catch {
    // Node.js has warned about this file, and ignores it too.
    return tls.rootCertificates.join('\n');
  }
}
