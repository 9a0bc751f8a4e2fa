import { inspect } from 'node:util';

import { type Connection, executorOf, query } from './connection.js';
import { ambientHeaders, mergeHeaders } from './headers.js';
import { stringify } from './json.js';
import { checkOptions, type SendOptions, toSql } from './options.js';

/** These options apply to every copy. */
export interface PublishOptions extends Pick<
  SendOptions,
  'headers' | 'delay' | 'visibleAt' | 'expiresAt' | 'uniqueFor'
> {
  groupKey?: string;
  uniqueKey?: string;
}

/** One subscriber's copy of a published message. */
export interface Published {
  queue: string;
  msgId: string;
}

const OPTIONS = ['headers', 'delay', 'visibleAt', 'expiresAt', 'groupKey', 'uniqueKey', 'uniqueFor'];

const PUBLISH = `SELECT p.queue, p.msg_id::text AS id
FROM jsonb_to_record($1::text::jsonb) AS o (topic text, delay float8, visible_at timestamptz, expires_at timestamptz, group_key text,
  unique_key text, unique_for float8),
vtq.publish(o.topic, $2::text::jsonb, $3::text::jsonb, delay => o.delay * interval '1 second', visible_at => o.visible_at,
  expires_at => o.expires_at, group_key => o.group_key, unique_key => o.unique_key,
  unique_for => o.unique_for * interval '1 second') AS p
ORDER BY p.queue, p.msg_id`;

/** Enqueues one copy for each subscriber, in the transaction of `connection`. There may be no subscriber. */
export async function publish(
  connection: Connection,
  topic: string,
  payload: unknown = {},
  options: PublishOptions = {},
): Promise<Published[]> {
  executorOf(connection);
  const { headers, ...rest } = checkOptions('publish', options, OPTIONS);
  const texts = { topic, groupKey: rest.groupKey ?? '', uniqueKey: rest.uniqueKey ?? '' };
  for (const [name, value] of Object.entries<unknown>(texts)) {
    if (typeof value !== 'string') throw new TypeError(`${name} is ${inspect(value)}: it must be a string`);
  }
  const rows = await query<{ queue: string; id: string }>(connection, PUBLISH, [
    JSON.stringify({ topic, ...toSql(rest) }),
    stringify(payload, `the payload for topic ${JSON.stringify(topic)}`, true),
    mergeHeaders(ambientHeaders(), stringify({ ...headers }, 'the header', true)),
  ]);
  return Array.from(rows, ({ queue, id }) => ({ queue, msgId: id }));
}
