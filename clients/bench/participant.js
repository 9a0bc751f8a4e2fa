// The part that the JavaScript participants share. measure.js describes their commands.

import { readFileSync } from 'node:fs';

const total = Number(process.env.JOBS);
const sleepMs = Number(process.env.SLEEP_MS ?? 0);
export const slots = Number(process.env.SLOTS);
let count = 0;

export function handle({ n }) {
  if (n < 0) console.log('ping');
  else if (++count === 1) console.log('first');
  else if (count === total) console.log('last');
  return sleepMs > 0 ? new Promise((resolve) => setTimeout(resolve, sleepMs)) : undefined;
}

function payloads() {
  const events = process.env.EVENTS ? JSON.parse(readFileSync(process.env.EVENTS, 'utf8')) : undefined;
  return Array.from({ length: total }, (_, n) => (events ? { n, event: events[n % events.length] } : { n }));
}

/** `connect` installs the schema, and returns the functions `sendOne`, `sendMany` and `close`. */
export async function main({ connect, work, ping, unfinished }) {
  const command = process.argv[2];
  if (command === 'work') await work();
  else if (command === 'sql') console.log(`${ping}\n${unfinished}`);
  else if (command === 'send') {
    const { sendOne, sendMany, close } = await connect();
    const [all, size] = [payloads(), Number(process.env.BULK)];
    const start = performance.now();
    for (let n = 0; n < total; n += size) await (size === 1 ? sendOne(all[n]) : sendMany(all.slice(n, n + size)));
    console.log((total * 1000) / (performance.now() - start));
    await close();
  }
}
