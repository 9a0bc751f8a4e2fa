// The headers that a message gets from the context of the call that sends it.

import { inspect } from 'node:util';

import { shareValue } from './copies.js';
import { stringify } from './json.js';
import { KIND_HEADER } from './protocol.js';
import { addSentryTrace } from './sentry.js';
import { traceHeaders } from './tracing.js';

export type HeadersHook = () => Record<string, unknown> | undefined;

/** They belong to the process, because a declared job has no app. */
const hooks = shareValue('onEnqueue', new Set<HeadersHook>());

/**
 * Adds a function that returns headers for every job that this process enqueues or publishes, such as the current tenant.
 * It runs synchronously in the sender's context. The option `headers` overrides it. Returns a function that removes the hook.
 */
export function onEnqueue(hook: HeadersHook): () => void {
  if (typeof hook !== 'function') throw new TypeError(`the hook of onEnqueue is ${inspect(hook, { depth: 0 })}: it must be a function`);
  hooks.add(hook);
  return () => void hooks.delete(hook);
}

/** Returns the headers of the active trace and of the hooks, as JSON text. */
export function ambientHeaders(): string {
  const headers = traceHeaders();
  addSentryTrace(headers);
  if (hooks.size === 0) return JSON.stringify(headers);
  for (const hook of hooks) {
    const added: unknown = hook() ?? {};
    if (Object.prototype.toString.call(added) !== '[object Object]') {
      throw new TypeError(`a hook of onEnqueue has returned ${inspect(added, { depth: 0 })}: it must return a plain object or undefined, synchronously`);
    }
    Object.assign(headers, added);
  }
  return stringifyHeaders(headers);
}

export function stringifyHeaders(headers: Record<string, unknown>): string {
  if (KIND_HEADER in headers) throw new TypeError(`the header ${KIND_HEADER} is reserved for the job's kind`);
  return stringify(headers, 'the header', true);
}

/** Joins the JSON text of two objects. PostgreSQL keeps the last of two equal keys, which is the message's own. */
export function mergeHeaders(ambient: string, own: string): string {
  if (ambient === '{}') return own;
  return own === '{}' ? ambient : `${ambient.slice(0, -1)},${own.slice(1)}`;
}
