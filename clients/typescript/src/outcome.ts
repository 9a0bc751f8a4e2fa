// Converts what a handler threw into the outcome of its attempt.

import { inspect, types } from 'node:util';

import { requestOf, WaitError } from './errors.js';
import type { ErrorReport, Outcome } from './protocol.js';

const MAX_STACKS = 10;

export function outcomeOf(thrown: unknown): Outcome {
  const { outcome = 'retry', seconds } = requestOf(thrown) ?? {};
  const error = reportOf(thrown);
  if (outcome === 'defer') return { outcome, delay: seconds ?? 0, reason: (isError(thrown) && error.message) || undefined };
  return { outcome, retry_after: seconds, error, step: thrown instanceof WaitError ? thrown.step : undefined };
}

export function reportOf(thrown: unknown): ErrorReport {
  if (!isError(thrown)) return { class: 'Error', message: textOf(thrown) };
  const { name, message, code } = thrown as Partial<Record<'name' | 'message' | 'code', unknown>>;
  return {
    // Many subclasses leave `name` at its default.
    class: typeof name === 'string' && name.toLowerCase() !== 'error' ? name : thrown.constructor.name,
    code: typeof code === 'string' ? code : undefined,
    message: textOf(message),
    detail: stacksOf(thrown),
  };
}

/** Other properties are left out, because HTTP clients put credentials in them. */
function stacksOf(error: Error): string {
  const errors = new Set([error]);
  for (const current of errors) {
    const causes: unknown[] = current instanceof AggregateError ? (current.errors as unknown[]) : [];
    for (const cause of [current.cause, ...causes]) {
      if (isError(cause) && errors.size < MAX_STACKS) errors.add(cause);
    }
  }
  return Array.from(errors, ({ stack, message }) => textOf(stack ?? message)).join('\nCaused by: ');
}

function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value);
}

function textOf(value: unknown): string {
  return typeof value === 'string' ? value : inspect(value, { depth: 0 });
}
