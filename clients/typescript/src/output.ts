// Keeps the output of the command's processes complete.

/** A stream for a pipe or a terminal. Node.js has no public way to make it block. */
interface NativeStream {
  _handle?: { setBlocking?(isBlocking: boolean): void };
}

/**
 * Makes a write to a full pipe wait for the reader, as a write to a file does. Node.js would keep the text in memory, and
 * lose it when the process exits, crashes or is killed. The engine shares the pipe and its mode, and would lose lines too.
 */
export function writeSynchronously(): void {
  for (const stream of [process.stdout, process.stderr]) (stream as NativeStream)._handle?.setBlocking?.(true);
}

/** Waits for text that is still in memory. Another Node.js process can make a shared pipe asynchronous again. */
export async function flushOutput(): Promise<void> {
  const behind = [process.stdout, process.stderr].filter((stream) => stream.writableLength > 0);
  await Promise.all(behind.map((stream) => new Promise((resolve) => stream.write('', resolve))));
}
