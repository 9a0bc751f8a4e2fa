// Replaces the jobs of the Next.js and Node.js recipes with one that writes to the database, and ignores its cancellation.

import postgres from 'postgres';
import { App } from 'vtq-postgres';

export const sql = postgres(process.env.DATABASE_URL);
export const app = new App();

const options = { queue: 'orders', maxAttempts: 1, uniqueKey: () => crypto.randomUUID() };
export const welcome = app.job('welcome', options, async () => {
  await sql`INSERT INTO welcomed DEFAULT VALUES`;
});
