// The recipe of the TypeScript guide.

import { createServer } from 'node:http';

import { app, sql, welcome } from './jobs.js';

async function handleRequest(request, response) {
  await welcome.enqueue(sql, {});
  response.end('enqueued');
}

const server = createServer(handleRequest).listen(process.env.PORT);
await app.run({ drainTimeout: '6s', grace: '1s' }).catch(() => (process.exitCode = 1));
// An open stream would keep the server from closing.
setTimeout(() => process.exit(1), 10_000);
server.close(() => process.exit());
