import type { Query } from './binding.js';
import { directStatement, noteOutcome } from './direct.js';
import { seconds } from './duration.js';
import type { KeyOption, Keys } from './keys.js';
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

const SQL_KEYS = { uniqueKey: 'unique_key', groupKey: 'group_key', exclusiveKey: 'exclusive_key' };

const ENQUEUE = 'SELECT e.msg_id::text AS "msgId", e.outcome FROM vtq.enqueue($1::text::jsonb, $2::text::jsonb) AS e ORDER BY e.place';

/** The server is slow to build and copy one huge `jsonb`, so each line has a part of the messages. A queue's IDs ascend. */
const ENQUEUE_PARTS = `SELECT e.msg_id::text AS "msgId", e.outcome
FROM (SELECT unnest(string_to_array($1::text, chr(10))) AS line) AS p, vtq.enqueue(p.line::jsonb, $2::text::jsonb) AS e ORDER BY e.msg_id`;
const PART_SIZE = 1_000_000;

/** Sends messages in one statement. If there are several sends, each has one message. */
export async function send(run: Query, sends: readonly Encoded[]): Promise<Sent[]> {
  const [first] = sends;
  if (!first?.messages.length) return [];
  if (sends.length > 1) return run<Sent>(ENQUEUE, [`[${sends.map(describe).join()}]`, '{}']);
  if (maySplit(first)) return run<Sent>(ENQUEUE_PARTS, [inParts(first), `{${sharedProperties(first)}}`]);
  return noteOutcome(first.queue, sendDirectly(run, first) ?? sendDescribed(run, first));
}

function sendDescribed(run: Query, encoded: Encoded): Promise<Sent[]> {
  const messages = encoded.messages.map((message) => `{${ownProperties(message)}}`);
  return run<Sent>(ENQUEUE, [`[${messages.join()}]`, `{${sharedProperties(encoded)}}`]);
}

function sendDirectly(run: Query, { queue, kind, headers, options, messages }: Encoded): Promise<Sent[]> | undefined {
  const [message] = messages;
  if (!message || messages.length > 1 || hasKey(message)) return undefined;
  const described = describeOptions(options);
  const names = Object.keys(described);
  const statement = directStatement(queue, names);
  if (!statement) return undefined;
  const settings = names.length > 0 ? [JSON.stringify({ queue, ...described })] : [];
  return run<Sent>(statement, [message.json, headers, kind, ...settings]);
}

function hasKey({ keys }: Encoded['messages'][number]): boolean {
  return KEY_OPTIONS.some((name) => name in keys);
}

/** Keys must be locked together, and an error for one must name its position in the whole call. */
function maySplit({ messages }: Encoded): boolean {
  const size = messages.reduce((sum, { json }) => sum + json.length, 0);
  return size > PART_SIZE && !messages.some(hasKey);
}

function inParts({ messages }: Encoded): string {
  const pieces = ['['];
  let size = 0;
  for (const [place, message] of messages.entries()) {
    // The first part reports an invalid option, and would word that differently for a single message.
    if (size >= PART_SIZE && place > 1) {
      pieces.push(']\n[');
      size = 0;
    } else if (place > 0) {
      pieces.push(',');
    }
    pieces.push(`{${ownProperties(message)}}`);
    size += message.json.length;
  }
  return `${pieces.join('')}]`;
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

function sharedProperties({ queue, kind, headers, options }: Encoded): string {
  return `${JSON.stringify({ queue, kind, ...describeOptions(options) }).slice(1, -1)},"headers":${headers}`;
}

/** Converts send options to the keys of `vtq.enqueue`. */
export function describeOptions({ keepResult, ...options }: Encoded['options']): Record<string, unknown> {
  const described = toSql(options);
  if (options.timeout === null) described.timeout = 'none';
  if (keepResult !== undefined && keepResult !== false) described.keep_result = keepResult === true || seconds('keepResult', keepResult);
  return described;
}
