// Gives each job a separate Sentry scope, and captures its failures, if the application uses `@sentry/node`.

import type { Context } from './context.js';

interface Scope {
  clearBreadcrumbs(): unknown;
}

export interface Sentry {
  withIsolationScope<Result>(callback: (scope: Scope) => Result): Result;
  captureException(error: unknown, context: object): unknown;
  flush(timeoutMs: number): Promise<unknown>;
}

// A variable keeps bundlers from requiring the package.
const PACKAGE = '@sentry/node';

/** Sentry's SDKs create this global variable when they are initialized. */
export async function loadSentry(): Promise<Sentry | undefined> {
  if (!('__SENTRY__' in globalThis)) return undefined;
  return import(/* webpackIgnore: true */ PACKAGE).then(
    (sentry: Partial<Sentry>) => (sentry.withIsolationScope ? (sentry as Sentry) : undefined),
    () => undefined,
  );
}

export function inJobScope(sentry: Sentry | undefined, run: () => unknown): unknown {
  if (!sentry) return run();
  return sentry.withIsolationScope((scope) => {
    scope.clearBreadcrumbs();
    return run();
  });
}

export function captureFailure(sentry: Sentry | undefined, error: unknown, ctx: Context, outcome: string): void {
  sentry?.captureException(error, {
    tags: { 'vtq.queue': ctx.queue, 'vtq.kind': ctx.kind, 'vtq.outcome': outcome },
    contexts: { vtq: { msg_id: ctx.msgId, attempt: ctx.attempt, max_attempts: ctx.maxAttempts } },
  });
}
