// The errors that steps have thrown in one delivery, and the form in which a failure is saved.

import { Defer, InvalidStep, PermanentError, requestOf, RetryAfter, StepFailed } from './errors.js';
import { causesOf, reportOf } from './outcome.js';
import type { TryReport } from './protocol.js';
import type { Position } from './step-order.js';

/** The value of the `fail` request for a final failure, which is already saved. */
export const PASSED = '{"is_passed":true}';

const LONGEST = 4000;
const MAX_PROPERTIES = 20;
const MAX_ERRORS = 20;
/** JavaScript cannot find other classes by their names. Subclasses come first. */
const CLASSES: Record<string, { prototype: Error } & (abstract new (...args: never[]) => Error)> = {
  InvalidStep, PermanentError, RetryAfter, Defer, AggregateError, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError, Error,
};

/** An error that a step has thrown. */
export interface Thrown {
  name: string;
  error: unknown;
  /** The value of a `fail` request, until the database has it. */
  report: string | undefined;
  isReplayed: boolean;
  /** Whether the handler has called a step since. */
  isPassed: boolean;
  /** Whether one of those later steps has thrown the same value, as a shared promise would. */
  isSuperseded?: boolean;
  /** Whether it is the `StepFailed` of a step with attempts. */
  isFinal?: boolean;
}

interface Saved {
  class?: string;
  message?: string;
  code?: string | null;
  tries?: number;
  /** These three belong to a step with attempts: see `sql/steps/tries.sql`. */
  detail?: string;
  failed_tries?: number;
  is_passed?: boolean;
  javascript?: { base?: string; properties?: object; thrown?: unknown; causes?: Saved[]; members?: Saved[] };
}

/**
 * Returns the steps whose errors have ended the handler, alone, in a group or as a cause. A replayed error counts only
 * if the handler has handled it again. Otherwise it has left the branch that it took, for example after `instanceof`.
 */
export function toReopen(thrown: Thrown[], error: unknown): string[] {
  const causes = causesOf(error);
  const current = thrown.filter((one) => !one.isFinal && !one.isSuperseded && (one.isPassed || !one.isReplayed));
  return [...new Set(current.filter((one) => causes.includes(one.error)).map((one) => one.name))];
}

/** Returns the JSON text of a failure. `tries` is the number of calls of the step that have failed. */
export function describeFailure(error: unknown, tries: number, position?: Position): string {
  return JSON.stringify({ ...recordOf(error, { left: MAX_ERRORS }), tries, position });
}

/** Returns the keys of a `tried` request that depend on the error. */
export function describeTry(error: unknown): Pick<TryReport, 'outcome' | 'delay' | 'failure'> {
  const { outcome = 'retry', seconds } = requestOf(error) ?? {};
  const { detail } = reportOf(error);
  return { outcome, delay: seconds, failure: { ...recordOf(error, { left: MAX_ERRORS }), detail: detail && storable(detail) } };
}

export function failedTriesOf(text: string): number {
  return (JSON.parse(text) as Saved).failed_tries ?? 0;
}

/** Uses only what is saved, so that every delivery gets the same error. */
export function finalFailure(name: string, text: string): Thrown {
  const saved = JSON.parse(text) as Saved;
  const details = Object.fromEntries(Object.entries(saved.javascript?.properties ?? {}).filter(([key]) => !['name', 'vtq'].includes(key)));
  const error = new StepFailed(name, saved.class ?? 'Error', saved.message ?? '', { code: saved.code ?? undefined, details });
  if (saved.detail) error.stack = `${error.stack ?? ''}\nThe last try of the step: ${saved.detail}`;
  return { name, error, report: saved.is_passed ? undefined : PASSED, isReplayed: false, isPassed: false, isFinal: true };
}

/** `room` limits the causes and members of the whole failure. */
function recordOf(error: unknown, room: { left: number }): Saved {
  const report = reportOf(error);
  const saved: Saved = { class: storable(report.class), message: storable(report.message), code: report.code && storable(report.code) };
  if (typeof error !== 'object' || error === null) return { ...saved, javascript: isPlain(error) ? { thrown: error } : {} };
  const recordsOf = (errors: unknown[]): Saved[] => {
    const kept = errors.slice(0, room.left);
    room.left -= kept.length;
    return kept.map((one) => recordOf(one, room));
  };
  // A DOMException has its name and code in getters.
  const { name, code, cause } = error as Error & { code?: unknown };
  const entries = Object.entries({ name, code, ...error }).filter(([key, value]) => key !== 'stack' && isPlain(key) && isPlain(value));
  const base = Object.entries(CLASSES).find(([, known]) => error instanceof known)?.[0];
  const properties = Object.fromEntries(entries.slice(0, MAX_PROPERTIES));
  const causes = recordsOf(cause === undefined ? [] : [cause]);
  return { ...saved, javascript: { base, properties, causes, members: error instanceof AggregateError ? recordsOf(error.errors) : undefined } };
}

export function triesOf(text: string): number {
  return (JSON.parse(text) as Saved).tries ?? 1;
}

/** Returns an error with the saved name, message, code, cause and plain properties. Its class extends the nearest known one. */
export function rebuildFailure(text: string): unknown {
  return rebuilt(JSON.parse(text) as Saved);
}

function rebuilt({ class: name = 'Error', message, code, javascript = { properties: { name } } }: Saved): unknown {
  if ('thrown' in javascript) return javascript.thrown;
  const base = CLASSES[javascript.base ?? 'Error'] ?? Error;
  const named = name === base.name ? base : Object.defineProperty(class extends base {}, 'name', { value: name });
  const [options] = (javascript.causes ?? []).map((cause) => ({ cause: rebuilt(cause) }));
  const error = Reflect.construct(Error, [message, options], named) as Error;
  return Object.assign(error, code ? { code } : {}, javascript.members && { errors: javascript.members.map(rebuilt) }, javascript.properties);
}

function storable(text: string): string {
  return text.slice(0, LONGEST).toWellFormed().replaceAll('\0', '\uFFFD');
}

function isPlain(value: unknown): boolean {
  return typeof value === 'string' ? value === storable(value) : value === null || typeof value === 'boolean' || Number.isFinite(value);
}
