import { inspect } from 'node:util';

import { isTemporalDuration, type TemporalDuration } from './temporal.js';

/** The longest delay that `setTimeout` accepts. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

const DAY = 86400;
const UNITS: [names: string[], seconds: number][] = [
  [['us', 'usec', 'usecs', 'microsecond', 'microseconds'], 0.000001],
  [['ms', 'msec', 'msecs', 'millisecond', 'milliseconds'], 0.001],
  [['s', 'sec', 'secs', 'second', 'seconds'], 1],
  [['m', 'min', 'mins', 'minute', 'minutes'], 60],
  [['h', 'hr', 'hrs', 'hour', 'hours'], 3600],
  [['d', 'day', 'days'], DAY],
  [['w', 'week', 'weeks'], 7 * DAY],
  [['mon', 'mons', 'month', 'months'], 30 * DAY],
  [['y', 'yr', 'yrs', 'year', 'years'], 365.25 * DAY],
  [['decade', 'decades'], 3652.5 * DAY],
];

const NUMBER = /^(\d+(\.\d+)?|\.\d+)$/;
const TERM = /(\d+(?:\.\d+)?|\.\d+) *([a-z]+) */giy;
const ISO = /^P([\d.YMWD]*)(?:T([\d.HMS]+))?$/i;
const CLOCK = /^(?:(.*) )?(\d+):([0-5]\d):([0-5]\d(?:\.\d+)?)$/;
const SHORT_CLOCK = /(^| )\d+:\d+$/;

const RULE = "it must be zero or more seconds, or a string such as '30s', '5 min' or '1h30m'";

type UnitInitial = 'u' | 's' | 'm' | 'h' | 'd' | 'w' | 'y';

/** A number of seconds, a `Temporal.Duration`, or text such as `'500ms'`, `'90 s'`, `'1h30m'`, `'2 days'`, `'00:05:00'` or `'PT30S'`. */
export type Duration =
  | number
  | TemporalDuration
  | `${number}${UnitInitial | Uppercase<UnitInitial>}${string}`
  | `${number}:${number}:${number}`
  | `${'P' | 'PT'}${number}${string}`;

export function seconds(name: string, duration: Duration): number {
  const reject = (rule: string): never => {
    throw new TypeError(`${name} is ${inspect(duration)}: ${rule}`);
  };
  const result = typeof duration === 'string' || isTemporalDuration(duration) ? parse(duration.toString(), reject) : duration;
  return Number.isFinite(result) && result >= 0 ? result : reject(RULE);
}

/** The Rust library and `vtq._length` have the same grammar. */
function parse(given: string, reject: (rule: string) => never): number {
  const text = given.replace(/^[ \t\r\n]*\+?|[ \t\r\n]+$/g, '');
  if (NUMBER.test(text)) return Number(text);
  const iso = ISO.exec(text);
  if (iso) {
    const [, date = '', time = ''] = iso;
    return sumOfTerms(date.replace(/m/gi, 'mon') + time.toLowerCase(), reject);
  }
  if (SHORT_CLOCK.test(text)) reject("this could mean hours and minutes, or minutes and seconds, so write '00:05:00' or '5m'");
  const clock = CLOCK.exec(text);
  if (!clock) return sumOfTerms(text, reject);
  const [, before = '', hours, minutes, rest] = clock;
  const terms = /[^ ]/.test(before) ? sumOfTerms(before, reject) : 0;
  return terms + Number(hours) * 3600 + Number(minutes) * 60 + Number(rest);
}

function sumOfTerms(text: string, reject: (rule: string) => never): number {
  if (text === '' || text.replace(TERM, '') !== '') reject(RULE);
  const units: string[] = [];
  let sum = 0;
  for (const [, number, unit = ''] of text.matchAll(TERM)) {
    const [, factor] = UNITS.find(([names]) => names.includes(unit.toLowerCase())) ?? reject(RULE);
    units.push(unit);
    sum += Number(number) * factor;
  }
  // Next to hours or seconds, a capital M means minutes.
  if (units.includes('M') && !units.some((unit) => /^[hs]/i.test(unit))) {
    reject("M could mean months or minutes, so write '1mon' or '1min'");
  }
  return sum;
}

/** Returns the value for a flag of the `vtq` program. */
export function milliseconds(name: string, duration: Duration): string {
  return `${Math.ceil(seconds(name, duration) * 1000)}ms`;
}
