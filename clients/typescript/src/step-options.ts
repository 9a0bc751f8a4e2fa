// Checks the names and the options of steps.

import { inspect } from 'node:util';

import { type Duration, seconds } from './duration.js';
import { InvalidStep } from './errors.js';
import { UNSTORABLE } from './json.js';
import { checkOptions, toSql } from './options.js';
import type { TryReport } from './protocol.js';
import type { StepOptions, StepWaitOptions } from './step-methods.js';
import { isTemporalDuration } from './temporal.js';

const LONGEST_WAIT = 36500 * 86400;
const MAX_ATTEMPTS = 32767;

export type Tries = Pick<TryReport, 'attempts' | 'backoff'>;

/** Returns the attempts and the backoff of a step, in the form of SQL. The database checks the backoff's values. */
export function checkTries(name: string, { attempts, backoff, connection, saveFailure }: StepOptions): Tries {
  const invalid = (problem: string): InvalidStep => new InvalidStep(`step ${JSON.stringify(name)} ${problem}`);
  if (attempts === undefined) throw invalid('has a backoff, which needs attempts');
  if (!Number.isInteger(attempts) || attempts < 1 || attempts > MAX_ATTEMPTS) throw invalid(`has ${inspect(attempts)} attempts, but must have 1 to ${MAX_ATTEMPTS}`);
  if (connection !== undefined) throw invalid('cannot have both attempts and a connection: a backoff would end the transaction');
  if (saveFailure === false) throw invalid('has attempts, so its final failure is saved: remove saveFailure');
  try {
    return { attempts, ...toSql({ backoff }) };
  } catch (error) {
    throw invalid(`has an invalid backoff: ${(error as Error).message}`);
  }
}

export function checkSaveFailure(value: unknown): void {
  if (value !== undefined && typeof value !== 'boolean') throw new TypeError(`saveFailure is ${inspect(value)}: it must be true or false`);
}

export function cancelsChildren(onTimeout: unknown = 'continue'): boolean {
  if (onTimeout !== 'continue' && onTimeout !== 'cancel') throw new TypeError(`onTimeout is ${inspect(onTimeout)}: it must be 'continue' or 'cancel'`);
  return onTimeout === 'cancel';
}

export function timeoutOf(method: string, options: StepWaitOptions, ...others: string[]): () => number | undefined {
  const { timeout } = checkOptions(method, options, ['timeout', ...others]);
  return () => (timeout === undefined ? undefined : lengthOf('timeout', timeout));
}

/** A time in the past is now, and an endless wait gets the longest timeout. */
export function lengthOf(label: string, duration: Duration): number {
  if (isTemporalDuration(duration) && duration.sign < 0) return 0;
  return seconds(label, typeof duration === 'number' ? Math.min(Math.max(duration, 0), LONGEST_WAIT) : duration);
}

export function checkName(name: unknown): string {
  if (typeof name === 'string' && /^.{1,200}$/su.test(name) && !UNSTORABLE.test(name)) return name;
  throw new InvalidStep(`the name of a step is ${inspect(name, { depth: 0, maxStringLength: 80 })}: it must have 1 to 200 characters, without NUL`);
}
