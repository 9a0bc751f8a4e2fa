// The TypeScript side of tests/benchmarks/sweep.py. It reads one call per line, and answers with the seconds or with null.

import { createInterface } from 'node:readline';

import pg from 'pg';
import { App, enqueueBatch, fanOut } from 'vtq-postgres';

const TIMES = ['visible_at', 'expires_at', 'retry_until'];

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const job = new App().job('order', { queue: 'orders' }, () => {});

function camelCase(name) {
  return name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
}

function callOf({ operation, options: described, own, payloads, values }) {
  const entries = Object.entries(described).map(([name, value]) => [camelCase(name), TIMES.includes(name) ? new Date(value) : value]);
  const options = Object.fromEntries(entries);
  if (own && own !== 'delay') options[camelCase(own)] = ({ order }) => values[order];
  const prepare = (payload) => job.prepare(payload, own === 'delay' ? { delay: values[payload.order] } : options);
  const send = () => {
    if (own === 'delay') return enqueueBatch(pool, payloads.map(prepare));
    return payloads.length > 1 ? job.enqueueBatch(pool, payloads, options) : job.enqueue(pool, payloads[0], options);
  };
  return {
    send,
    fan_out: () => fanOut(pool, payloads.map(prepare)),
    cancel: () => job.cancelAll(pool, { shop: 'acme' }),
    redrive: () => job.retryDeadLetters(pool),
    dlq_purge: () => job.purgeDeadLetters(pool),
  }[operation];
}

for await (const line of createInterface({ input: process.stdin })) {
  const call = callOf(JSON.parse(line));
  const began = performance.now();
  await call?.();
  console.log(call ? (performance.now() - began) / 1000 : 'null');
}
await pool.end();
