//! The arguments and results of operations that inspect and manage queues.
//!
//! The operations are methods of [`Queue`](crate::Queue) and [`Vtq`](crate::Vtq).
//!
//! | Task | Start with |
//! |---|---|
//! | Find, cancel or move messages | [`Queue::find`](crate::Queue::find), [`MessageFilter`] |
//! | Inspect, retry or purge dead letters | [`Queue::dlq_find`](crate::Queue::dlq_find), [`RedriveFilter`] |
//! | Undo a bulk operation | [`Queue::undo`](crate::Queue::undo), [`Undo`] |
//! | Monitor queues and workers | [`Metrics`], [`QueueHealth`], [`WorkerInfo`] |
//! | Diagnose problems | [`Vtq::doctor`](crate::Vtq::doctor), [`Queue::lint`](crate::Queue::lint) |
//! | Grant privileges | [`Queue::grant`](crate::Queue::grant), [`Purpose`] |
//! | Control and audit HTTP access | [`Vtq::create_token`](crate::Vtq::create_token), [`Vtq::audit_log`](crate::Vtq::audit_log) |
//! | Install or upgrade the schema | [`Vtq::migrate`](crate::Vtq::migrate), [`SchemaState`] |

mod archive;
mod audit;
mod backlog;
pub(crate) mod bulk;
mod causes;
mod clock;
mod completions;
pub(crate) mod dead_letters;
mod declarations;
mod doctor;
pub(crate) mod export;
mod failures;
mod family;
mod filter;
mod find;
mod fingerprints;
mod grant;
mod health;
mod history;
mod keys;
pub(crate) mod kinds;
pub(crate) mod lint;
pub(crate) mod maintain;
mod mask;
mod metrics;
mod paced_redrive;
mod privileges;
mod purge;
mod query;
pub(crate) mod queues;
pub(crate) mod redrive;
mod redrive_phase;
mod redrive_preview;
mod resend;
mod running;
mod search;
mod settings;
mod simulate;
pub(crate) mod stats;
mod steps;
mod tokens;
mod undo;
mod waits;
pub(crate) mod workers;

pub use self::audit::{AuditEntry, AuditFilter};
pub use self::backlog::{Backlog, Share};
pub use self::bulk::BatchReport;
pub use self::causes::{Cause, Common, Deaths};
#[doc(hidden)]
pub use self::completions::Completed;
pub use self::dead_letters::{DeadLetter, DeadLetterCounts, DeadLetterDetail};
#[doc(hidden)]
pub use self::declarations::{Declarations, DeclaredChange, DeclaredObject};
pub use self::doctor::Diagnosis;
pub use self::export::{ExportedLetter, ImportedLetters};
pub use self::failures::{FailedWith, Failures};
pub use self::family::{AwaitedJob, Relative};
pub use self::filter::{MessageFilter, RedriveFilter};
pub use self::find::{FoundMessage, Payload, Preview};
pub use self::grant::Purpose;
pub use self::health::{HealthState, QueueHealth};
pub use self::history::{Attempt, Became, MessageOutcome};
pub use self::keys::KeyInUse;
pub use self::kinds::{FailingKind, KindFigures, KindRunTime, KindTotals};
pub use self::lint::{Finding, Severity};
pub use self::maintain::Swept;
pub use self::mask::mask_secrets;
pub use self::metrics::{Exact, Metrics};
pub use self::paced_redrive::{RedrivePace, RedrivePlan, RedriveState, RedriveStatus, RedriveStopReason};
pub use self::purge::Purge;
pub use self::redrive::{RedriveOptions, Redriven};
#[doc(hidden)]
pub use self::redrive_phase::{RedriveOutcomes, RedrivePhase};
pub use self::redrive_preview::{RedrivePreview, RepeatedStep};
pub use self::resend::Resent;
pub use self::running::RunningMessage;
pub use self::search::{SearchMatch, SearchResult, Unsearched};
pub use self::settings::Setting;
pub use self::simulate::{SimulatedFailure, Simulation, TimeToDeadLetter};
pub use self::stats::{BacklogSample, Figures, Histogram, Percentiles, Throughput, Totals};
#[doc(hidden)]
pub use self::steps::step_advice;
pub use self::tokens::{Scope, Token};
pub use self::undo::{Act, KeptMessage, MovedReport, Undo};
pub use self::waits::{WAIT_REASONS, WaitCount};
pub use self::workers::{StuckHandler, WorkerInfo, WorkerState};
pub use crate::migrate::import::{ImportReport, ImportedQueue};
pub use crate::migrate::{MigrateOptions, MigrateReport, SchemaState};
pub use crate::shards::compare::{DifferenceKind, ShardDifference};
