// The context that a worker passes to a handler.

import { bindIfInTransaction } from './binding.js';
import { Cancellation } from './cancellation.js';
import type { Chain } from './chain.js';
import { nextTurn } from './channel.js';
import { type Connection, query } from './connection.js';
import type { BatchSummary, Context } from './context.js';
import { LeaseLost } from './errors.js';
import { parse } from './json.js';
import type { Logger } from './logger.js';
import { encodeResult, requireResult } from './payload.js';
import { progressFrame } from './progress.js';
import { type AttemptFields, BATCH_HEADER, BATCH_SUMMARY_HEADER, type CancelCause, type Suspension, TOPIC_HEADER } from './protocol.js';
import type { Requests } from './requests.js';
import { StepLog } from './step-log.js';
import type { StepMethods } from './step-methods.js';
import { currentStepCall, Steps } from './steps.js';

type SummaryHeader = Omit<BatchSummary, 'batchId' | 'isCancelled'> & { batch_id: number; is_cancelled: boolean };

interface JobSettings {
  saveFailure: boolean;
  declaresResult: boolean;
  logger: Logger | undefined;
}

const ACK = 'SELECT vtq.ack_one($1::text, $2::text::bigint, $3::text::integer, $4::text::integer)::text AS acked';
const ACK_WITH_RESULT = `SELECT
vtq.ack_with_result($1::text, $2::text::bigint, $3::text::integer, $5::text::jsonb, $4::text::integer)::text AS acked`;
const SAVE_STEP = `SELECT s.outcome, s.stored::text AS stored, pg_current_xact_id()::text AS xid
FROM vtq.step_save($1::text, $2::text::bigint, $3::text::integer, $5::text, $6::text::jsonb, $4::text::integer) AS s`;

/** Most handlers use few properties, so the expensive ones are created on first use. */
export class Attempt implements Context {
  readonly queue: string;
  readonly kind: string;
  readonly msgId: string;
  readonly attempt: number;
  readonly maxAttempts: number;
  readonly readCt: number;
  readonly shard: number;
  readonly #frame: AttemptFields;
  readonly #send: (line: string) => void;
  readonly #requests: Requests;
  #steps: Steps | undefined;
  #job: JobSettings | undefined;
  #headers: Record<string, unknown> | undefined;
  #chain: Chain | undefined;
  #controller: AbortController | undefined;
  #cancellation: Cancellation | undefined;
  #isAcked = false;

  constructor(frame: AttemptFields, send: (line: string) => void, requests: Requests) {
    this.queue = frame.queue;
    this.kind = frame.kind;
    this.msgId = frame.msg_id;
    this.attempt = frame.attempt;
    this.maxAttempts = frame.max_attempts;
    this.readCt = frame.read_ct;
    this.shard = frame.shard;
    this.#frame = frame;
    this.#send = send;
    this.#requests = requests;
  }

