// The headers that a message gets from the context of the call that sends it.

import { traceHeaders } from './tracing.js';

/** Returns those headers as JSON text. */
export function ambientHeaders(): string {
  return JSON.stringify(traceHeaders());
}

/** Joins the JSON text of two objects. PostgreSQL keeps the last of two equal keys, which is the message's own. */
export function mergeHeaders(ambient: string, own: string): string {
  if (ambient === '{}') return own;
  return own === '{}' ? ambient : `${ambient.slice(0, -1)},${own.slice(1)}`;
}
