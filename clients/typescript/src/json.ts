// JSON that never changes a value silently.

import { PayloadError } from './errors.js';

// PostgreSQL rejects NUL in JSON, so no accepted string can be mistaken for a marked bigint.
const MARKED_BIGINT = /"\\u0000(-?\d+)"/g;
export const UNSTORABLE = /\0|\p{Surrogate}/u;
// A double preserves any 15 digits. V8 searches eight times as fast for the repeated class as for a quantifier.
const MAYBE_INEXACT = new RegExp('[\\d.]'.repeat(16));

/** Like `JSON.stringify`, but rejects values that JSON or PostgreSQL would lose. A bigint is written as a number. */
export function stringify(value: unknown, what: string, allowsBigint: boolean): string {
  let bigints = 0;
  const text = JSON.stringify(value, function (this: Record<string, unknown>, key, item: unknown) {
    let problem = UNSTORABLE.test(key) ? 'has a key that PostgreSQL cannot store' : problemOf(item, allowsBigint);
    // `item` is the result of `toJSON`, if the value has that method.
    if (item === null && this[key] !== null) problem = `is an invalid ${classOf(this[key])}, which JSON would replace with null`;
    if (item === undefined && (this[key] !== undefined || Array.isArray(this))) problem = 'is undefined, which JSON cannot represent there';
    if (problem) throw new PayloadError(`${what}${key && ` at ${JSON.stringify(key)}`} ${problem}`);
    if (typeof item !== 'bigint') return item;
    bigints++;
    return `\0${item}`;
  });
  return bigints > 0 ? text.replace(MARKED_BIGINT, '$1') : text;
}

function problemOf(item: unknown, allowsBigint: boolean): string | undefined {
  switch (typeof item) {
    case 'string':
      return UNSTORABLE.test(item) ? 'contains a NUL or a lone surrogate, which PostgreSQL cannot store' : undefined;
    case 'number':
      if (!Number.isFinite(item)) return `is ${item}, which JSON cannot represent`;
      if (Math.abs(item) <= Number.MAX_SAFE_INTEGER) return undefined;
      return `is ${item}, which exceeds Number.MAX_SAFE_INTEGER and may have lost digits: send it as a string`;
    case 'bigint':
      return allowsBigint ? undefined : `is the bigint ${item}: send it as a string, or use a schema that restores it`;
    case 'function':
    case 'symbol':
      return `is a ${typeof item}, which JSON cannot represent`;
    case 'object':
      return item === null || isPlainData(item) ? undefined : `is an instance of ${classOf(item)}, which JSON cannot represent: send a plain object, or define toJSON`;
  }
  return undefined;
}

/**
 * Accepts arrays, plain objects, and instances of classes that only have public fields. Built-in types, and classes with
 * methods or accessors, can have state that JSON does not see.
 */
function isPlainData(item: object): boolean {
  if (Array.isArray(item)) return true;
  // The last prototype is `Object.prototype`, which may belong to another realm, as in Jest.
  for (let prototype = parentOf(item); prototype && parentOf(prototype); prototype = parentOf(prototype)) {
    if (Reflect.ownKeys(prototype).some((key) => key !== 'constructor')) return false;
  }
  return true;
}

function parentOf(object: object): object | null {
  return Object.getPrototypeOf(object) as object | null;
}

function classOf(value: unknown): string {
  return (value as { constructor?: { name?: string } }).constructor?.name ?? 'object';
}

/**
 * Like `JSON.parse`, for text without exponents on long numbers, which is what PostgreSQL and `stringify` write.
 * A number that a double would change becomes a string of its digits, after a call to `onInexact`.
 */
export function parse(text: string, onInexact?: (digits: string) => void): unknown {
  if (!MAYBE_INEXACT.test(text)) return JSON.parse(text);
  let isInString = false;
  const quoted = text.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    else if (!isInString && !isExact(token)) {
      onInexact?.(token);
      return `"${token}"`;
    }
    return token;
  });
  return JSON.parse(quoted);
}

function isExact(token: string): boolean {
  const number = Number(token);
  return Math.abs(number) <= Number.MAX_SAFE_INTEGER && significantDigits(String(number)) === significantDigits(token);
}

function significantDigits(number: string): string {
  return /[1-9](?:\d*[1-9])?/.exec(number.replace(/[eE].*|\./g, ''))?.[0] ?? '';
}
