// The steps of one delivery. `crates/vtq/src/worker/handler/steps.rs` has the same rules.

import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { inspect } from 'node:util';

import type { StandardSchemaV1 } from '@standard-schema/spec';

import { nextTurn } from './channel.js';
import { type Connection, isConnection, sqlStatesOf } from './connection.js';
import { type Duration, seconds } from './duration.js';
import { ChildFailed, InvalidStep, LeaseLost, PayloadError, StepTimeout, Suspended } from './errors.js';
import { parse, stringifyReturned, UNSTORABLE } from './json.js';
import { checkPrepared, encodeAll, type Message, Prepared } from './message.js';
import { checkOptions } from './options.js';
import { causesOf } from './outcome.js';
import { Codec } from './payload.js';
import type { ReplyFrame, StepKind, StepRequest, StoredStep, Suspension } from './protocol.js';
import { describe } from './send.js';
import type { StepMethods, StepOptions, StepWaitOptions } from './step-methods.js';

const LONGEST_WAIT = 36500 * 86400;

/** Calls `vtq.step_save`. */
type Save = (name: string, value: string) => Promise<{ outcome: string; stored: string }>;

/** How the steps of a delivery reach the database. */
export interface Store {
  ask(request: StepRequest): Promise<Pick<ReplyFrame, 'steps' | 'error'>>;
  /** Binds the save to the connection's current transaction. */
  saverIn(connection: Connection): Promise<Save>;
  throwIfCancelled(): void;
}

interface Typed {
  schema?: StandardSchemaV1 | undefined;
}

/** The checkpoint whose function is running. On Node.js 20, promises are slower after its first use. */
let enclosing: AsyncLocalStorage<{ steps: Steps; name: string }> | undefined;

