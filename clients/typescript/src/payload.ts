import type { StandardSchemaV1 } from '@standard-schema/spec';

import { PayloadError } from './errors.js';
import { parse, stringify } from './json.js';

/** The type of a value after it has passed through JSON. A `Date` becomes a string. */
export type Json<Value> = Value extends { toJSON(): infer Converted }
  ? Converted
  : Value extends object
    ? { [Key in keyof Value]: Json<Value[Key]> }
    : Value;

export function encodeResult(kind: string, result: unknown): string {
  return stringify(result, `the result of job ${JSON.stringify(kind)}`, false);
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

/** Converts the payloads of one job to and from JSON text. */
export class Codec {
  readonly #what: string;
  readonly #schema: StandardSchemaV1 | undefined;

  constructor(kind: string, schema: StandardSchemaV1 | undefined) {
    this.#what = `the payload of job ${JSON.stringify(kind)}`;
    this.#schema = schema;
  }

  serialize(payload: unknown = {}): string {
    return stringify(payload, this.#what, this.#schema !== undefined);
  }

  /** Also decodes the result, so that the sender gets the error that would dead-letter the job. */
  async encode(payload: unknown): Promise<string> {
    const text = this.serialize(payload);
    if (this.#schema) await this.decode(text);
    return text;
  }

  /** Returns the payload, or a promise of it if the job's schema is asynchronous. */
  decode(text: string): unknown {
    if (!this.#schema) return parse(text, this.#rejectInexact);
    const result = this.#schema['~standard'].validate(parse(text));
    return 'then' in result ? Promise.resolve(result).then(this.#valueOf) : this.#valueOf(result);
  }

  readonly #rejectInexact = (digits: string): never => {
    throw new PayloadError(
      `${this.#what} contains ${digits}, which a JavaScript number cannot represent exactly: ` +
        'send it as a string, or give the job a schema, which receives it as a string',
    );
  };

  readonly #valueOf = (result: StandardSchemaV1.Result<unknown>): unknown => {
    if (!result.issues) return result.value;
    throw new PayloadError(`${this.#what} does not match its schema: ${result.issues.map(describe).join('; ')}`);
  };
}

function describe({ path = [], message }: StandardSchemaV1.Issue): string {
  const keys = path.map((segment) => String(typeof segment === 'object' ? segment.key : segment));
  return keys.length > 0 ? `${keys.join('.')}: ${message}` : message;
}
