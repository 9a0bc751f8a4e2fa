// Tells the engine which call is starting, in a way that survives a crash or an endless loop.

import { closeSync, openSync, readSync, writeSync } from 'node:fs';

import type { Link } from './channel.js';
import { now } from './pacer.js';

/** The offset of the word in which the engine stores the last revoked call, and how long a copy of it is valid. */
const REVOKED_AT = 2 ** 20;
const REVOKED_VALID_MS = 10;

export class Announcer {
  readonly #channel: Link;
  readonly #word = Buffer.alloc(8);
  /** The engine's marker, which is much cheaper to write than the socket. */
  #marker: number | undefined;
  #lastId = 0;
  /** The position of the word that has the last call. */
  #lastPool = 0;
  #revoked = { id: 0, readAt: -Infinity };

  constructor(channel: Link) {
    this.#channel = channel;
  }

  open(path: string): void {
    try {
      this.#marker = openSync(path, 'r+');
      this.#channel.send('{"type":"revocable"}');
    } catch {
      // The application has changed its user, for example. Frames work everywhere.
    }
  }

  close(): void {
    if (this.#marker !== undefined) closeSync(this.#marker);
    this.#marker = undefined;
  }

  start(id: number, pool = 0): void {
    if (pool !== this.#lastPool) this.#mark(0);
    this.#lastId = id;
    this.#lastPool = pool;
    if (!this.#mark(1)) this.#channel.sendNow(`{"type":"started","id":${id},"on":"stack"}`);
  }

  /** Call it after `start`. Either the engine has then seen the start, or this process sees the revocation. */
  isRevoked(id: number): boolean {
    const readAt = now();
    if (this.#marker !== undefined && readAt - this.#revoked.readAt > REVOKED_VALID_MS) {
      const length = readSync(this.#marker, this.#word, 0, 8, REVOKED_AT);
      this.#revoked = { id: length === 8 ? Number(this.#word.readBigUInt64LE()) : 0, readAt };
    }
    return id <= this.#revoked.id;
  }

  /** The engine must not blame the last call for code that blocks the event loop later. */
  leaveStack(): void {
    if (!this.#mark(0)) this.#channel.sendNow('{"type":"blocking","id":null}');
  }

  #mark(onStack: 0 | 1): boolean {
    if (this.#marker === undefined) return false;
    const word = this.#lastId * 2 + onStack;
    this.#word.writeUInt32LE(word >>> 0, 0);
    this.#word.writeUInt32LE(Math.floor(word / 2 ** 32), 4);
    writeSync(this.#marker, this.#word, 0, 8, this.#lastPool * 8);
    return true;
  }
}
