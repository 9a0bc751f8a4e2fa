// Replays concurrent checkpoints in the order in which they ended, so that a race has the same winner in every delivery.

import type { StoredStep } from './protocol.js';
import type { Store } from './step-store.js';

/** When a step without attempts has failed. The database cannot know, because such a failure is saved later. */
export interface Position {
  /** The last checkpoint that had ended. */
  after?: string | undefined;
  /** Counts the failures of its delivery, from 1. */
  number: number;
}

export class ReplayOrder {
  readonly #store: Store;
  readonly #known: ReadonlyMap<string, StoredStep>;
  readonly #waiting: { endedAt: number; number: number; resolve: () => void }[] = [];
  #lastEnded: string | undefined;
  #failureCt = 0;
  #isReleasing = false;

  constructor(store: Store, known: ReadonlyMap<string, StoredStep>) {
    this.#store = store;
    this.#known = known;
  }

  /** Call it when the handler gets the value of a checkpoint. */
  noteSuccess(name: string): void {
    this.#lastEnded = name;
  }

  /** Call it when the handler gets an error of a step without attempts. */
  noteFailure(): Position {
    return { after: this.#lastEnded, number: ++this.#failureCt };
  }

  /** Resolves after the checkpoints that have ended earlier, as far as the handler has requested them. */
  turnOf(step: StoredStep): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push({ ...this.#timeOf(step), resolve });
      if (!this.#isReleasing) void this.#release();
    });
  }

  #timeOf({ kind, value, ended_at: endedAt }: StoredStep): { endedAt: number; number: number } {
    const failure = kind === 'failure' ? (JSON.parse(value) as { position?: Position; failed_tries?: number }) : undefined;
    if (!failure || failure.failed_tries) return { endedAt: endedAt ?? 0, number: 0 };
    // A failure that release 0.3.0 has saved has no position, and comes first.
    const { after = '', number = 0 } = failure.position ?? {};
    this.#failureCt = Math.max(this.#failureCt, number);
    return { endedAt: this.#known.get(after)?.ended_at ?? 0, number };
  }

  /** The handler runs between two checkpoints, so its branches can request their next ones. */
  async #release(): Promise<void> {
    this.#isReleasing = true;
    while (this.#waiting.length > 0) {
      await this.#store.nextTurn();
      this.#waiting.sort((one, other) => one.endedAt - other.endedAt || one.number - other.number);
      this.#waiting.shift()?.resolve();
    }
    this.#isReleasing = false;
  }
}
