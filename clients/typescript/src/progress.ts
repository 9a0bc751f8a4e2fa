import { inspect } from 'node:util';

import { type Connection, query } from './connection.js';

/** The latest call of `ctx.reportProgress` in the running attempt. */
export interface Progress {
  percent: number | undefined;
  note: string | undefined;
  reportedAt: Date;
}

const PROGRESS = `SELECT json_build_array(p.percent, p.note, p.reported_at)::text AS progress
FROM vtq.progress($1::text, ARRAY[$2::text::bigint]) AS p`;

export async function readProgress(connection: Connection, queue: string, msgId: string): Promise<Progress | undefined> {
  const [row] = await query<{ progress: string }>(connection, PROGRESS, [queue, msgId]);
  if (!row) return undefined;
  const [percent, note, at] = JSON.parse(row.progress) as [number | null, string | null, string];
  return { percent: percent ?? undefined, note: note ?? undefined, reportedAt: new Date(at) };
}

export function progressFrame(id: number, percent: number | undefined, note: unknown): string {
  if (percent === undefined && note === undefined) throw new TypeError('reportProgress needs a percent or a note');
  if (percent !== undefined && !Number.isFinite(percent)) {
    throw new TypeError(`percent is ${inspect(percent)}: it must be a finite number`);
  }
  if (note !== undefined && typeof note !== 'string') throw new TypeError(`note is ${inspect(note)}: it must be a string`);
  // The engine's JSON parser rejects a lone surrogate, which `slice` can produce.
  return JSON.stringify({ type: 'progress', id, percent, note: note?.toWellFormed() });
}
