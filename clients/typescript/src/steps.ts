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
import { describeFailure, rebuildFailure, type Thrown, toReopen, triesOf } from './step-errors.js';
import type { StepMethods, StepOptions, StepWaitOptions } from './step-methods.js';

const MAX_STEPS = 1000;
const LONGEST_WAIT = 36500 * 86400;

/** Calls `vtq.step_save`. */
type Save = (name: string, value: string) => Promise<{ outcome: string; stored: string; xid: string }>;

/** How the steps of a delivery reach the database. */
export interface Store {
  ask(request: StepRequest): Promise<Pick<ReplyFrame, 'steps' | 'error' | 'stopping'>>;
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
  /** The transaction of each checkpoint that was saved in one. The handler may repeat it after a rollback. */
  readonly #inTransaction = new Map<string, string>();
  /** Those whose transaction may still roll back, with the length of `#thrown` at the save. */
  readonly #unverified = new Map<string, number>();
  readonly #thrown: Thrown[] = [];
  readonly #tries = new Map<string, number>();
  #isLeaseLost = false;
  #isStopping = false;
  readonly #running = new Set<Promise<unknown>>();
  /** The errors that steps have thrown. */
  readonly #errors = new Set<unknown>();
  #hasFailed = false;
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

  /** Takes the error that has ended the handler, and returns the key `reopen` of the result frame. */
  toReopen(error: unknown): string[] {
    return toReopen(this.#thrown, error);
  }

  /** Saves the errors so far, as a suspension would. */
  reportErrors(): Promise<void> {
    return this.#report(this.#thrown);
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
    const passed = this.#claim(name, connection && this.#inTransaction.has(name) ? new Set() : this.#used);
    const text = await this.#track(this.#checkpoint(name, run, codec, { connection, schema }, passed));
    if (text === undefined) return this.#suspend({ step: name, kind: 'release' });
    return permanently(() => codec.decode(text));
  }

  /** Returns the JSON text of a checkpoint, after saving it if there is none. Returns nothing if the job must be released first. */
  async #checkpoint(name: string, run: () => unknown, codec: Codec, options: StepOptions & Typed, passed: Thrown[]): Promise<string | undefined> {
    const { connection } = options;
    const binding = connection && this.#known.get(name)?.kind !== 'checkpoint' ? quiet(this.#store.saverIn(connection)) : undefined;
    await this.#load();
    const stored = await this.#stored(name, 'checkpoint');
    if (stored?.state === 'done') return stored.value;
    try {
      const tries = (this.#tries.get(name) ?? 0) + 1;
      this.#tries.set(name, tries);
      // The function runs again only if the handler now tries the step more often than it did.
      if (stored && tries <= triesOf(stored.value)) throw this.#note(name, rebuildFailure(stored.value), undefined);
      // A repeated transaction is about to save its steps again.
      await this.#report(this.#inTransaction.has(name) ? passed : [...passed, ...(await this.#rolledBack(name))]);
      // A release would roll back the handler's open transactions.
      if (this.#isStopping && !connection && this.#inTransaction.size === 0) return undefined;
      // node-postgres warns if the function's statements queue up behind the binding's statements.
      return await this.#run(name, run, codec, options, binding && (await binding));
    } catch (error) {
      // The handler may try the step again.
      this.#used.delete(name);
      throw error;
    }
  }

  /** Calls the function of a checkpoint, and saves its value. */
  async #run(name: string, run: () => unknown, codec: Codec, { schema }: Typed, save: Save | undefined): Promise<string> {
    for (const one of this.#thrown) if (one.name === name) one.report = undefined;
    this.#unverified.delete(name);
    let hasRun = false;
    try {
      const returned = await (enclosing ??= new AsyncLocalStorage()).run({ steps: this, name }, async () => await run());
      const value = await permanently(() => codec.serialize(returned ?? null, stringifyReturned));
      if (schema) await permanently(() => codec.decode(value));
      hasRun = true;
      if (save) return await this.#saveIn(save, name, value);
      await this.#ask({ type: 'save', name, value });
      return this.#known.get(name)?.value ?? value;
    } catch (error) {
      // The report would wait for an open transaction that has already saved this step.
      if (hasRun && this.#inTransaction.has(name)) throw error;
      for (const one of this.#thrown) one.isSuperseded ||= one.isPassed && one.error === error;
      this.#note(name, error, describeFailure(error, this.#tries.get(name) ?? 1));
      throw error;
    }
  }

  async #saveIn(save: Save, name: string, value: string): Promise<string> {
    const { outcome, stored, xid } = await save(name, value).catch((error: unknown) => {
      if (!sqlStatesOf(error).some((state) => /^(22|54)/.test(state))) throw error;
      // Drizzle's own message has the parameters instead of the reason.
      const { cause, message } = error as Error & { cause?: Partial<Error> };
      throw new InvalidStep(cause?.message ?? message, { cause: error });
    });
    if (outcome === 'duplicate' && this.#inTransaction.has(name)) throw usedTwice(name);
    if (outcome !== 'saved') {
      this.#isLeaseLost = true;
      throw new LeaseLost(`step ${JSON.stringify(name)} was not saved: this attempt no longer has its lease`);
    }
    this.#inTransaction.set(name, xid);
    this.#unverified.set(name, this.#thrown.length);
    return stored;
  }

  async #sleep(name: string, duration: Duration): Promise<void> {
    await this.#waitFor(name, 'sleep', () => lengthOf('duration', duration), () => undefined);
  }

  async #wait(name: string, options: StepWaitOptions & Typed): Promise<unknown> {
    const codec = codecOf(name, options.schema);
    const decode = (text: string, isPartial: boolean): unknown => (isPartial ? codecOf(name) : codec).decode(text);
    return this.#waitFor(name, 'signal', timeoutOf('wait', options, 'schema'), decode);
  }

  async #waitAny(name: string, among: unknown, options: StepWaitOptions): Promise<unknown> {
    if (!Array.isArray(among)) throw new TypeError(`among is ${inspect(among, { depth: 0 })}: it must be an array of names`);
    return this.#waitFor(name, 'any', timeoutOf('waitAny', options), (text) => JSON.parse(text), Array.from(among, checkName));
  }

  async #start(name: string, calls: Iterable<Message>): Promise<void> {
    const messages = [...calls];
    await this.#track(this.#sendChildren(name, messages, this.#claim(name, this.#used)));
  }

