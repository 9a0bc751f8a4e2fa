// A --pipe handler with the jobs of jobs.py. It logs to standard output, and flushes when its input closes.

import { appendFileSync, existsSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

interface Delivery {
  msg_id: number;
  headers: { vtq_kind: string };
}

const buffer: number[] = [];

function record(event: string, msgId = 0): void {
  appendFileSync('events', `${event} ${msgId} ${process.pid}\n`);
}

async function handle(kind: string, msgId: number): Promise<void> {
  if (kind === 'ingest') {
    buffer.push(msgId);
  } else if (kind === 'long') {
    while (existsSync('hold')) await sleep(100);
    await sleep(500);
  } else if (kind === 'hang') {
    await sleep(3_600_000);
  } else if (kind === 'crash') {
    process.kill(process.pid, 'SIGKILL');
  }
}

record('import');
await sleep(1000);
for await (const line of createInterface({ input: process.stdin })) {
  const { msg_id: msgId, headers } = JSON.parse(line) as Delivery;
  record('start', msgId);
  await handle(headers.vtq_kind, msgId);
  record('end', msgId);
  console.log(`finished job ${msgId}`);
  console.log(JSON.stringify({ msg_id: msgId, outcome: 'done' }));
}
for (const msgId of buffer) record('flush', msgId);
