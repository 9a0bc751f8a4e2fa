// A message ID applies to a whole queue. These statements find the kind of the job that has one.

import { KIND_HEADER } from './protocol.js';

/** A filter of `vtq.find` for queued and archived messages. */
export const ANY_STATE = '{"state": ["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "superseded", "done"]}';

/** Returns a SELECT of `msg_id` and `kind`. The arguments are SQL for a queue's name, and for a JSON array of IDs. */
export function kindsSql(queue: string, ids: string): string {
  return `SELECT f.msg_id, f.headers ->> '${KIND_HEADER}' AS kind
  FROM vtq.find(${queue}, jsonb_build_object('msg_id', ${ids}) || '${ANY_STATE}', 10000) AS f`;
}
