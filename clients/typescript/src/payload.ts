import type { StandardSchemaV1 } from '@standard-schema/spec';

import { droppedKeys } from './dropped-keys.js';
import { PayloadError } from './errors.js';
import { andThen, type Eventually } from './eventually.js';
import { parse, stringify, stringifyReturned } from './json.js';

/** Types that need no conversion. The compiler could not finish converting a recursive one. */
type Plain = string | number | boolean | null | undefined | readonly Plain[] | { readonly [key: string]: Plain };

/** The type of a value after it has passed through JSON. A `Date` becomes a string. */
export type Json<Value> = Value extends { toJSON(): infer Converted }
  ? Converted
  : Value extends Plain
    ? Value
    : Value extends object
      ? { [Key in keyof Value]: Json<Value[Key]> }
      : Value;

/**
 * Is `Requirement` if `Actual` is known not to extend `Expected`. Generic code, where that is undecided, meets it.
 * This works because the compiler ignores a branch of type `any` in the constraint of an undecided conditional type.
 */
export type Unless<Actual, Expected, Requirement> = ({ met: unknown } & Record<string, Requirement>)[
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- See above.
  [Actual] extends [Expected] ? 'met' : any
];

/** Rejects a payload type that JSON does not preserve. The compiler's error shows the text. */
export type SurvivesJson<Payload> = Unless<
  Arrived<Payload>,
  Payload,
  { 'the payload arrives as JSON, so a Date is a string: use JSON types, or give the job a schema': never }
>;

/** Built-in types whose content JSON does not see. */
type Opaque = ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | PromiseLike<unknown> | RegExp | ArrayBufferLike | ArrayBufferView;

/** Like `Json`, but also removes the values that a send rejects. It ignores methods. The depth is limited for recursive types. */
type Arrived<Value, Depth extends unknown[] = []> = Depth['length'] extends 8
  ? Value
  : Value extends { toJSON(): infer Converted }
    ? unknown extends Converted
      ? Value
      : Converted
    : Value extends bigint | symbol | Opaque
      ? null
      : Value extends Plain | ((...args: never[]) => unknown)
        ? Value
        : Value extends object
          ? { [Key in keyof Value]: Arrived<Value[Key], [...Depth, unknown]> }
          : Value;

export function encodeResult(kind: string, result: unknown): string {
  return stringifyReturned(result, `the result of job ${JSON.stringify(kind)}`, false);
}

export function decodeResult(kind: string, text: string | null): unknown {
  if (text === null) return undefined;
  return parse(text, (digits) => {
    throw new PayloadError(
      `the result of job ${JSON.stringify(kind)} contains ${digits}, which a JavaScript number cannot represent exactly: ` +
        'return it as a string',
    );
  });
}

/** The stored form of a missing payload. A schema that rejects it is asked about `undefined`. */
export const MISSING = '{}';

/** Converts the payloads or results of a job, or the value of a step, to and from JSON text. */
export class Codec {
  readonly #what: string;
  readonly #schema: StandardSchemaV1 | undefined;
  readonly #missing: string;

  constructor(what: string, schema: StandardSchemaV1 | undefined, missing = MISSING) {
    this.#what = what;
    this.#missing = missing;
    this.#schema = schema;
  }

  serialize(payload: unknown = {}, write = stringify): string {
    return write(payload, this.#what, this.#schema !== undefined);
  }

  /** Also decodes the result, so that the sender gets the error that would dead-letter the job. */
  encode(payload: unknown): Eventually<string> {
    const text = this.serialize(payload);
    return andThen(this.#schema && this.decode(text), () => text);
  }

  /** Returns the payload, or a promise of it if the job's schema is asynchronous. `onDropped` gets the keys that the schema has removed. */
  decode(text: string, onDropped?: (keys: string[]) => void): unknown {
    if (!this.#schema) return parse(text, this.#rejectInexact);
    const standard = this.#schema['~standard'];
    const input = parse(text);
    return andThen(validate(standard, input), (result) => {
      const dropped = onDropped && !result.issues ? droppedKeys(input, result.value) : [];
      if (dropped.length > 0) onDropped?.(dropped);
      if (!result.issues || text !== this.#missing) return this.#valueOf(result);
      return andThen(validate(standard, undefined), (second) => this.#valueOf(second.issues ? result : second));
    });
  }

  readonly #rejectInexact = (digits: string): never => {
    throw new PayloadError(
      `${this.#what} contains ${digits}, which a JavaScript number cannot represent exactly: ` +
        'send it as a string, or use a schema, which receives it as a string',
    );
  };

  readonly #valueOf = (result: StandardSchemaV1.Result<unknown>): unknown => {
    if (!result.issues) return result.value;
    throw new PayloadError(`${this.#what} does not match its schema: ${result.issues.map(describe).join('; ')}`);
  };
}

/** A schema may return a promise of another realm or library. */
function validate(standard: StandardSchemaV1.Props, value: unknown): Eventually<StandardSchemaV1.Result<unknown>> {
  const result = standard.validate(value);
  return 'then' in result ? Promise.resolve(result) : result;
}

function describe(issue: StandardSchemaV1.Issue): string {
  const { path = [] } = issue;
  // Zod adds this property. No JSON value is a `Date`, so `z.date()` rejects them all.
  const needsDate = 'expected' in issue && issue.expected === 'date' && !('received' in issue);
  const message = needsDate ? `${issue.message} (JSON stores a Date as a string, so use z.coerce.date())` : issue.message;
  const keys = path.map((segment) => String(typeof segment === 'object' ? segment.key : segment));
  return keys.length > 0 ? `${keys.join('.')}: ${message}` : message;
}

/** Checks the argument of `complete`, for a job that declares a result which its sender wants. */
export function requireResult(kind: string, result: unknown): void {
  if (result !== undefined) return;
  throw new TypeError(`job ${JSON.stringify(kind)} declares a result, but its return value would come too late to be stored: pass the result, or null, to complete`);
}
