// Where steps are stored. The stores are the engine, a test's transaction, and a test's memory.

import type { Connection } from './connection.js';
import type { ReplyFrame, StepRequest, StoredStep, Suspension } from './protocol.js';

/** Calls `vtq.step_save`. */
export type Save = (name: string, value: string) => Promise<{ outcome: string; stored: string; xid: string }>;

export type Reply = Omit<ReplyFrame, 'type' | 'request'>;
export type Wait = Omit<Suspension, 'outcome'>;

export interface Store {
  ask(request: StepRequest): Promise<Reply>;
  /** Binds the save to the connection's current transaction. */
  saverIn(connection: Connection): Promise<Save>;
  /** Resolves after the handler has reacted to the promises that have settled. */
  nextTurn(): Promise<void>;
  /** Returns the ended step, if the store can end a wait without suspending the job. */
  endWait?(wait: Wait): StoredStep | undefined;
}
