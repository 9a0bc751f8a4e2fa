// Opens each supported driver and ORM on a database of support.js.

import { PrismaPg } from '@prisma/adapter-pg';
import { PrismaClient } from '@prisma/client';
import { drizzle as drizzle1OnPg } from 'drizzle-1/node-postgres';
import { drizzle as drizzle1OnPostgresJs } from 'drizzle-1/postgres-js';
import { drizzle as drizzleOnPg } from 'drizzle-orm/node-postgres';
import { drizzle as drizzleOnPostgresJs } from 'drizzle-orm/postgres-js';
import knex from 'knex';
import { CamelCasePlugin, Kysely, ParseJSONResultsPlugin, PostgresDialect } from 'kysely';
import * as kysely027 from 'kysely-0.27';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { Sequelize } from 'sequelize';
import { DataSource } from 'typeorm';

async function pgTransaction(pool, work) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await work(client);
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

const shout = (text) => (typeof text === 'string' ? text.toUpperCase() : text);

export const libraries = {
  'drizzle1-pg': ({ pool }) => {
    const db = drizzle1OnPg({ client: pool });
    return { db, transaction: (work) => db.transaction(work) };
  },
  'drizzle1-postgres': ({ databaseUrl }) => {
    const db = drizzle1OnPostgresJs({ client: postgres(databaseUrl, { transform: postgres.pascal }) });
    return { db, transaction: (work) => db.transaction(work), close: () => db.$client.end() };
  },
  knex: ({ databaseUrl }) => {
    const postProcessResponse = (result) => ({ data: result?.rows?.map(Object.values) });
    const db = knex({ client: 'pg', connection: databaseUrl, postProcessResponse });
    return { db, transaction: (work) => db.transaction(work), close: () => db.destroy() };
  },
  sequelize: ({ databaseUrl }) => {
    const db = new Sequelize(databaseUrl, { logging: false });
    return { db, transaction: (work) => db.transaction(work), close: () => db.close() };
  },
  typeorm: async ({ databaseUrl }) => {
    const db = await new DataSource({ type: 'postgres', url: databaseUrl }).initialize();
    return { db, transaction: (work) => db.transaction(work), close: () => db.destroy() };
  },
  pg: ({ pool }) => ({ db: pool, transaction: (work) => pgTransaction(pool, work) }),
  postgres: ({ databaseUrl }) => {
    const db = postgres(databaseUrl, { transform: { column: { from: shout }, value: { from: shout } } });
    return { db, transaction: (work) => db.begin(work), close: () => db.end() };
  },
  'drizzle-pg': ({ pool }) => {
    const db = drizzleOnPg(pool);
    return { db, transaction: (work) => db.transaction(work) };
  },
  'drizzle-postgres': ({ databaseUrl }) => {
    const db = drizzleOnPostgresJs(postgres(databaseUrl));
    return { db, transaction: (work) => db.transaction(work), close: () => db.$client.end() };
  },
  kysely: ({ pool }) => {
    const db = new Kysely({ dialect: new PostgresDialect({ pool }), plugins: [new CamelCasePlugin({ upperCase: true }), new ParseJSONResultsPlugin()] });
    return { db, transaction: (work) => db.transaction().execute(work) };
  },
  'kysely-027': ({ pool }) => {
    const db = new kysely027.Kysely({ dialect: new kysely027.PostgresDialect({ pool }) });
    return { db, transaction: (work) => db.transaction().execute(work) };
  },
  'postgres-3': ({ databaseUrl }) => {
    const db = postgres3(databaseUrl);
    return { db, transaction: (work) => db.begin(work), close: () => db.end() };
  },
  prisma: ({ databaseUrl }) => {
    const db = new PrismaClient({ adapter: new PrismaPg({ connectionString: databaseUrl }) });
    const limits = { maxWait: 120_000, timeout: 120_000 };
    return { db, transaction: (work) => db.$transaction(work, limits), close: () => db.$disconnect() };
  },
};
