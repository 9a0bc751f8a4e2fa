// Propagates trace context in message headers, if the application has installed the OpenTelemetry API.

import type * as OpenTelemetry from '@opentelemetry/api';

import type { Context } from './context.js';

export type Tracing = typeof OpenTelemetry | undefined;

let loading: Promise<Tracing> | undefined;

export function loadTracing(): Promise<Tracing> {
  return (loading ??= importApi());
}

async function importApi(): Promise<Tracing> {
  // webpack accepts a missing package only inside a try block.
  try {
    return await import('@opentelemetry/api');
  } catch {
    return undefined;
  }
}

/** Adds the active trace to the JSON text of headers. PostgreSQL keeps the last of two equal keys, which is the caller's. */
export async function withTraceHeaders(headers: string): Promise<string> {
  const tracing = await loadTracing();
  const trace = {};
  tracing?.propagation.inject(tracing.context.active(), trace);
  const text = JSON.stringify(trace);
  return `{${[text, headers].map((object) => object.slice(1, -1)).filter(Boolean).join()}}`;
}

/** Calls `run` in the trace of the job's sender. */
export function inSendersTrace(tracing: Tracing, ctx: Context, run: () => unknown): unknown {
  // Without a registered propagator, there is no reason to parse the headers.
  if (!tracing?.propagation.fields().length) return run();
  return tracing.context.with(tracing.propagation.extract(tracing.ROOT_CONTEXT, ctx.headers), run);
}
