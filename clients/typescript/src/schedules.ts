// Adds and removes schedules at run time.

import { inspect } from 'node:util';

import { whenReady } from './binding.js';
import { type Connection, executorOf, query } from './connection.js';
import { type Duration, seconds } from './duration.js';
import { Definition, type Job, type ScheduleFor } from './job.js';
import { stringify } from './json.js';
import type { Schedule } from './options.js';
import { KIND_HEADER } from './protocol.js';

/** A null does not select an argument's default, so this repeats the defaults of the function. */
const ADD = `SELECT vtq.schedule_add_v2(
  a.name, a.cron, a.queue, a.payload::jsonb, coalesce(a.timezone, 'UTC'),
  coalesce(a.missed, 'default'), coalesce(a.missed_cap, 100),
  make_interval(secs => coalesce(a.grace, 60)), coalesce(a.headers, '{}') || jsonb_build_object('${KIND_HEADER}', a.kind),
  make_interval(secs => a.delay), a.priority, a.max_attempts, a.policy, make_interval(secs => a.expires_in),
  a.unique_key, a.group_key, a.exclusive_key
) AS changed
FROM jsonb_to_record($1::text::jsonb) AS a (
  name text, cron text, queue text, kind text, payload text, timezone text, missed text, missed_cap integer, grace float8,
  headers jsonb, delay float8, priority integer, max_attempts integer, policy jsonb, expires_in float8,
  unique_key text, group_key text, exclusive_key text
)`;
const REMOVE = 'SELECT vtq.schedule_remove($1::text) AS changed';

/** Returns the expression for a fixed interval, which takes the place of a cron expression. */
export function every(interval: Duration): string {
  return `@every ${seconds('interval', interval)}s`;
}

/**
 * Adds a schedule for a job, or replaces the one with the same name. Returns whether it is new.
 * It needs a name if it has a payload, or if `inQueue` has selected another queue.
 */
export async function scheduleAdd<Payload>(
  connection: Connection,
  job: Job<Payload>,
  schedule: NoInfer<NonNullable<({ schedule: string | Schedule<Payload> } & ScheduleFor<Payload>)['schedule']>>,
): Promise<boolean> {
  executorOf(connection);
  const definition: unknown = job;
  if (!(definition instanceof Definition)) throw new TypeError('the second argument of scheduleAdd must be a job');
  checkName(definition, schedule);
  const [row] = await whenReady(connection, definition.describeSchedule(schedule), (run, entry) =>
    run<{ changed: boolean }>(ADD, [stringify(entry, 'the option', true)]),
  );
  return row?.changed === true;
}

/** Rejects a schedule that would share the default name with those of other tenants. */
function checkName(job: Definition, schedule: string | Schedule | undefined): void {
  const given = typeof schedule === 'string' ? undefined : schedule;
  if (given?.name !== undefined) return;
  if (given?.payload !== undefined || job.queue !== job.queues[0]) {
    throw new TypeError(
      `a schedule of job ${inspect(job.kind)} with a payload or a selected queue needs a name, because it would replace the job's other schedule without one: pass { cron, name }`,
    );
  }
}

/** Removes a schedule, but not the jobs that it has enqueued. Returns whether it existed. */
export async function scheduleRemove(connection: Connection, name: string): Promise<boolean> {
  executorOf(connection);
  if (typeof name !== 'string') throw new TypeError(`name is ${inspect(name, { depth: 0 })}: it must be a string`);
  const [row] = await query<{ changed: boolean }>(connection, REMOVE, [name]);
  return row?.changed === true;
}
