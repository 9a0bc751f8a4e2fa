// Converts what a handler threw into the outcome of its attempt.

import { inspect } from 'node:util';

import { requestOf, StepFailed, WaitError } from './errors.js';
import type { ErrorReport, Outcome } from './protocol.js';

const MAX_STACKS = 10;
/** A job has at most this many steps, whose errors one `AggregateError` may hold. */
const MAX_CAUSES = 1000;
/** The messages of `fetch` for a failed request, and for a response that broke off. */
const FETCH_MESSAGES = ['fetch failed', 'terminated'];

export function outcomeOf(thrown: unknown, reopen?: string[]): Outcome {
  const isOfWait = (error: unknown): error is WaitError => error instanceof WaitError;
  // A saved failure takes precedence over other errors, because a retry would repeat it.
  const saved = membersOf(thrown).find((error) => isOfWait(error) || error instanceof StepFailed);
  const { outcome = 'retry', seconds } = requestOf(thrown) ?? requestOf(saved) ?? {};
  const error = reportOf(thrown);
  // `reportOf` must keep the exact message, because a step's saved error is rebuilt from it.
  error.message += networkCauseOf(thrown);
  if (outcome === 'defer') return { outcome, delay: seconds ?? 0, reason: (isError(thrown) && error.message) || undefined, reopen };
  return { outcome, retry_after: seconds, error, reopen, step: outcome === 'permanent' ? causesOf(thrown).find(isOfWait)?.step : undefined };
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

/** Returns the suffix that says why `fetch` failed. Its own message is the same for a refusal, a bad certificate and an unknown host. */
function networkCauseOf(error: unknown): string {
  if (!isError(error) || error.name !== 'TypeError' || !FETCH_MESSAGES.includes(error.message)) return '';
  // If a host has several addresses, the cause is an `AggregateError` without a message.
  const cause = causesOf(error).slice(1).filter(isError).find(({ message }) => message);
  return cause ? `: ${textOf(cause.message)}` : '';
}

/** Returns what was thrown, and the first errors that it wraps. */
export function causesOf(thrown: unknown): unknown[] {
  const errors = new Set([thrown]);
  for (const current of errors) {
    for (const cause of isError(current) ? [current.cause, ...membersOf(current)] : []) {
      if (isError(cause) && errors.size < MAX_CAUSES) errors.add(cause);
    }
  }
  return [...errors];
}

function membersOf(thrown: unknown): unknown[] {
  return thrown instanceof AggregateError ? (thrown.errors as unknown[]) : [];
}

/** Other properties are left out, because HTTP clients put credentials in them. */
function stacksOf(error: Error): string {
  const errors = causesOf(error).filter(isError).slice(0, MAX_STACKS);
  return errors.map(({ stack, message }) => textOf(stack ?? message)).join('\nCaused by: ');
}

function isError(value: unknown): value is Error {
  return value instanceof Error || Error.isError(value);
}

function textOf(value: unknown): string {
  return typeof value === 'string' ? value : inspect(value, { depth: 0 });
}