export class Steps {
  /** Once set, this is the outcome of the delivery, unless the handler ends with the error of a step. */
  suspension: Suspension | undefined;
  readonly methods = {
    step: (name: string, run: () => unknown, options = {}) => quiet(this.#step(name, run, options)),
    sleep: (name: string, duration: Duration) => quiet(this.#sleep(name, duration)),
    wait: (name: string, options = {}) => quiet(this.#wait(name, options)),
    waitAny: (name: string, among: unknown, options = {}) => quiet(this.#waitAny(name, among, options)),
    start: (name: string, calls: Iterable<Message>) => quiet(this.#start(name, calls)),
    call: (name: string, calls: Iterable<Message>, options = {}) => quiet(this.#call(name, calls, options)),
  } as StepMethods;

  readonly #store: Store;
  readonly #known = new Map<string, StoredStep>();
  readonly #used = new Set<string>();
  /** A wait may share the name of the children that it waits for. */
  readonly #awaited = new Set<string>();
  /** The checkpoints that were saved in a transaction. The handler may repeat one after a rollback. */
  readonly #inTransaction = new Set<string>();
  readonly #running = new Set<Promise<unknown>>();
  /** The errors that steps have thrown. */
  readonly #errors = new Set<unknown>();
  #hasFailed = false;
  #isLeaseLost = false;
  #loading: Promise<void> | undefined;

  constructor(store: Store) {
    this.#store = store;
  }

  throwIfSuspended(): void {
    if (this.suspension) throw new Suspended(this.suspension.step);
  }

  /** Takes the error that has ended the handler, and lets checkpoints finish. The retry would otherwise repeat them. */
  async fail(error: unknown, signal: AbortSignal): Promise<void> {
    this.#hasFailed = true;
    // A concurrent wait must not hide the error of a step.
    if (causesOf(error).some((cause) => this.#errors.has(cause))) this.suspension = undefined;
    if (!signal.aborted) await Promise.race([this.#finished(), once(signal, 'abort')]);
  }

  /** Resolves when no checkpoint is running. */
  async #finished(): Promise<void> {
    do {
      await Promise.allSettled(this.#running);
      // The handler may begin further ones.
      await new Promise((resolve) => nextTurn(resolve));
    } while (this.#running.size > 0);
  }

  async #step(name: string, run: () => unknown, options: StepOptions & Typed): Promise<unknown> {
    const { connection, schema } = checkOptions('step', options, ['connection', 'schema']);
    const codec = codecOf(name, schema);
    if (typeof run !== 'function') throw new TypeError(`step ${JSON.stringify(name)} needs a function`);
    if (connection !== undefined && !isConnection(connection)) throw new TypeError('the option connection must be a transaction of a supported library');
    this.#claim(name, connection && this.#inTransaction.has(name) ? new Set() : this.#used);
    const text = await this.#track(this.#checkpoint(name, run, codec, connection));
    return permanently(() => codec.decode(text));
  }

  /** Returns the JSON text of a checkpoint, after saving it if there is none. */
  async #checkpoint(name: string, run: () => unknown, codec: Codec, connection: Connection | undefined): Promise<string> {
    const binding = connection && !this.#known.has(name) ? quiet(this.#store.saverIn(connection)) : undefined;
    await this.#load();
    const stored = this.#stored(name, 'checkpoint');
    if (stored) return stored.value;
    try {
      // node-postgres warns if the function's statements queue up behind the binding's statements.
      const save = binding && (await binding);
      const returned = await (enclosing ??= new AsyncLocalStorage()).run({ steps: this, name }, async () => await run());
      const value = await permanently(() => codec.serialize(returned ?? null, stringifyReturned));
      if (save) return await this.#saveIn(save, name, value);
      await this.#ask({ type: 'save', name, value });
      return this.#known.get(name)?.value ?? value;
    } catch (error) {
      // The handler may try the step again.
      this.#used.delete(name);
      throw error;
    }
  }

  async #saveIn(save: Save, name: string, value: string): Promise<string> {
    const { outcome, stored } = await save(name, value).catch((error: unknown) => {
      if (!sqlStatesOf(error).some((state) => /^(22|54)/.test(state))) throw error;
      // Drizzle's own message has the parameters instead of the reason.
      const { cause, message } = error as Error & { cause?: Partial<Error> };
      throw new InvalidStep(cause?.message ?? message, { cause: error });
    });
    if (outcome === 'duplicate' && this.#inTransaction.has(name)) throw usedTwice(name);
    this.#isLeaseLost ||= outcome !== 'saved';
    if (outcome !== 'saved') throw new LeaseLost(`step ${JSON.stringify(name)} was not saved: this attempt no longer has its lease`);
    this.#inTransaction.add(name);
    return stored;
  }

  async #sleep(name: string, duration: Duration): Promise<void> {
    await this.#waitFor(name, 'sleep', () => lengthOf('duration', duration));
  }

  async #wait(name: string, options: StepWaitOptions & Typed): Promise<unknown> {
    const codec = codecOf(name, options.schema);
    const text = await this.#waitFor(name, 'signal', timeoutOf('wait', options, 'schema'));
    return permanently(() => codec.decode(text));
  }

  async #waitAny(name: string, among: unknown, options: StepWaitOptions): Promise<unknown> {
    if (!Array.isArray(among)) throw new TypeError(`among is ${inspect(among, { depth: 0 })}: it must be an array of names`);
    return JSON.parse(await this.#waitFor(name, 'any', timeoutOf('waitAny', options), Array.from(among, checkName)));
  }

  async #start(name: string, calls: Iterable<Message>): Promise<void> {
    const messages = [...calls];
    this.#claim(name, this.#used);
    await this.#track(this.#sendChildren(name, messages));
  }

  async #sendChildren(name: string, messages: Message[]): Promise<void> {
    await this.#load();
    if (this.#stored(name, 'children')) return;
    const children = await permanently(() => encodeAll(messages.map((message) => checkPrepared('a child', message))));
    await this.#ask({ type: 'start', name, children: `[${children.map(describe).join()}]` });
  }

  async #call(name: string, calls: Iterable<Message>, options: StepWaitOptions): Promise<unknown> {
    const timeout = timeoutOf('call', options);
    const messages = [...calls];
    await this.#start(name, messages);
    const text = await this.#waitFor(name, 'signal', timeout);
    const schemas = messages.map((message) => (message instanceof Prepared ? message.resultSchema : undefined));
    return permanently(async () => {
      // Only a schema may receive a long number as a string.
      const results = (schemas.every(Boolean) ? parse(text) : codecOf(name).decode(text)) as unknown[];
      for (const [place, result] of results.entries()) {
        if (schemas[place]) results[place] = (await codecOf(name, schemas[place]).decode(JSON.stringify(result))) ?? null;
      }
      return results;
    });
  }

  /** Returns the JSON text of a step that is done, or suspends the delivery. */
  async #waitFor(name: string, asked: Suspension['kind'], timeout: () => number | undefined, among?: string[]): Promise<string> {
    this.#claim(name, asked === 'signal' ? this.#awaited : this.#used);
    await this.#load();
    const kind = (): Suspension['kind'] => (asked === 'signal' && this.#known.get(name)?.kind === 'children' ? 'children' : asked);
    const stored = this.#stored(name, kind());
    if (stored?.state === 'done') return stored.value;
    if (stored && stored.state !== 'open') {
      const message = `step ${JSON.stringify(name)} cannot continue: ${stored.error ?? stored.state}`;
      const error = new (stored.state === 'timed_out' ? StepTimeout : ChildFailed)(message, name);
      this.#errors.add(error);
      throw error;
    }
    const length = timeout();
    await this.#finished();
    if (!this.#hasFailed) this.suspension ??= { outcome: 'suspend', step: name, kind: kind(), timeout: length, among };
    throw new Suspended(this.suspension?.step ?? name);
  }

  #claim(name: string, names: Set<string>): void {
    const outer = enclosing?.getStore();
    if (outer?.steps === this) {
      throw new InvalidStep(`step ${JSON.stringify(name)} is inside step ${JSON.stringify(outer.name)}, but steps cannot be nested`);
    }
    checkName(name);
    this.throwIfSuspended();
    this.#store.throwIfCancelled();
    if (this.#isLeaseLost) throw new LeaseLost('this attempt no longer has its lease');
    if (names.has(name)) throw usedTwice(name);
    names.add(name);
  }

  #track<Value>(work: Promise<Value>): Promise<Value> {
    this.#running.add(work);
    work.catch((error: unknown) => this.#errors.add(error));
    return work.finally(() => this.#running.delete(work));
  }

  #stored(name: string, kind: StepKind): StoredStep | undefined {
    const stored = this.#known.get(name);
    if (!stored || stored.kind === kind) return stored;
    throw new InvalidStep(`step ${JSON.stringify(name)} has the kind ${stored.kind}, so it cannot be used as the kind ${kind}`);
  }

  #load(): Promise<void> {
    return (this.#loading ??= this.#ask({ type: 'load' }).catch((error: unknown) => {
      this.#loading = undefined;
      throw error;
    }));
  }

  async #ask(request: StepRequest): Promise<void> {
    const { steps = {}, error } = await this.#store.ask(request);
    this.#isLeaseLost ||= error?.class === 'lease_lost';
    if (error?.class === 'rejected') throw new InvalidStep(error.message);
    if (error?.class === 'lease_lost') throw new LeaseLost(error.message);
    if (error) throw Object.assign(new Error(error.message), { name: 'StepError' });
    for (const [name, step] of Object.entries(steps)) this.#known.set(name, step);
  }
}

/** A handler can begin several steps, and then await one at a time. The others' errors must not crash the process. */
function quiet<Value>(step: Promise<Value>): Promise<Value> {
  step.catch(() => undefined);
  return step;
}

/** A retry would repeat the step's work, and then fail in the same way. */
async function permanently<Value>(convert: () => Value): Promise<Awaited<Value>> {
  try {
    return await convert();
  } catch (error) {
    throw error instanceof PayloadError ? new InvalidStep(error.message) : error;
  }
}

function codecOf(name: string, schema?: StandardSchemaV1): Codec {
  if (schema && !('~standard' in schema)) throw new TypeError(`the schema of step ${JSON.stringify(name)} must implement Standard Schema`);
  return new Codec(`the value of step ${JSON.stringify(name)}`, schema, 'null');
}

function timeoutOf(method: string, options: StepWaitOptions, ...others: string[]): () => number | undefined {
  const { timeout } = checkOptions(method, options, ['timeout', ...others]);
  return () => (timeout === undefined ? undefined : lengthOf('timeout', timeout));
}

/** A time in the past is now, and an endless wait gets the longest timeout. */
export function lengthOf(label: string, duration: Duration): number {
  return seconds(label, typeof duration === 'number' ? Math.min(Math.max(duration, 0), LONGEST_WAIT) : duration);
}

function checkName(name: unknown): string {
  if (typeof name === 'string' && /^.{1,200}$/su.test(name) && !UNSTORABLE.test(name)) return name;
  throw new InvalidStep(`the name of a step is ${inspect(name, { depth: 0, maxStringLength: 80 })}: it must have 1 to 200 characters, without NUL`);
}

function usedTwice(name: string): InvalidStep {
  return new InvalidStep(`step ${JSON.stringify(name)} is used twice: in a loop, add an index to the name`);
}