  get enqueuedAt(): Date {
    return new Date(this.#frame.enqueued_at);
  }

  get headers(): Record<string, unknown> {
    return (this.#headers ??= parse(this.#frame.headers ?? '{}') as Record<string, unknown>);
  }

  get topic(): string | undefined {
    return this.headers[TOPIC_HEADER] as string | undefined;
  }

  get batchId(): string | undefined {
    return (this.headers[BATCH_HEADER] as number | undefined)?.toString();
  }

  get batchSummary(): BatchSummary | undefined {
    const summary = this.headers[BATCH_SUMMARY_HEADER] as SummaryHeader | undefined;
    if (!summary) return undefined;
    const { batch_id: batchId, is_cancelled: isCancelled, ...counts } = summary;
    return { batchId: String(batchId), ...counts, isCancelled };
  }

  get signal(): AbortSignal {
    return this.#ownCancellation().watch(currentStepCall());
  }

  get step(): StepMethods['step'] {
    return this.#stepMethods().step;
  }

  get sleep(): StepMethods['sleep'] {
    return this.#stepMethods().sleep;
  }

  get wait(): StepMethods['wait'] {
    return this.#stepMethods().wait;
  }

  get waitAny(): StepMethods['waitAny'] {
    return this.#stepMethods().waitAny;
  }

  get start(): StepMethods['start'] {
    return this.#stepMethods().start;
  }

  get call(): StepMethods['call'] {
    return this.#stepMethods().call;
  }

  get suspension(): Suspension | undefined {
    return this.#steps?.suspension;
  }

  /** An error of a step that is the outcome of the delivery, even if the handler has caught it. */
  get fatal(): { error: unknown } | undefined {
    return this.#steps?.fatal;
  }

  /** Call it before the handler, with the settings for its steps and the chain that calls it. */
  begin(job: JobSettings, chain: Chain): void {
    this.#job = job;
    this.#chain = chain;
  }

  /** Call it when the chain has ended. This object may be in V8's old generation, and would move the parsed payload there too. */
  end(): void {
    this.#chain = undefined;
  }

  /** Call it with the error that has ended the handler. */
  finishSteps(error: unknown): Promise<void> | undefined {
    return this.#steps?.fail(error, this);
  }

  stepsToReopen(error: unknown): string[] | undefined {
    return this.#steps?.toReopen(error);
  }

  get isSuspended(): boolean {
    return this.suspension !== undefined;
  }

  get stepTry(): number | undefined {
    return this.#steps?.currentTry;
  }

  // Arrow functions, so that handlers can destructure them.
  readonly reportProgress = (percent: number | undefined, note?: string): void => {
    this.#send(progressFrame(this.#frame.id, percent, note));
  };

  readonly complete = async (transaction: Connection, result?: unknown): Promise<void> => {
    this.#steps?.throwIfEnded();
    if (this.#job?.declaresResult && this.#frame.wants_result) requireResult(this.kind, result);
    const values = this.#lease();
    const json = this.resultJson(result);
    if (json !== undefined) values.push(json);
    const [row] = await query<{ acked: string }>(transaction, json === undefined ? ACK : ACK_WITH_RESULT, values);
    if (row?.acked !== 'true') throw this.#leaseLost();
    this.#isAcked = true;
  };

  /** Returns the text to store, if the sender has requested a result and there is one. */
  resultJson(result: unknown): string | undefined {
    return result !== undefined && this.#frame.wants_result ? encodeResult(this.kind, result) : undefined;
  }

  get isCancelled(): boolean {
    return this.#controller?.signal.aborted === true;
  }

  get hasSeenCancel(): boolean {
    return this.#cancellation?.isSeen === true;
  }

  /** Returns whether the handler has thrown this error only because its signal was aborted. */
  isAbortion(error: unknown): boolean {
    return this.#cancellation?.hasCaused(error) === true;
  }

  cancel(cause: CancelCause): void {
    if (cause === 'shutdown' && !this.isCancelled) this.#ownCancellation().isStop = true;
    if (cause === 'timeout') this.abort(new DOMException('the attempt timed out', 'TimeoutError'));
    else if (cause !== 'lease_lost') this.abort(new DOMException('the worker is shutting down', 'AbortError'));
    // The engine sees a committed acknowledgement as a lost lease.
    else if (!this.#isAcked) this.abort(this.#leaseLost());
  }

  abort(reason: Error): void {
    (this.#controller ??= new AbortController()).abort(reason);
  }

  #ownCancellation(): Cancellation {
    this.#controller ??= new AbortController();
    return (this.#cancellation ??= new Cancellation(this.#controller.signal));
  }

  #stepMethods(): StepMethods {
    if (this.#steps) return this.#steps.methods;
    this.#steps = new Steps({
      ask: (request) => this.#requests.ask(this.#frame.id, request),
      saverIn: async (connection) => {
        const run = await bindIfInTransaction(connection);
        return async (name, value) => {
          const [row] = (await run(SAVE_STEP, [...this.#lease(), name, value])) as [{ outcome: string; stored: string; xid: string }];
          return row;
        };
      },
      nextTurn: () => new Promise((resolve) => nextTurn(resolve)),
    });
    this.#steps.cancellation = this.#ownCancellation();
    this.#steps.abandonHandler = (error) => this.#chain?.abandon(error);
    this.#steps.saveFailure = this.#job?.saveFailure ?? true;
    this.#steps.log = new StepLog(this.#job?.logger, this);
    return this.#steps.methods;
  }

  #lease(): (string | null)[] {
    return [this.queue, this.msgId, String(this.readCt), this.#frame.holder?.toString() ?? null];
  }

  #leaseLost(): LeaseLost {
    return new LeaseLost(`message ${this.queue}/${this.msgId} was cancelled or completed, or its lease has expired`);
  }
}
