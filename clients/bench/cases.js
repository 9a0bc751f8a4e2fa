// The participants, and the workloads in which they are compared. measure.js describes the variables.

/** The file with the large payloads, which are GitHub's example webhooks. They have 10 kB on average. */
export const EVENTS = `${import.meta.dirname}/events.json`;
const DEFAULT_SLOTS = 10;

const [node, python] = [process.execPath, process.env.BENCH_PYTHON];
const flags = (slots) => ['--quiet', ...(slots === DEFAULT_SLOTS ? [] : ['--concurrency', slots])];

const typescript = {
  name: 'vtq, TypeScript',
  isVtq: true,
  program: [node, 'vtq_typescript.js'],
  work: (slots) => ['../typescript/dist/command.js', 'start', 'vtq_typescript.js', ...flags(slots)],
};
const inPython = (name, HANDLER, ...more) => ({
  name,
  isVtq: true,
  program: [python, 'vtq_python.py'],
  work: (slots) => ['-m', 'vtq', 'start', 'vtq_python', ...flags(slots), ...more],
  env: { HANDLER },
});
// Graphile Worker also deletes completed jobs. PgQueuer keeps a log without payloads. The others keep the jobs.
const deleting = { ...typescript, name: 'vtq, TypeScript, delete on ack', env: { ON_ACK: 'delete' } };
const coroutines = inPython('vtq, Python', 'coroutine');
const threads = inPython('vtq, Python, threads', 'thread');
const graphile = { name: 'Graphile Worker', program: [node, 'graphile_worker.js'] };
const pgBoss = { name: 'pg-boss', program: [node, 'pg_boss.js'] };
const pgQueuer = { name: 'PgQueuer', program: [python, 'pgqueuer_python.py'] };
const absurd = (name, HANDLER) => ({ name, program: [python, 'absurd_python.py'], env: { HANDLER } });
const procrastinate = { name: 'Procrastinate', program: [python, 'procrastinate_python.py'] };

/** A much slower worker gets a smaller backlog. */
const withShare = (share, participant) => ({ ...participant, share });
const withSteps = (participant) => ({
  ...participant,
  program: [python, 'vtq_python_steps.py'],
  work: (slots) => ['-m', 'vtq', 'start', 'vtq_python_steps', ...flags(slots)],
});
const senders = [typescript, graphile, pgBoss, coroutines, pgQueuer];
const distant = (ROUND_TRIP_MS, SLEEP_MS, jobs) => ({
  name: `${ROUND_TRIP_MS} ms away, jobs of ${SLEEP_MS} ms`,
  jobs,
  env: { SLOTS: DEFAULT_SLOTS, SLEEP_MS, ROUND_TRIP_MS },
  participants: [typescript, graphile],
});

export const cases = [
  { name: 'Single enqueue', jobs: 3000, env: { BULK: 1 }, participants: [...senders, procrastinate] },
  { name: 'Single enqueue, 10 kB', jobs: 1500, env: { BULK: 1, EVENTS }, participants: senders },
  { name: 'Bulk enqueue', jobs: 30_000, env: { BULK: 1000 }, participants: senders },
  { name: 'Bulk enqueue, 10 kB', jobs: 3000, env: { BULK: 1000, EVENTS }, participants: senders },
  {
    name: '10 slots',
    jobs: 60_000,
    env: { SLOTS: DEFAULT_SLOTS },
    hasPings: true,
    participants: [
      ...[typescript, graphile, withShare(0.03, pgBoss)],
      ...[coroutines, threads, withShare(0.03, pgQueuer), withShare(0.01, procrastinate)],
    ],
  },
  {
    name: '10 slots, 5 ms',
    jobs: 3000,
    env: { SLOTS: DEFAULT_SLOTS, SLEEP_MS: 5 },
    participants: [typescript, graphile, coroutines, threads, pgQueuer],
  },
  distant(2, 0, 30_000),
  distant(10, 0, 30_000),
  distant(20, 0, 30_000),
  distant(20, 20, 2500),
  distant(80, 100, 1000),
  {
    name: '200 slots',
    jobs: 50_000,
    env: { SLOTS: 200 },
    participants: [typescript, graphile, withShare(0.3, pgBoss), coroutines, withShare(0.3, pgQueuer)],
  },
  {
    name: '200 slots, 10 kB',
    jobs: 8000,
    env: { SLOTS: 200, EVENTS },
    participants: [typescript, deleting, graphile, coroutines, threads, pgQueuer],
  },
  {
    name: '16 slots, 10 steps',
    jobs: 4000,
    env: { SLOTS: 16 },
    participants: [
      ...[inPython('vtq, Python', 'coroutine'), inPython('vtq, Python, threads', 'thread')].map(withSteps),
      ...[absurd('Absurd', 'coroutine'), absurd('Absurd, threads', 'thread')].map((one) => withShare(0.5, one)),
    ],
  },
  {
    name: 'CPU-bound',
    jobs: 150,
    env: { SLOTS: DEFAULT_SLOTS },
    participants: [inPython('vtq, Python', 'compute'), inPython('vtq, Python, 2 processes', 'compute', '--processes', '2')],
  },
];
