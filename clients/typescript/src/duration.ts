import { inspect } from 'node:util';

const UNITS = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86400 };

/** A number of seconds, or a number with a unit, such as `'500ms'`, `'30s'`, `'5m'`, `'1.5h'` or `'7d'`. */
export type Duration = number | `${number}${keyof typeof UNITS}`;

export function seconds(name: string, duration: Duration): number {
  const match = typeof duration === 'string' ? /^(\d+(?:\.\d+)?)(ms|s|m|h|d)$/.exec(duration) : null;
  const result = match ? Number(match[1]) * UNITS[match[2] as keyof typeof UNITS] : duration;
  if (typeof result !== 'number' || !Number.isFinite(result) || result < 0) {
    throw new TypeError(
      `${name} is ${inspect(duration)}: it must be zero or more seconds, or a string such as '5m' (ms, s, m, h or d)`,
    );
  }
  return result;
}

/** Returns the value for a flag of the `vtq` program. */
export function milliseconds(name: string, duration: Duration): string {
  return `${Math.ceil(seconds(name, duration) * 1000)}ms`;
}
