import { App } from 'vtq-postgres';

import { handle, main } from './participant.js';

export const app = new App({ queues: { bench: { onAck: process.env.ON_ACK } } });
const empty = app.job('empty', { queue: 'bench' }, handle);

await main({
  async connect() {
    const { Pool } = await import('pg');
    const pool = new Pool({ connectionString: process.env.DATABASE_URL });
    await app.migrate();
    return {
      sendOne: (payload) => empty.enqueue(pool, payload),
      sendMany: (payloads) => empty.enqueueBatch(pool, payloads),
      close: () => pool.end(),
    };
  },
  ping: `SELECT vtq.send('bench', '{"n": -1}', '{"vtq_kind": "empty"}')`,
  unfinished: 'SELECT count(*) FROM vtq.bench',
});
