// participant.js NAME setup|work|send: one process of a fleet. The variable CASE describes the workload.
//
// A worker has 10 slots, and otherwise its default settings. It prints how long each job has waited after it was due.

import { setTimeout as sleep } from 'node:timers/promises';

/**
 * @typedef {{ dueAt: number, fails: boolean }} Payload
 * @typedef {{ key?: string, delayMs?: number }} Options
 * @typedef {object} Participant
 * @property {() => Promise<unknown>} setup
 * @property {() => Promise<unknown>} work
 * @property {(queue: string, payload: Payload, options: Options) => Promise<unknown>} send
 */

const SLOTS = 10;
const [name, command] = process.argv.slice(2);
const { queues: queueCount, rate, isMixed } = JSON.parse(process.env.CASE);
const queues = Array.from({ length: queueCount }, (_, n) => `q${n}`);
const connectionString = process.env.DATABASE_URL;
const now = () => performance.timeOrigin + performance.now();

/** @type {(payload: Payload, attempt: number) => Promise<void>} */
async function handle({ dueAt, fails }, attempt) {
  if (attempt === 1) console.log(now() - dueAt);
  await sleep(20 + Math.random() * 160);
  if (fails && attempt === 1) throw new Error('a transient failure');
}

/** @type {Record<string, () => Promise<Participant>>} */
const participants = {
  async vtq() {
    const [{ App }, { Pool }] = await Promise.all([import('vtq-postgres'), import('pg')]);
    const app = new App();
    const jobs = new Map(queues.map((queue) => [queue, app.job(queue, { queue }, (payload, ctx) => handle(payload, ctx.attempt))]));
    const pool = new Pool({ connectionString, max: 1 });
    return {
      setup: () => app.migrate(),
      work: () => app.run({ concurrency: SLOTS, flags: ['--quiet'] }),
      send: (queue, payload, { key, delayMs }) => jobs.get(queue).enqueue(pool, payload, { groupKey: key, delay: delayMs && `${delayMs}ms` }),
    };
  },

  async graphile() {
    const { Logger, makeWorkerUtils, run } = await import('graphile-worker');
    const options = { connectionString, logger: new Logger(() => () => undefined) };
    const utils = command === 'work' ? undefined : await makeWorkerUtils(options);
    const taskList = Object.fromEntries(queues.map((queue) => [queue, (payload, { job }) => handle(payload, job.attempts)]));
    return {
      setup: () => utils.migrate(),
      work: () => run({ ...options, concurrency: SLOTS, taskList }),
      send: (queue, payload, { key, delayMs }) => utils.addJob(queue, payload, { queueName: key, runAt: delayMs && new Date(payload.dueAt) }),
    };
  },

  async pgBoss() {
    const { PgBoss } = await import('pg-boss');
    const boss = await new PgBoss({ connectionString }).start();
    const handleBatch = async (jobs) => {
      await Promise.all(jobs.map((job) => handle(job.data, 1)));
    };
    return {
      async setup() {
        for (const queue of queues) await boss.createQueue(queue);
      },
      work: () => Promise.all(queues.map((queue) => boss.work(queue, { batchSize: SLOTS, burstWhenBatchFull: true }, handleBatch))),
      send: (queue, payload) => boss.send(queue, payload),
    };
  },

  // It has connections for each queue, so all kinds share one.
  async bullmq() {
    const { Queue, Worker, createPostgresBackend, setDefaultBackendFactory } = await import('bullmq');
    setDefaultBackendFactory(createPostgresBackend);
    const connection = { connectionString, migrate: command === 'setup' };
    const jobs = command === 'work' ? undefined : new Queue('jobs', { connection });
    return {
      setup: () => jobs.waitUntilReady(),
      work: () => new Worker('jobs', (job) => handle(job.data, 1), { connection, concurrency: SLOTS }).waitUntilReady(),
      send: (kind, payload) => jobs.add(kind, payload),
    };
  },
};

/**
 * Sends jobs at random times. All participants get the same sequence.
 * @param {Participant} participant
 */
async function sendForever({ send }) {
  let state = 1;
  const random = () => (state = (state * 48271) % 2147483647) / 2147483647;
  for (let next = now(); ; next -= (Math.log(random()) * 1000) / rate) {
    if (next > now()) await sleep(next - now());
    const queue = queues[Math.floor(random() * queues.length)];
    const key = isMixed && random() < 0.25 ? `${queue}-${Math.floor(random() * 50)}` : undefined;
    const delayMs = isMixed && random() < 0.25 ? 2000 : undefined;
    await send(queue, { dueAt: now() + (delayMs ?? 0), fails: isMixed && !key && random() < 0.1 }, { key, delayMs });
  }
}

const participant = await participants[name]();
await (command === 'send' ? sendForever(participant) : participant[command]());
if (command === 'setup') process.exit(0);
