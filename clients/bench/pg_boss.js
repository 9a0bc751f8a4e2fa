import { once } from 'node:events';

import { PgBoss } from 'pg-boss';

import { handle, main, slots } from './participant.js';

// pg-boss's API reference (dist/types.d.ts) describes these options: `burstWhenBatchFull` removes the polling delay
// during a backlog, and `useListenNotify` with `notify` wakes an idle worker. Two batches share the slots.
const boss = new PgBoss({ connectionString: process.env.DATABASE_URL, useListenNotify: true });
const options = { batchSize: slots / 2, localConcurrency: 2, burstWhenBatchFull: true };
const channel = "'pgboss_' || left(encode(sha224('pgboss'), 'hex'), 24)";

await main({
  async connect() {
    await boss.start();
    await boss.createQueue('bench', { notify: true });
    return {
      sendOne: (payload) => boss.send('bench', payload),
      sendMany: (payloads) => boss.insert('bench', payloads.map((data) => ({ data }))),
      close: () => boss.stop(),
    };
  },
  async work() {
    await boss.start();
    await boss.work('bench', options, async (jobs) => void (await Promise.all(jobs.map((job) => handle(job.data)))));
    await once(process, 'SIGTERM');
    await boss.stop();
  },
  ping: `INSERT INTO pgboss.job (name, data) VALUES ('bench', '{"n": -1}') RETURNING pg_notify(${channel}, name)`,
  unfinished: "SELECT count(*) FROM pgboss.job WHERE name = 'bench' AND state < 'completed'",
});
