// The entry point `vtq-postgres/sender`, for programs that only enqueue. It contains nothing that starts a process.

export { type BatchOptions, type BatchStatus, batchStatus, cancelBatch, createBatch, fanOut, sealBatch } from './batches.js';
export type { Connection } from './connection.js';
export { type DeclarationOptions, type DeclaredJob, declareJob } from './declaration.js';
export type { Duration } from './duration.js';
export { PayloadError, ResultError } from './errors.js';
export { type HeadersHook, onEnqueue } from './headers.js';
export type { Job, WaitOptions } from './job.js';
export { enqueueBatch, type Message } from './message.js';
export type { CancelOptions, DeadLetterOptions, JobInfo, PayloadFilter, RescheduleOptions, SignalOutcome } from './operations.js';
export type { Backoff, Schedule, SendOptions } from './options.js';
export type { Json } from './payload.js';
export type { Progress } from './progress.js';
export { type Metrics, metrics, type MetricsOptions, pause, type PauseOptions, resume } from './queues.js';
export { every, scheduleAdd, scheduleRemove } from './schedules.js';
export type { Sent } from './send.js';
export { publish, type Published, type PublishOptions } from './topics.js';
