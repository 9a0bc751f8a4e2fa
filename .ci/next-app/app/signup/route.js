import postgres from 'postgres';

import { welcome } from '../../jobs.js';

const sql = postgres(process.env.DATABASE_URL);

export async function POST(request) {
  await welcome.enqueue(sql, await request.json());
  return new Response('enqueued');
}
