import { Logger, makeWorkerUtils, run } from 'graphile-worker';

import { handle, main, slots } from './participant.js';

const logger = new Logger(() => () => {});
// Apart from the slots, these are the settings of the project's own benchmark: https://worker.graphile.org/docs/performance
const worker = {
  connectionString: process.env.DATABASE_URL,
  concurrentJobs: slots || 24,
  maxPoolSize: 25,
  localQueue: { size: 500 },
  completeJobBatchDelay: 0,
  failJobBatchDelay: 0,
};

await main({
  async connect() {
    const utils = await makeWorkerUtils({ logger, preset: { worker } });
    await utils.migrate();
    return {
      sendOne: (payload) => utils.addJob('empty', payload),
      sendMany: (payloads) => utils.addJobs(payloads.map((payload) => ({ identifier: 'empty', payload }))),
      close: () => utils.release(),
    };
  },
  work: () => run({ logger, preset: { worker }, taskList: { empty: handle } }),
  ping: `SELECT graphile_worker.add_job('empty', '{"n": -1}')`,
  unfinished: 'SELECT count(*) FROM graphile_worker._private_jobs',
});
