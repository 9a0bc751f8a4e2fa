// Frees the ports that the launcher has opened only because it has the same options as a handler process.

import type { Session } from 'node:inspector/promises';
import { Server } from 'node:net';

/** Closes the inspector, and the servers of preloaded modules such as a metrics exporter. */
export async function releasePorts(): Promise<void> {
  const hasOptions = process.execArgv.length > 0 || Boolean(process.env.NODE_OPTIONS);
  if (!hasOptions) return;
  // A preloaded module may listen later.
  Server.prototype.listen = function (this: Server) {
    return this;
  };
  // The permission model denies the inspector.
  if (!process.features.inspector || 'permission' in process) return;
  const inspector = await import('node:inspector/promises');
  const session = new inspector.Session();
  session.connect();
  await closeServers(session);
  session.disconnect();
  inspector.close();
}

/** Only the inspector can list every server. Exporters unreference theirs, which hides them from the active handles. */
async function closeServers(session: Session): Promise<void> {
  Object.assign(globalThis, { vtqServer: Server.prototype });
  const { result } = await session.post('Runtime.evaluate', { expression: 'vtqServer' });
  const { objects } = await session.post('Runtime.queryObjects', { prototypeObjectId: result.objectId ?? '' });
  // The list includes the prototypes of subclasses, which have no events of their own.
  const functionDeclaration = `function () {
    for (const server of this) if (Object.hasOwn(server, '_events')) vtqServer.close.call(server.removeAllListeners('close'));
  }`;
  await session.post('Runtime.callFunctionOn', { objectId: objects.objectId, functionDeclaration });
}
