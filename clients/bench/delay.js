// A proxy that adds a round-trip time to the connections of a database. It does not limit pipelining.

import { once } from 'node:events';
import { connect, createServer } from 'node:net';

function relay(from, to, milliseconds) {
  from.on('data', (data) => setTimeout(() => to.write(data), milliseconds));
  from.on('close', () => setTimeout(() => to.end(), milliseconds));
  from.on('error', () => to.destroy());
}

/** Starts a proxy to the database of a pg client, and returns the proxy and its URL. */
export async function delayed({ host, port, user, password, database }, roundTripMs) {
  const target = host.startsWith('/') ? { path: `${host}/.s.PGSQL.${port}` } : { host, port, noDelay: true };
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect(target);
    relay(client, server, roundTripMs / 2);
    relay(server, client, roundTripMs / 2);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  const url = new URL(`postgres://127.0.0.1:${proxy.address().port}/${database}`);
  url.username = user;
  url.password = password ?? '';
  return { proxy, url: url.href };
}
