// Sends one message through its queue's own function. `vtq.enqueue` would plan another statement for each call.

const OPTIONS = new Set(['delay', 'visible_at', 'priority', 'max_attempts', 'backoff', 'timeout', 'expires_at']);

/** A send to each of these queues has succeeded, so its name is valid. */
const known = new Set<string>();

/**
 * The parameters are the payload, the headers, the kind and, with options, the settings.
 * Returns `undefined` if the message needs `vtq.enqueue`.
 */
export function directStatement(queue: string, options: string[]): string | undefined {
  if (!known.has(queue) || !options.every((name) => OPTIONS.has(name))) return undefined;
  const call = `SELECT vtq."_${queue}.send"($1::text::jsonb, $2::text::jsonb || jsonb_build_object('vtq_kind', $3::text)`;
  if (options.length === 0) return `${call}, NULL, NULL, NULL, NULL, NULL, NULL)::text AS "msgId", 'sent' AS outcome`;
  return `${call}, o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at)::text AS "msgId", 'sent' AS outcome
FROM vtq._described_options($4::text::jsonb, 'the message') AS o`;
}

/** After a failure the queue may be gone, which `vtq.enqueue` explains better. */
export async function noteOutcome<Result>(queue: string, sending: Promise<Result>): Promise<Result> {
  try {
    const result = await sending;
    known.add(queue);
    return result;
  } catch (error) {
    known.delete(queue);
    throw error;
  }
}
