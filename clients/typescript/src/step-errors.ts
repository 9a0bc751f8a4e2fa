// The errors that steps have thrown in one delivery, and the form in which a failure is saved.

import { InvalidStep, PermanentError, requestOf } from './errors.js';
import { UNSTORABLE } from './json.js';
import { causesOf, reportOf } from './outcome.js';

const LONGEST = 4000;
const MAX_PROPERTIES = 20;
const UNSTORABLES = new RegExp(UNSTORABLE, 'gu');
/** JavaScript cannot find other classes by their names. Subclasses come first. */
const CLASSES: Record<string, { prototype: Error } & (abstract new (...args: never[]) => Error)> = {
  InvalidStep, PermanentError, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError, Error,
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
}

interface Saved {
  class?: string;
  message?: string;
  code?: string | null;
  tries?: number;
  javascript?: { base?: string; properties?: object; thrown?: unknown };
}

/**
 * Returns the steps whose errors have ended the handler, alone, in a group or as a cause. A replayed error counts only
 * if the handler has handled it again. Otherwise it has left the branch that it took, for example after `instanceof`.
 */
export function toReopen(thrown: Thrown[], error: unknown): string[] {
  const causes = causesOf(error);
  return [...new Set(thrown.filter((one) => causes.includes(one.error) && (one.isPassed || !one.isReplayed)).map((one) => one.name))];
}

/** Returns the JSON text of a failure. `tries` is the number of calls of the step that have failed. */
export function describeFailure(error: unknown, tries: number): string {
  const report = reportOf(error);
  const saved: Saved = { class: storable(report.class), message: storable(report.message), code: report.code && storable(report.code), tries };
  if (typeof error !== 'object' || error === null) return JSON.stringify({ ...saved, javascript: isPlain(error) ? { thrown: error } : {} });
  const entries = Object.entries({ name: (error as Error).name, ...error }).filter(([key, value]) => key !== 'stack' && isPlain(key) && isPlain(value));
  const base = Object.entries(CLASSES).find(([, known]) => error instanceof known)?.[0];
  return JSON.stringify({ ...saved, javascript: { base, properties: Object.fromEntries(entries.slice(0, MAX_PROPERTIES)) } });
}

export function triesOf(text: string): number {
  return (JSON.parse(text) as Saved).tries ?? 1;
}

/** Returns an error with the saved name, message, code and plain properties. Its class extends the nearest known one. */
export function rebuildFailure(text: string): unknown {
  const { class: name = 'Error', message, code, javascript = { properties: { name } } } = JSON.parse(text) as Saved;
  if ('thrown' in javascript) return javascript.thrown;
  const base = CLASSES[javascript.base ?? 'Error'] ?? Error;
  const named = name === base.name ? base : Object.defineProperty(class extends base {}, 'name', { value: name });
  return Object.assign(Reflect.construct(Error, [message], named) as Error, code ? { code } : {}, javascript.properties);
}

/** A deferral is not a failure. */
export function isFailure(error: unknown): boolean {
  return requestOf(error)?.outcome !== 'defer';
}

function storable(text: string): string {
  return text.slice(0, LONGEST).replace(UNSTORABLES, '\uFFFD');
}

function isPlain(value: unknown): boolean {
  return typeof value === 'string' ? value === storable(value) : value === null || typeof value === 'boolean' || Number.isFinite(value);
}
