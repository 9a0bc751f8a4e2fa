import { inspect } from 'node:util';

import type { Query } from './binding.js';
import { seconds } from './duration.js';
import { KEY_OPTIONS, type SendOptions, toSql } from './options.js';

export interface Sent {
  /** The ID of the new message, or of the existing one that has the unique key. */
  msgId: string;
  outcome: 'sent' | 'skipped' | 'replaced' | 'superseded';
}

/** Messages for one queue that share their headers and options. */
export interface Encoded {
  queue: string;
  kind: string;
  /** JSON text. */
  headers: string;
  options: Omit<SendOptions, 'headers' | KeyOption>;
  messages: { json: string; keys: Keys }[];
}

type KeyOption = (typeof KEY_OPTIONS)[number];
type Keys = Partial<Record<KeyOption, string>>;

const SQL_KEYS = { uniqueKey: 'unique_key', groupKey: 'group_key', exclusiveKey: 'exclusive_key' };

const ENQUEUE = 'SELECT e.msg_id::text AS "msgId", e.outcome FROM vtq.enqueue($1::text::jsonb, $2::text::jsonb) AS e ORDER BY e.place';

/** Sends messages in one statement. */
export async function send(run: Query, encoded: Encoded): Promise<Sent[]> {
  if (encoded.messages.length === 0) return [];
  const messages = encoded.messages.map((message) => `{${ownProperties(message)}}`);
  return run<Sent>(ENQUEUE, [`[${messages.join()}]`, `{${sharedProperties(encoded)}}`]);
}

/** Returns the complete descriptions of messages for `vtq.enqueue`, separated by commas. */
export function describe(encoded: Encoded): string {
  return encoded.messages.map((message) => `{${sharedProperties(encoded)},${ownProperties(message)}}`).join();
}

// Payloads and headers are already JSON text, and parsing them could round their numbers.
function ownProperties({ json, keys }: Encoded['messages'][number]): string {
  let text = `"payload":${json}`;
  for (const name of KEY_OPTIONS) if (name in keys) text += `,"${SQL_KEYS[name]}":${JSON.stringify(keys[name])}`;
  return text;
}

function sharedProperties({ queue, kind, headers, options: { keepResult, ...options } }: Encoded): string {
  const shared = toSql({ queue, kind, ...options });
  if (options.timeout === null) shared.timeout = 'none';
  if (keepResult !== undefined && keepResult !== false) shared.keep_result = keepResult === true || seconds('keepResult', keepResult);
  return `${JSON.stringify(shared).slice(1, -1)},"headers":${headers}`;
}

/** Computes the keys of one message. */
export function keysOf(options: Pick<SendOptions, KeyOption>, payload: unknown): Keys {
  const keys: Keys = {};
  for (const name of KEY_OPTIONS) {
    const option = options[name];
    const key: unknown = (typeof option === 'function' ? option(payload) : option) ?? undefined;
    if (typeof key === 'string') keys[name] = key;
    else if (key !== undefined) throw new TypeError(`${name} is ${inspect(key)}: it must be a string`);
  }
  return keys;
}
