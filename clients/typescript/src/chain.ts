// Calls a job's middleware and its handler, and decides when they have ended.

import { inspect, types } from 'node:util';

import type { Context } from './context.js';
import { Suspended } from './errors.js';

export type Handler<Payload, Result = unknown> = (payload: Payload, ctx: Context) => Result;

/**
 * Wraps each attempt. `next` runs the remaining middleware and the handler. After a suspension it resolves, and `ctx.isSuspended` is true.
 * A return value other than `undefined` replaces the job's result.
 * If middleware does not await `next`, the attempt still waits for it, and fails with its error.
 */
export type Middleware = (ctx: Context, next: () => Promise<unknown>, payload: unknown) => unknown;

/** The functions of a job. */
export interface Functions {
  kind: string;
  middleware: readonly Middleware[];
  handler: Handler<unknown>;
}

/** One call of a job's functions. A function's depth is its index in the middleware, and the handler comes last. */
export class Chain {
  readonly #functions: Functions;
  readonly #payload: unknown;
  readonly #ctx: Context;
  readonly #saveContext: (() => void) | undefined;
  /** By depth, the function that rejects the promise of each call that has not ended. */
  readonly #pending: (((error: unknown) => void) | undefined)[] = [];
  #hasUnstartedGenerator = false;

  /** `saveContext` is called wherever the asynchronous context may have changed. */
  constructor(functions: Functions, payload: unknown, ctx: Context, saveContext?: () => void) {
    this.#functions = functions;
    this.#payload = payload;
    this.#ctx = ctx;
    this.#saveContext = saveContext;
  }

  /** Returns the job's result, or a promise of it. A synchronous handler without middleware needs no promise. */
  run(): unknown {
    const returned = this.#call(0);
    return this.#functions.middleware.length === 0
      ? returned
      : Promise.resolve(returned).then((result) => this.#checkStarted(result));
  }

  /** Stops waiting for the innermost function, whose step will never settle. The middleware around it gets `error`. */
  abandon(error: unknown): void {
    this.#pending.findLast(Boolean)?.(error);
  }

  #call(depth: number): unknown {
    const middleware = this.#functions.middleware[depth];
    return middleware ? this.#callMiddleware(middleware, depth) : this.#callHandler(depth);
  }

  #callHandler(depth: number): unknown {
    try {
      const returned = this.#functions.handler.call(undefined, this.#payload, this.#ctx);
      if (!isThenable(returned)) return this.#takeResult(returned);
      return this.#untilAbandoned(returned, depth).then((result) => this.#takeResult(result));
    } finally {
      this.#saveContext?.();
    }
  }

  async #callMiddleware(middleware: Middleware, depth: number): Promise<unknown> {
    this.#saveContext?.();
    const calls: NextCall[] = [];
    let result: unknown;
    const callInner = async (): Promise<unknown> => {
      try {
        return (result = await this.#call(depth + 1));
      } catch (error) {
        // Middleware would log or trace it as a failure.
        if (error instanceof Suspended) return undefined;
        throw error;
      }
    };
    const next = (): Promise<unknown> => {
      const call = new NextCall(callInner());
      calls.push(call);
      return call;
    };

    let returned: unknown;
    let unawaited: NextCall[];
    try {
      returned = await this.#untilAbandoned(middleware(this.#ctx, next, this.#payload), depth);
    } finally {
      // Also after an error, or the handler would run beside its retry.
      unawaited = calls.filter((call) => !call.isAwaited);
      if (unawaited.length > 0) await Promise.allSettled(unawaited);
    }
    for (const call of unawaited) await call;
    return returned === undefined ? result : returned;
  }

  #untilAbandoned(returned: unknown, depth: number): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers();
    const forget = (): void => void (this.#pending[depth] = undefined);
    this.#pending[depth] = reject;
    promise.then(forget, forget);
    Promise.resolve(returned).then(resolve, reject);
    return promise;
  }

  /** Takes the handler's result. If that is a generator, only middleware can run its body. */
  #takeResult(result: unknown): unknown {
    if (typeof result !== 'object' || !types.isGeneratorObject(result)) return result;
    this.#hasUnstartedGenerator = true;
    // A generator does not tell whether it has started.
    const next = result.next.bind(result);
    result.next = (...values) => {
      this.#hasUnstartedGenerator = false;
      return next(...values);
    };
    return this.#functions.middleware.length === 0 ? this.#checkStarted(result) : result;
  }

  #checkStarted(result: unknown): unknown {
    if (!this.#hasUnstartedGenerator) return result;
    throw new TypeError(
      `the handler of job ${inspect(this.#functions.kind)} is a generator, and no middleware runs its body: use an async function`,
    );
  }
}

/** The promise that `next` returns. Unlike a plain promise, a subclass has its `then` called by `await`. */
class NextCall extends Promise<unknown> {
  #hasListener = false;
  #isSettled = false;

  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  constructor(inner: Promise<unknown>) {
    super((resolve) => {
      resolve(inner);
    });
    // This also keeps an error that the middleware ignores from ending the process.
    const settle = (): void => void (this.#isSettled = true);
    void super.then(settle, settle);
  }

  /** Whether the middleware has received the outcome. */
  get isAwaited(): boolean {
    return this.#hasListener && this.#isSettled;
  }

  override then<Value = unknown, Fallback = never>(
    onValue?: ((value: unknown) => Value | PromiseLike<Value>) | null,
    onError?: ((error: unknown) => Fallback | PromiseLike<Fallback>) | null,
  ): Promise<Value | Fallback> {
    this.#hasListener = true;
    return super.then(onValue, onError);
  }
}

function isThenable(value: unknown): boolean {
  return typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then === 'function';
}
