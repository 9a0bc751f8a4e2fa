// Holds spare jobs until their pool has a free slot. A slot would otherwise be idle while its result travels to the engine.

import { nextTurn } from './channel.js';
import { now, SLOW_MS } from './pacer.js';
import type { JobFrame } from './protocol.js';

interface Pool {
  slots: number;
  running: number;
  /** The jobs that have ended since the last turn of the event loop. */
  ended: number;
  /** The functions that start the spares, in the order of their arrival. */
  spares: Map<number, () => void>;
}

export class Slots {
  readonly #pools = new Map<number, Pool>();
  readonly #afterStarts: () => void;
  #isRefillScheduled = false;
  #refilledAt = 0;

  constructor(afterStarts: () => void) {
    this.#afterStarts = afterStarts;
  }

  /** Calls `start` now or later, unless the job is removed first. */
  add({ id, pool: number, slots = 0 }: JobFrame, start: () => void): void {
    if (number === undefined) {
      start();
      return;
    }
    let pool = this.#pools.get(number);
    if (!pool) this.#pools.set(number, (pool = { slots, running: 0, ended: 0, spares: new Map() }));
    pool.slots = slots;
    pool.spares.set(id, start);
    startSpares(pool);
  }

  /** Returns whether the job was a spare. */
  remove(id: number): boolean {
    return [...this.#pools.values()].some((pool) => pool.spares.delete(id));
  }

  clear(): void {
    for (const pool of this.#pools.values()) pool.spares.clear();
  }

  /** Call it after sending the result. The next job starts after that is written, so its crash cannot lose the result. */
  free({ pool: number }: JobFrame): void {
    const pool = this.#pools.get(number ?? 0);
    if (!pool) return;
    pool.ended++;
    if (this.#isRefillScheduled) return;
    this.#isRefillScheduled = true;
    nextTurn(this.#refillWhenCurrent);
  }

  /** A job may have blocked the event loop. One more turn reads the frames that have cancelled spares in that time. */
  readonly #refillWhenCurrent = (): void => {
    if (now() - this.#refilledAt > SLOW_MS) nextTurn(this.#refill);
    else this.#refill();
  };

  readonly #refill = (): void => {
    this.#isRefillScheduled = false;
    this.#refilledAt = now();
    const pools = [...this.#pools.values()];
    for (const pool of pools) {
      pool.running -= pool.ended;
      pool.ended = 0;
    }
    if (pools.filter(startSpares).length > 0) this.#afterStarts();
  };
}

/** Returns whether it has started any. */
function startSpares(pool: Pool): boolean {
  const before = pool.running;
  for (const [id, start] of pool.spares) {
    if (pool.running >= pool.slots) break;
    pool.spares.delete(id);
    pool.running++;
    start();
  }
  return pool.running > before;
}
