// The store of steps for tests without a database. It answers requests as `vtq._answer_steps` does.

import type { StepRequest, StoredStep, TryReport } from './protocol.js';
import type { Reply, Save, Store, Wait } from './step-store.js';

/** Far more promises than a handler chains between two steps. */
const MICROTASKS_PER_TURN = 200;

/** The steps of one job. Sleeps and backoffs take no time. */
export class MemoryStore implements Store {
  readonly #steps = new Map<string, StoredStep>();
  #clock = 0;

  /** A step without a kind fits every method. */
  save(name: string, kind: StoredStep['kind'], state: StoredStep['state'], value: string): StoredStep {
    const step = { kind, state, value, error: state === 'timed_out' ? 'it timed out' : null, ended_at: ++this.#clock };
    this.#steps.set(name, step);
    return step;
  }

  /** Deletes the saved failures whose errors have ended an attempt that is retried. */
  reopen(names: string[]): void {
    for (const name of names) if (this.#steps.get(name)?.kind === 'failure') this.#steps.delete(name);
  }

  ask(request: StepRequest): Promise<Reply> {
    if (request.type === 'start') return Promise.reject(needsDatabase(request.name));
    return Promise.resolve({ steps: Object.fromEntries(this.#answer(request)) });
  }

  saverIn(): Promise<Save> {
    return Promise.resolve((name, value) => Promise.resolve({ outcome: 'saved', stored: this.save(name, 'checkpoint', 'done', value).value, xid: '' }));
  }

  /** It uses no timer, because a test may have replaced all of them. */
  async nextTurn(): Promise<void> {
    for (let count = 0; count < MICROTASKS_PER_TURN; count++) await Promise.resolve();
  }

  endWait({ step, kind, among = [], failures = {} }: Wait): StoredStep | undefined {
    for (const [name, failure] of Object.entries(failures)) this.#saveFailure(name, failure);
    if (kind === 'sleep') return this.save(step, kind, 'done', 'null');
    const winner = [...this.#steps].find(([name, { state }]) => among.includes(name) && state === 'done');
    return winner && this.save(step, 'any', 'done', JSON.stringify(winner[0]));
  }

  #answer(request: StepRequest): [string, StoredStep][] {
    if (request.type === 'load') return [...this.#steps].filter(([, { state }]) => state !== 'open');
    const { name } = request;
    if (request.type === 'save') return [[name, this.save(name, 'checkpoint', 'done', request.value)]];
    if (request.type === 'tried') return [[name, this.#endTry(name, JSON.parse(request.value) as TryReport)]];
    if (request.type === 'fail') this.#saveFailure(name, request.value);
    const step = request.type === 'try' ? this.#steps.get(name) : undefined;
    return step ? [[name, step]] : [];
  }

  #saveFailure(name: string, value: string): void {
    const isReplaceable = !this.#steps.has(name) || this.#steps.get(name)?.kind === 'failure';
    if (isReplaceable && !('is_passed' in (JSON.parse(value) as object))) this.save(name, 'failure', 'failed', value);
  }

  #endTry(name: string, { number, attempts, outcome, failure }: TryReport): StoredStep {
    const isDeferred = outcome === 'defer';
    const isFinal = !isDeferred && (outcome === 'permanent' || number >= attempts);
    const step = this.save(name, 'failure', isFinal ? 'failed' : 'open', JSON.stringify({ ...failure, failed_tries: number - Number(isDeferred) }));
    // A deferral lasts until the next delivery, because the function may wait for something that the test does.
    return isDeferred ? { ...step, due_at: 0 } : step;
  }
}

export function needsDatabase(name: string): Error {
  return new Error(`step ${JSON.stringify(name)} needs a database: use runJobs or fakeSteps, or pass a replacement for its method to run`);
}
