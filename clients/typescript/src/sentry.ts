// Gives each job a separate Sentry scope in its sender's trace, and captures its failures, if the application uses `@sentry/node`.

import { requestOf } from './errors.js';

/** A part of `Context`, whose module depends on the code that sends. */
interface Delivery {
  queue: string;
  kind: string;
  msgId: string;
  attempt: number;
  maxAttempts: number;
  headers: Record<string, unknown>;
}

interface Scope {
  clearBreadcrumbs(): unknown;
}

export interface Sentry {
  withIsolationScope<Result>(callback: (scope: Scope) => Result): Result;
  continueTrace<Result>(trace: Record<'sentryTrace' | 'baggage', string | undefined>, callback: () => Result): Result;
  startNewTrace?<Result>(callback: () => Result): Result;
  getTraceData?(): { 'sentry-trace'?: string; baggage?: string };
  captureException(error: unknown, context: object): unknown;
  flush(timeoutMs: number): Promise<unknown>;
}

// A variable keeps bundlers from requiring the package.
const PACKAGE = '@sentry/node';

let loading: Promise<Sentry | undefined> | undefined;
let loaded: Sentry | undefined;

/** The deliveries whose handlers have started in this process. */
const traced = new WeakSet<Delivery>();

/** A send cannot wait for the import, so creating an app or a declaration starts it. */
export function loadSentry(): Promise<Sentry | undefined> | undefined {
  // Sentry's SDKs create this global variable when they are initialized.
  if ('__SENTRY__' in globalThis) loading ??= importSdk().catch(() => undefined);
  return loading;
}

async function importSdk(): Promise<Sentry | undefined> {
  const sentry = (await import(/* webpackIgnore: true */ PACKAGE)) as Partial<Sentry>;
  if (sentry.withIsolationScope) loaded = sentry as Sentry;
  return loaded;
}

/** Adds the current trace to the headers that OpenTelemetry has set. */
export function addSentryTrace(headers: Record<string, string>): void {
  if ('sentry-trace' in headers) return;
  void loadSentry();
  const trace = loaded?.getTraceData?.();
  if (!trace?.['sentry-trace']) return;
  headers['sentry-trace'] = trace['sentry-trace'];
  if (!trace.baggage) return;
  const others = headers.baggage?.split(',').filter((item) => !item.startsWith('sentry-')) ?? [];
  headers.baggage = [...others, trace.baggage].join();
}

export function inJobScope(sentry: Sentry | undefined, ctx: Delivery, run: () => unknown): unknown {
  if (!sentry) return run();
  traced.add(ctx);
  return sentry.withIsolationScope((scope) => {
    scope.clearBreadcrumbs();
    return continueTrace(sentry, ctx, run);
  });
}

/** A retry that the handler has requested is not captured. */
export function captureFailure(sentry: Sentry | undefined, error: unknown, ctx: Delivery, outcome: string): void {
  if (!sentry || (outcome !== 'dead' && requestOf(error)?.outcome === 'retry')) return;
  const capture = (): unknown =>
    sentry.captureException(error, {
      tags: { 'vtq.queue': ctx.queue, 'vtq.kind': ctx.kind, 'vtq.outcome': outcome },
      contexts: { vtq: { msg_id: ctx.msgId, attempt: ctx.attempt, max_attempts: ctx.maxAttempts } },
    });
  if (traced.has(ctx)) capture();
  else continueTrace(sentry, ctx, capture);
}

function continueTrace(sentry: Sentry, { headers }: Delivery, run: () => unknown): unknown {
  const text = (value: unknown): string | undefined => (typeof value === 'string' ? value : undefined);
  const trace = { sentryTrace: text(headers['sentry-trace']), baggage: text(headers.baggage) };
  const inTrace = (): unknown => sentry.continueTrace(trace, run);
  // Without a valid header, `continueTrace` of Sentry 10 keeps the trace of the process.
  return sentry.startNewTrace ? sentry.startNewTrace(inTrace) : inTrace();
}
