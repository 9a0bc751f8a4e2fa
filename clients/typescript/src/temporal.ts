// Recognizes the values of Temporal by their tags. That accepts a polyfill's, and needs no `lib` in a project's types.

/** A `Temporal.Duration`. */
export interface TemporalDuration {
  readonly [Symbol.toStringTag]: 'Temporal.Duration';
  readonly sign: number;
  toString(): string;
}

/** A `Temporal.Instant` or a `Temporal.ZonedDateTime`. */
interface TemporalInstant {
  readonly [Symbol.toStringTag]: 'Temporal.Instant' | 'Temporal.ZonedDateTime';
  readonly epochMilliseconds: number;
}

/** A `Date`, a `Temporal.Instant` or a `Temporal.ZonedDateTime`. */
export type Time = Date | TemporalInstant;

export function isTemporal(value: unknown): boolean {
  return tagOf(value).startsWith('Temporal.');
}

export function isTemporalDuration(value: unknown): value is TemporalDuration {
  return tagOf(value) === 'Temporal.Duration';
}

export function isTemporalInstant(value: unknown): value is TemporalInstant {
  return ['Temporal.Instant', 'Temporal.ZonedDateTime'].includes(tagOf(value));
}

function tagOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}
