import pg from 'pg';
import { app, charge, type Order } from './jobs.ts';

await app.migrate();
const db = new pg.Client(process.env.DATABASE_URL);
await db.connect();
await db.query('CREATE TABLE IF NOT EXISTS purchase (id serial PRIMARY KEY, cents integer NOT NULL)');
await db.query('BEGIN');
const { rows } = await db.query<Order>('INSERT INTO purchase (cents) SELECT generate_series(0, 99) RETURNING *');
await charge.enqueueBatch(db, rows);
await db.query('COMMIT');
await db.end();
