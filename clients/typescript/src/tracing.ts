// Propagates trace context in message headers, if the application has installed the OpenTelemetry API.

import type * as OpenTelemetry from '@opentelemetry/api';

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

/** What an application has registered. All copies and all 1.x releases of the API share it. */
interface Registered {
  context?: OpenTelemetry.ContextManager;
  propagation?: OpenTelemetry.TextMapPropagator;
}

const REGISTERED = Symbol.for('opentelemetry.js.api.1');
const SETTER = { set: (headers: Record<string, string>, name: string, value: string) => void (headers[name] = value) };

/** Returns the headers of the active trace. It does not import the API, because a send must not wait. */
export function traceHeaders(): Record<string, string> {
  const { context, propagation } = (Reflect.get(globalThis, REGISTERED) ?? {}) as Registered;
  const headers = {};
  if (context) propagation?.inject(context.active(), headers, SETTER);
  return headers;
}

/** Calls `run` in the trace of the job's sender. */
export function inSendersTrace(tracing: Tracing, ctx: { headers: object }, run: () => unknown): unknown {
  // Without a registered propagator, there is no reason to parse the headers.
  if (!tracing?.propagation.fields().length) return run();
  // A propagator expects the values of HTTP headers, and may throw for others.
  const textual = Object.entries(ctx.headers).filter(([, value]) => [value].flat().every((item) => typeof item === 'string'));
  return tracing.context.with(tracing.propagation.extract(tracing.ROOT_CONTEXT, Object.fromEntries(textual)), run);
}
