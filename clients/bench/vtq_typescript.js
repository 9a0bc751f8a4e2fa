import { App } from 'vtq-postgres';

import { handle, main } from './participant.js';

export const app = new App({ queues: { bench: { onAck: process.env.ON_ACK } } });
const empty = app.job('empty', { queue: 'bench' }, handle);

await main({
  async fill(payloads) {
    const { Pool } = await import('pg');
    const pool = new Pool({ connectionString: process.env.DATABASE_URL });
    await app.migrate();
    await empty.enqueueBatch(pool, payloads);
    await pool.end();
  },
  ping: `SELECT vtq.send('bench', '{"n": -1}', '{"vtq_kind": "empty"}')`,
  unfinished: 'SELECT count(*) FROM vtq.bench',
});
