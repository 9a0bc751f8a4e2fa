// A unique key and a message ID apply to a whole queue. These statements find the kind of the job that has one.

import { KIND_HEADER } from './protocol.js';

/** A filter of `vtq.find` for queued and archived messages. */
export const ANY_STATE = '{"state": ["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "superseded", "done"]}';

// A lookup takes about ten times as long as a skipped send, so a busy sender checks only a sample of its sends.
const BURST = 100;
const MS_PER_CHECK = 1000;
const MESSAGES_PER_CHECK = 50;

const paidAt = new Map<string, number>();

/** Returns whether a send of this kind can afford a lookup. */
export function mayCheck(kind: string, messages: number): boolean {
  const now = performance.now();
  const paid = Math.max(paidAt.get(kind) ?? now, now);
  if (paid >= now + BURST * MS_PER_CHECK) return false;
  paidAt.set(kind, paid + (1 + Math.floor(messages / MESSAGES_PER_CHECK)) * MS_PER_CHECK);
  return true;
}

/** Returns a SELECT of `msg_id` and `kind`. The arguments are SQL for a queue's name, and for a JSON array of IDs. */
export function kindsSql(queue: string, ids: string): string {
  return `SELECT f.msg_id, f.headers ->> '${KIND_HEADER}' AS kind
  FROM vtq.find(${queue}, jsonb_build_object('msg_id', ${ids}) || '${ANY_STATE}', 10000) AS f`;
}
