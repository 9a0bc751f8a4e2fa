import type { Duplex } from 'node:stream';
import { setImmediate } from 'node:timers';

import type { Frame, JobFrame, OutcomeFrame } from './protocol.js';

// Fake timers in an application's tests replace the global function.
export const nextTurn = setImmediate;

/** What a dispatcher needs to exchange frames. */
export type Link = Pick<Channel, 'listen' | 'send' | 'sendNow'> & Partial<Pick<Channel, 'flush'>>;

/** The socket to the engine. A line has a JSON object, and can continue with a tab and a payload. */
export class Channel {
  readonly #socket: Duplex;
  #partialLine = '';
  #unsent = '';
  #isFlushScheduled = false;

  constructor(socket: Duplex) {
    this.#socket = socket;
    // The socket fails when the engine exits, and the exit status reports why.
    socket.on('error', () => undefined);
  }

  /** Calls `onFrames` with the frames of each read. */
  listen(onFrames: (frames: Frame[]) => void): void {
    this.#socket.setEncoding('utf8').on('data', (chunk: string) => {
      const frames: Frame[] = [];
      let start = 0;
      for (let end; (end = chunk.indexOf('\n', start)) >= 0; start = end + 1) {
        frames.push(parseFrame(this.#partialLine + chunk.slice(start, end)));
        this.#partialLine = '';
      }
      this.#partialLine += chunk.slice(start);
      onFrames(frames);
    });
  }

  /** Returns when the engine can read the line, even if this process then blocks or crashes. */
  sendNow(line: string): void {
    this.#unsent += `${line}\n`;
    this.flush();
  }

  /** Lines are written together, once per turn of the event loop. */
  readonly send = (line: string): void => {
    this.#unsent += `${line}\n`;
    if (this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    nextTurn(() => {
      this.#isFlushScheduled = false;
      this.flush();
    });
  };

  flush(): void {
    if (this.#unsent !== '' && this.#socket.writable) this.#socket.write(this.#unsent);
    this.#unsent = '';
  }
}

function parseFrame(line: string): Frame {
  const tab = line.indexOf('\t');
  if (tab < 0) return JSON.parse(line) as Frame;
  const frame = JSON.parse(line.slice(0, tab)) as JobFrame | OutcomeFrame;
  frame.payload = line.slice(tab + 1);
  return frame;
}