  async #sendChildren(name: string, messages: Message[], passed: Thrown[]): Promise<void> {
    await this.#load();
    if (await this.#stored(name, 'children')) return;
    await this.#report([...passed, ...(await this.#rolledBack(name))]);
    const children = await permanently(() => encodeAll(messages.map((message) => checkPrepared('a child', message))));
    await this.#ask({ type: 'start', name, children: `[${children.map(describe).join()}]` });
  }

  async #call(name: string, calls: Iterable<Message>, options: StepWaitOptions): Promise<unknown> {
    const timeout = timeoutOf('call', options);
    const messages = [...calls];
    await this.#start(name, messages);
    const schemas = messages.map((message) => (message instanceof Prepared ? message.resultSchema : undefined));
    return this.#waitFor(name, 'signal', timeout, async (text, isPartial) => {
      // Only a schema may receive a long number as a string.
      const results = (schemas.length > 0 && schemas.every(Boolean) ? parse(text) : codecOf(name).decode(text)) as unknown[];
      for (const [place, result] of results.entries()) {
        if (schemas[place] && !(isPartial && result === null)) results[place] = (await codecOf(name, schemas[place]).decode(JSON.stringify(result))) ?? null;
      }
      return results;
    });
  }

  /** Returns the value of a step that is done, or suspends the delivery. `decode` also gets the results of children that have not all succeeded. */
  async #waitFor(
    name: string,
    asked: Exclude<StepKind, 'checkpoint'>,
    timeout: () => number | undefined,
    decode: (text: string, isPartial: boolean) => unknown,
    among?: string[],
  ): Promise<unknown> {
    this.#claim(name, asked === 'signal' ? this.#awaited : this.#used);
    await this.#load();
    const kind = (): typeof asked | 'children' => (asked === 'signal' && this.#known.get(name)?.kind === 'children' ? 'children' : asked);
    const stored = await this.#stored(name, kind());
    if (stored?.state === 'done') {
      try {
        return await permanently(() => decode(stored.value, false));
      } catch (error) {
        if (!(error instanceof InvalidStep)) throw error;
        // After a retry, a signal that still cannot be decoded is awaited again.
        if (stored.kind !== 'signal' || !stored.error) throw this.#note(name, error, '{}');
      }
    } else if (stored && stored.state !== 'open') {
      const message = `step ${JSON.stringify(name)} cannot continue: ${stored.error ?? stored.state}`;
      if (stored.state === 'timed_out') throw this.#note(name, new StepTimeout(message, name), '{}');
      const error = new ChildFailed(message, name);
      if (stored.failures) {
        error.failures = stored.failures.map(({ msg_id: msgId, ...others }) => ({ ...others, msgId }));
        error.results = (await permanently(() => decode(stored.value, true))) as unknown[];
      }
      throw this.#note(name, error, JSON.stringify({ failures: stored.failures }));
    }
    const length = timeout();
    await this.#finished();
    return this.#suspend({ step: name, kind: kind(), timeout: length, among });
  }

  async #suspend(wait: Omit<Suspension, 'outcome'>): Promise<never> {
    if (this.#inTransaction.size > 0) {
      await this.#track(this.#ask({ type: 'committed', name: wait.step, value: JSON.stringify(Object.fromEntries(this.#inTransaction)) }));
      await this.#track(this.#rolledBack(wait.step));
    }
    if (wait.kind === 'release' || this.#running.size > 0) await this.#finished();
    const failures = Object.fromEntries(this.#thrown.flatMap(({ name, report }) => (report ? [[name, report]] : [])));
    if (!this.#hasFailed) this.suspension ??= { outcome: 'suspend', ...wait, failures };
    throw new Suspended(this.suspension?.step ?? wait.step);
  }

  /** Reserves a name for this delivery, and returns the unreported errors that the handler has gone past. */
  #claim(name: string, names: Set<string>): Thrown[] {
    const outer = enclosing?.getStore();
    if (outer?.steps === this) {
      throw new InvalidStep(`step ${JSON.stringify(name)} is inside step ${JSON.stringify(outer.name)}, but steps cannot be nested`);
    }
    checkName(name);
    this.throwIfSuspended();
    this.#throwIfStopped();
    if (names.has(name)) throw usedTwice(name);
    names.add(name);
    for (const one of this.#thrown) one.isPassed = true;
    return this.#thrown.filter((one) => one.report && one.name !== name);
  }

  #throwIfStopped(): void {
    this.#store.throwIfCancelled();
    if (this.#isLeaseLost) throw new LeaseLost('this attempt no longer has its lease');
  }

  /** Makes earlier errors final, before the next step has any effect. */
  async #report(passed: Thrown[]): Promise<void> {
    for (const one of passed) {
      if (one.report) await this.#ask({ type: 'fail', name: one.name, value: one.report });
      one.report = undefined;
    }
    this.#throwIfStopped();
  }

  /** Returns a failure for each checkpoint whose transaction has rolled back since the last call. A later step's error is its cause. */
  async #rolledBack(next: string): Promise<Thrown[]> {
    if (this.#unverified.size === 0) return [];
    const transactions = [...this.#inTransaction].filter(([name]) => this.#unverified.has(name));
    const ended = await this.#reply({ type: 'verify', name: next, value: JSON.stringify(Object.fromEntries(transactions)) });
    const found = Object.entries(ended).flatMap(([name, { state }]) => {
      const since = this.#unverified.get(name);
      if (!this.#unverified.delete(name) || state !== 'rolled_back') return [];
      const { error } = this.#thrown.slice(since).at(-1) ?? { error: stepError(`the transaction of step ${JSON.stringify(name)} was rolled back`) };
      return [{ name, error, report: describeFailure(error, this.#tries.get(name) ?? 1), isReplayed: false, isPassed: true }];
    });
    this.#thrown.push(...found);
    return found;
  }

  #note(name: string, error: unknown, report: string | undefined): unknown {
    this.#errors.add(error);
    this.#thrown.push({ name, error, report, isReplayed: report === undefined, isPassed: false });
    return error;
  }

  #track<Value>(work: Promise<Value>): Promise<Value> {
    this.#running.add(work);
    work.catch((error: unknown) => this.#errors.add(error));
    return work.finally(() => this.#running.delete(work));
  }

  async #stored(name: string, kind: StepKind): Promise<StoredStep | undefined> {
    const stored = this.#known.get(name);
    if (stored && (stored.kind === kind || (stored.kind === 'failure' && kind === 'checkpoint'))) return stored;
    // A signal that the handler has never awaited gives way.
    if (stored && (stored.kind !== 'signal' || this.#awaited.has(name))) {
      throw new InvalidStep(`step ${JSON.stringify(name)} has the kind ${stored.kind}, so it cannot be used as the kind ${kind}`);
    }
    if (stored || this.#known.size + this.#running.size > MAX_STEPS) await this.#ask({ type: 'check', name, value: kind });
    if (stored) this.#known.delete(name);
    return undefined;
  }

  #load(): Promise<void> {
    return (this.#loading ??= this.#ask({ type: 'load' }).catch((error: unknown) => {
      this.#loading = undefined;
      throw error;
    }));
  }

  async #ask(request: StepRequest): Promise<void> {
    for (const [name, step] of Object.entries(await this.#reply(request))) this.#known.set(name, step);
  }

  async #reply(request: StepRequest): Promise<Record<string, StoredStep>> {
    const { steps = {}, error, stopping = false } = await this.#store.ask(request);
    this.#isStopping ||= stopping;
    this.#isLeaseLost ||= error?.class === 'lease_lost';
    if (error?.class === 'rejected') throw new InvalidStep(error.message);
    if (error?.class === 'lease_lost') throw new LeaseLost(error.message);
    if (error) throw stepError(error.message);
    return steps;
  }
}

function stepError(message: string): Error {
  return Object.assign(new Error(message), { name: 'StepError' });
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
