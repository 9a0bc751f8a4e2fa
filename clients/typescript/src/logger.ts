import type { LogFrame } from './protocol.js';

type LogMethod = (fields: Record<string, unknown>, message: string) => unknown;

/** A logger with the methods of pino. */
export type Logger = Record<LogFrame['level'], LogMethod>;

/** Bounds the memory, because a warning's fields can come from payloads. */
const MAX_WARNINGS = 1000;

const logged = new Set<string>();

/** Logs a warning, unless this process has logged one with the same fields. It does not throw. */
export function warnOnce(logger: Logger | undefined, fields: { event: string } & Record<string, unknown>, text: string): void {
  const key = JSON.stringify(fields);
  if (logged.has(key) || logged.size >= MAX_WARNINGS) return;
  logged.add(key);
  warn(logger, fields, text);
}

/** Logs a warning. It does not throw. */
export function warn(logger: Logger | undefined, fields: { event: string } & Record<string, unknown>, text: string): void {
  try {
    if (logger) return void logger.warn(fields, text);
  } catch {
    // The call that has caused the warning must still succeed.
  }
  console.warn(`vtq: ${text}`);
}
