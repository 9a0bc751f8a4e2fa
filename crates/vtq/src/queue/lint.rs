//! Analyses a queue's settings: contradictions, the time until a message is dead, and backoff simulations.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Map, Value};

use crate::connect::Vtq;
use crate::error::Result;
use crate::message::payload;
use crate::name::QueueName;
use crate::sql::call::{self, Caller, column};
use crate::sql::param::Params;
use crate::sql::wire::{Interval, Json};

/// One thing to know about the settings of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// The option that it is about.
    pub setting: String,
    /// One sentence with the settings and their values.
    pub says: String,
}

/// How bad a [`Finding`] or a [`Diagnosis`](crate::Diagnosis) is; the later, the worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A fact.
    Note,
    /// Allowed, and doubtful; or something that a person has to see to before long.
    Warning,
    /// Two settings contradict each other, and a queue that is created or changed with them is refused; or messages are
    /// lost, or do not run.
    Error,
}

impl Severity {
    /// Reads the word that SQL has for it.
    pub(crate) fn of(word: &str) -> Self {
        match word {
            "error" => Self::Error,
            "warning" => Self::Warning,
            _ => Self::Note,
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Error => "error",
        })
    }
}

/// How long a message that always fails takes from its first run to the dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeToDeadLetter {
    /// All backoffs together, at the least.
    pub waits_least: Duration,
    /// All backoffs together, on average.
    pub waits_expected: Duration,
    /// All backoffs together, at the most.
    pub waits_most: Duration,
    /// The longest waits, and every run as long as the timeout lets it; `None` where there is no timeout.
    pub worst: Option<Duration>,
}

/// What is to be simulated of a backoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Simulation {
    failures: u16,
    runs: u32,
    messages: Option<u32>,
}

/// What a simulated backoff does after one failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SimulatedFailure {
    /// Which failure; 1 is the first.
    pub failure: u16,
    /// The wait after it: the least, the 1st, 50th and 99th percentile, the most.
    pub wait: [Duration; 5],
    /// The time since the first failure when the message is due again: the 1st, 50th and 99th percentile.
    pub since: [Duration; 3],
    /// The most messages that come back within one second.
    pub peak_1s: u64,
    /// The most messages that come back within a tenth of a second.
    pub peak_100ms: u64,
}

impl Simulation {
    /// Starts with the defaults: six failures in a row of 10,000 messages.
    pub fn new() -> Self {
        Self { failures: 6, runs: 10_000, messages: None }
    }

    /// Sets how many failures in a row, 1 to 1000.
    pub fn failures(mut self, failures: u16) -> Self {
        self.failures = failures;
        self
    }

    /// Sets how many messages are simulated, 1 to 1,000,000.
    pub fn runs(mut self, runs: u32) -> Self {
        self.runs = runs;
        self
    }

    /// Sets how many messages fail together, for the peaks. Default: as many as are simulated.
    pub fn messages(mut self, messages: u32) -> Self {
        self.messages = Some(messages);
        self
    }
}

impl Default for Simulation {
    fn default() -> Self {
        Self::new()
    }
}

impl Vtq {
    /// Simulates what a backoff does to many messages that fail together: one answer for each failure.
    ///
    /// The policy is as it stands in SQL; what it leaves out is the default's. Ten million waits at the most.
    ///
    /// # SQL
    /// `sql/backoff.sql`
    pub async fn simulate_backoff(
        &self,
        policy: &Map<String, Value>,
        simulation: Simulation,
    ) -> Result<Vec<SimulatedFailure>> {
        simulate_backoff(self.any().await?, policy, simulation).await
    }
}

/// Looks for contradictions and doubts.
pub(crate) async fn lint<C: Caller>(
    client: &C,
    queue: &QueueName,
    drain: Option<Duration>,
    deadline: Option<Duration>,
) -> Result<Vec<Finding>> {
    let (drain, deadline) = (drain.map(Interval), deadline.map(Interval));
    let what = format!("lint queue `{queue}`");
    let rows = call::rows(client, &what, crate::sql::LINT, &[&queue.as_str(), &drain, &deadline]).await?;
    let finding = |row| {
        Ok(Finding {
            severity: Severity::of(&column::<String>(row, "severity", &what)?),
            setting: column(row, "setting", &what)?,
            says: column(row, "says", &what)?,
        })
    };
    rows.iter().map(finding).collect()
}

/// Works out how long a message that always fails takes to the dead letters.
pub(crate) async fn time_to_dead_letter<C: Caller>(
    client: &C,
    queue: &QueueName,
) -> Result<TimeToDeadLetter> {
    let what = format!("work out how long messages of queue `{queue}` take to the dead letters");
    let row = call::row(client, &what, crate::sql::TIME_TO_DLQ, &[&queue.as_str()]).await?;
    let length = |name: &str| column::<Interval>(&row, name, &what).map(|Interval(length)| length);
    Ok(TimeToDeadLetter {
        waits_least: length("waits_least")?,
        waits_expected: length("waits_expected")?,
        waits_most: length("waits_most")?,
        worst: column::<Option<Interval>>(&row, "worst", &what)?.map(|Interval(length)| length),
    })
}

/// Simulates a backoff.
async fn simulate_backoff(
    shard: Vtq,
    policy: &Map<String, Value>,
    simulation: Simulation,
) -> Result<Vec<SimulatedFailure>> {
    let policy = payload::encode("policy", policy)?;
    let failures = i32::from(simulation.failures);
    let runs = i32::try_from(simulation.runs).unwrap_or(i32::MAX);
    let messages = simulation.messages.map(i64::from);
    let params: Params<'_> = &[&Json(&policy), &failures, &runs, &messages];
    let what = "simulate a backoff";
    let rows = shard.rows(what, crate::sql::SIMULATE_BACKOFF, params).await?;
    let failure = |row| {
        let length = |name: &str| column::<Interval>(row, name, what).map(|Interval(length)| length);
        let count = |name: &str| column::<i64>(row, name, what).map(|count| count.max(0).unsigned_abs());
        Ok(SimulatedFailure {
            failure: u16::try_from(column::<i32>(row, "failure", what)?).unwrap_or(u16::MAX),
            wait: [
                length("wait_least")?,
                length("wait_p1")?,
                length("wait_p50")?,
                length("wait_p99")?,
                length("wait_most")?,
            ],
            since: [length("since_p1")?, length("since_p50")?, length("since_p99")?],
            peak_1s: count("peak_1s")?,
            peak_100ms: count("peak_100ms")?,
        })
    };
    rows.iter().map(failure).collect()
}
