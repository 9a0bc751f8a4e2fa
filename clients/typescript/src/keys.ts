// Computes the keys of a message, and notices a key function that reads the wrong property.
//
// The compiler cannot always notice that: see `SoFar` in app.ts.

import { inspect } from 'node:util';

import { KEY_OPTIONS, type SendOptions } from './options.js';

export type KeyOption = (typeof KEY_OPTIONS)[number];
export type Keys = Partial<Record<KeyOption, string>>;

/** Shorter names often differ in one letter on purpose. */
const MIN_LETTERS = 4;

/** What a template literal makes of a missing value, and of an object. */
const ACCIDENTS = ['undefined', '[object Object]'];

/** `json` is the serialized payload. */
export function keysOf(options: Pick<SendOptions, KeyOption>, payload: unknown, json: string, kind: string): Keys {
  const keys: Keys = {};
  for (const name of KEY_OPTIONS) {
    const option = options[name];
    const key: unknown = typeof option === 'function' ? option(payload) : option;
    if (typeof key === 'string') keys[name] = key;
    else if (key !== undefined && key !== null) throw new TypeError(`${name} is ${inspect(key)}: it must be a string`);
    if (typeof option !== 'function') continue;
    const what = (): string => `the ${name} of job ${inspect(kind)}`;
    const missing = keys[name]?.includes('undefined') === false ? [] : missingProperties(option, payload);
    const misspelled = missing.find(({ similar }) => similar);
    if (misspelled) {
      const problem = `${what()} reads the property ${inspect(misspelled.property)}, which the payload lacks`;
      throw new TypeError(`${problem}: write ${inspect(misspelled.similar)}, or test for an optional property with the operator in`);
    }
    const accident = ACCIDENTS.find((text) => keys[name]?.includes(text) && !json.includes(text));
    if (accident) {
      const cause = missing[0] ? `: the payload lacks the property ${inspect(missing[0].property)}` : '';
      throw new TypeError(`${what()} contains "${accident}", so it may equal the keys of other jobs${cause}. Build it from strings and numbers that are present`);
    }
  }
  return keys;
}

/** Calls the function again, and returns the missing properties that it reads. `similar` is a property that it has ignored. */
function missingProperties(keyOf: (payload: unknown) => unknown, payload: unknown): { property: string; similar: string | undefined }[] {
  const read = new Set<string>();
  const missing: [string, object][] = [];
  const watch = (value: unknown): unknown => {
    if (Object.prototype.toString.call(value) !== '[object Object]') return value;
    const object = value as Record<string | symbol, unknown>;
    // A proxy of a frozen object could not return proxies for its properties.
    return new Proxy(
      { ...object },
      {
        get(_, property) {
          if (typeof property === 'symbol' || property === 'toJSON') return object[property];
          read.add(property);
          if (!(property in object)) missing.push([property, object]);
          return watch(object[property]);
        },
      },
    );
  };
  try {
    keyOf(watch(payload));
  } catch {
    // A method that uses a private field fails on a proxy. The first call has succeeded.
    return [];
  }
  return missing.map(([property, object]) => ({ property, similar: Object.keys(object).find((other) => !read.has(other) && isMisspelling(property, other)) }));
}

/** Whether two names differ only in case, underscores, the order of two adjacent letters, or one letter before the last. */
function isMisspelling(written: string, actual: string): boolean {
  const [first, second] = [written, actual].map((name) => name.toLowerCase().replaceAll('_', '')) as [string, string];
  if (first === second) return true;
  const at = first.split('').findIndex((letter, place) => letter !== second[place]);
  // Names such as `userId` and `userIds`, or `line1` and `line2`, are distinct on purpose.
  if (at < 0 || second.length < MIN_LETTERS || at >= Math.max(first.length, second.length) - 1) return false;
  const [rest, other] = [first.slice(at), second.slice(at)];
  const swapped = rest.slice(1, 2) + rest.slice(0, 1) + rest.slice(2);
  return swapped === other || rest.slice(1) === other || rest === other.slice(1) || rest.slice(1) === other.slice(1);
}
