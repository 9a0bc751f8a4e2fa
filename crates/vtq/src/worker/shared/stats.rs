//! This worker's statistics for each queue and job kind since it last sent them to the database.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use serde::{Serialize, Serializer};

use crate::worker::ending::Ending;

/// Buckets for each doubling of the duration, which makes percentiles accurate to 9 %; see `vtq._percentiles`.
const BUCKETS_PER_DOUBLING: f64 = 4.0;
/// The first bucket's upper bound is `2^-FIRST` seconds, about 0.125 ms.
const FIRST: f64 = 13.0;
/// The last bucket's bound is twelve days; it also counts longer durations.
const BUCKETS: usize = 133;
/// The flush interval in seconds. Flushes are aligned to the clock, so each minute gets exactly four.
const EVERY: u64 = 15;
/// How many flushes are skipped after the database rejects one. This amounts to one hour.
const SKIPPED_AFTER_REFUSAL: u32 = 240;
/// How many kinds of a queue one batch counts separately. It equals `vtq._max_kinds`.
const MAX_KINDS: usize = 100;
/// The same for all queues together, which bounds the duration of a flush.
const MAX_KINDS_IN_ALL_QUEUES: usize = 1000;
/// The longest kind that a send accepts, in characters. A plain `INSERT` can store a longer one.
const MAX_KIND_LENGTH: usize = 200;
/// The name under which the kinds beyond these limits are counted. No send accepts it as a kind.
const OTHER_KINDS: &str = "";

/// Durations, counted in logarithmic buckets.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Histogram(Vec<u64>);

impl Histogram {
    fn add(&mut self, duration: Duration) {
        let position = ((duration.as_secs_f64().log2() + FIRST) * BUCKETS_PER_DOUBLING).ceil();
        // The logarithm of a zero duration is minus infinity.
        let position = position.clamp(0.0, (BUCKETS - 1) as f64) as usize;
        if self.0.len() <= position {
            self.0.resize(position + 1, 0);
        }
        self.0[position] += 1;
    }
}

/// A delivery that has ended. `sql/core/timing.sql` defines the durations.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt {
    pub(crate) ending: Ending,
    pub(crate) waited: Duration,
    pub(crate) ran: Duration,
}

/// The counts and durations of some attempts.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Counts {
    done_ct: u64,
    failed_ct: u64,
    dead_ct: u64,
    waited: Histogram,
    waited_for: f64,
    ran: Histogram,
    ran_for: f64,
}

impl Counts {
    fn add(&mut self, Attempt { ending, waited, ran }: Attempt) {
        self.done_ct += u64::from(ending == Ending::Done);
        self.failed_ct += u64::from(ending == Ending::Retried);
        self.dead_ct += u64::from(ending == Ending::Dead);
        self.waited.add(waited);
        self.waited_for += waited.as_secs_f64();
        // The attempt continues in a later delivery, which includes this run time.
        if ending != Ending::GivenBack {
            self.ran.add(ran);
            self.ran_for += ran.as_secs_f64();
        }
    }
}

/// The statistics of one queue, in the format of `vtq._hand_in`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct QueueStats {
    queue: String,
    #[serde(flatten)]
    counts: Counts,
    /// The attempts of messages that have a kind.
    #[serde(serialize_with = "list_kinds")]
    kinds: HashMap<Box<str>, Counts>,
}

fn list_kinds<S: Serializer>(kinds: &HashMap<Box<str>, Counts>, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct KindStats<'a> {
        kind: &'a str,
        #[serde(flatten)]
        counts: &'a Counts,
    }
    serializer.collect_seq(kinds.iter().map(|(kind, counts)| KindStats { kind, counts }))
}

/// One batch of statistics for the database.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StatsBatch {
    /// Counts up, so that the database can detect a duplicate.
    pub(crate) sequence: i32,
    pub(crate) began: Instant,
    pub(crate) stats: Vec<QueueStats>,
}

/// The statistics of all queues.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    /// By the queue's index in `Shared::queues`.
    counting: Vec<QueueStats>,
    /// How many kinds `counting` has.
    kind_ct: usize,
    /// When the first attempt in `counting` was counted; `None` while there is none.
    began: Option<Instant>,
    /// The batch that was sent and is not confirmed yet.
    sent: Option<StatsBatch>,
    sequence: i32,
    /// The 15-second interval of the last try.
    tried_in: Option<u64>,
    /// How many intervals to skip before the next try.
    skip_ct: u32,
    was_refused: bool,
}

impl Stats {
    /// Makes room for the next index of `Shared::queues`.
    pub(crate) fn add_queue(&mut self, queue: &str) {
        self.counting.push(QueueStats { queue: queue.to_owned(), ..QueueStats::default() });
    }

    /// Counts an attempt for its queue and its kind.
    pub(crate) fn count(&mut self, queue: usize, kind: Option<&str>, attempt: Attempt) {
        match attempt.ending {
            Ending::Done | Ending::Retried | Ending::Dead | Ending::GivenBack => {}
            // It is not known how these ended, or another message replaces them.
            Ending::Superseded | Ending::LeaseLost | Ending::Unknown => return,
        }
        self.began.get_or_insert_with(Instant::now);
        let QueueStats { counts, kinds, .. } = &mut self.counting[queue];
        counts.add(attempt);
        let Some(kind) = kind else { return };
        if let Some(counts) = kinds.get_mut(kind) {
            return counts.add(attempt);
        }
        let has_room = kinds.len() - usize::from(kinds.contains_key(OTHER_KINDS)) < MAX_KINDS
            && self.kind_ct < MAX_KINDS_IN_ALL_QUEUES
            && kind.chars().nth(MAX_KIND_LENGTH).is_none();
        self.kind_ct += usize::from(has_room);
        kinds.entry(if has_room { kind } else { OTHER_KINDS }.into()).or_default().add(attempt);
    }

    /// Returns the batch to send now, if any: one every 15 s, or immediately with `is_end`. An unconfirmed batch is
    /// returned again unchanged, before any new one.
    pub(crate) fn due(&mut self, is_end: bool) -> Option<StatsBatch> {
        let quarter = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / EVERY;
        if self.tried_in.replace(quarter) == Some(quarter) && !is_end {
            return None;
        }
        if !is_end && self.skip_ct > 0 {
            self.skip_ct -= 1;
            return None;
        }
        if self.sent.is_none()
            && let Some(began) = self.began.take()
        {
            self.sequence += 1;
            self.kind_ct = 0;
            let all = self.counting.iter_mut();
            let stats =
                all.filter(|queue_stats| !queue_stats.counts.waited.0.is_empty()).map(|queue_stats| {
                    let next = QueueStats { queue: queue_stats.queue.clone(), ..QueueStats::default() };
                    std::mem::replace(queue_stats, next)
                });
            self.sent = Some(StatsBatch { sequence: self.sequence, began, stats: stats.collect() });
        }
        self.sent.clone()
    }

    /// Records that the database has received the batch.
    pub(crate) fn arrived(&mut self) {
        self.sent = None;
    }

    /// Records that the database rejected the statistics, and returns whether this is the first rejection.
    pub(crate) fn refused(&mut self) -> bool {
        self.skip_ct = SKIPPED_AFTER_REFUSAL;
        !std::mem::replace(&mut self.was_refused, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(ending: Ending) -> Attempt {
        Attempt { ending, waited: Duration::ZERO, ran: Duration::ZERO }
    }

    fn counted(ran: &[Duration]) -> Stats {
        let mut stats = Stats::default();
        stats.add_queue("idle");
        stats.add_queue("q");
        for ran in ran {
            stats.count(1, None, Attempt { ran: *ran, ..ended(Ending::Done) });
        }
        stats
    }

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_that_covers_it() {
        let position = |duration| {
            let mut histogram = Histogram::default();
            histogram.add(duration);
            histogram.0.len() - 1
        };

        assert_eq!([Duration::ZERO, Duration::from_micros(122)].map(position), [0, 0]);
        assert_eq!(
            [500, 1000, 1001, 1189, 1190].map(|ms| position(Duration::from_millis(ms))),
            [48, 52, 53, 53, 54]
        );
        assert_eq!(position(Duration::MAX), BUCKETS - 1);
    }

    #[test]
    fn batch_without_a_response_is_sent_again_unchanged() {
        let mut stats = counted(&[Duration::ZERO]);
        let first = stats.due(true).unwrap();
        stats.count(1, None, ended(Ending::Dead));

        assert_eq!(stats.due(true).as_ref(), Some(&first));
        stats.arrived();
        let second = stats.due(true).unwrap();

        assert_eq!((first.sequence, second.sequence), (1, 2));
        assert_eq!(
            (first.stats.len(), first.stats[0].counts.done_ct, first.stats[0].counts.dead_ct),
            (1, 1, 0)
        );
        assert_eq!((second.stats[0].counts.done_ct, second.stats[0].counts.dead_ct), (0, 1));
        stats.arrived();
        assert_eq!(stats.due(true), None);
    }

    #[test]
    fn kinds_beyond_the_limits_are_counted_together_until_the_next_batch() {
        let mut stats = Stats::default();
        (0..11).for_each(|queue| stats.add_queue(&queue.to_string()));
        for _ in 0..2 {
            stats.count(0, Some(&"é".repeat(201)), ended(Ending::Done));
            for (queue, kind) in (0..11).flat_map(|queue| (0..150).map(move |kind| (queue, kind))) {
                stats.count(queue, Some(&format!("{kind:é<200}")), ended(Ending::Done));
            }

            let batch = stats.due(true).unwrap();
            stats.arrived();

            let sizes = |queue: &QueueStats| (queue.kinds.len(), queue.kinds[OTHER_KINDS].done_ct);
            assert_eq!([0, 9, 10].map(|queue| sizes(&batch.stats[queue])), [(101, 51), (101, 50), (1, 150)]);
        }
    }

    #[test]
    fn suspended_delivery_has_only_a_wait_time() {
        let mut stats = counted(&[]);
        stats.count(1, None, ended(Ending::GivenBack));

        let expected = Counts { waited: Histogram(vec![1]), ..Counts::default() };
        assert_eq!(stats.due(true).unwrap().stats[0].counts, expected);
    }

    #[test]
    fn delivery_without_a_result_is_not_counted() {
        let mut stats = counted(&[]);
        for ending in [Ending::LeaseLost, Ending::Unknown, Ending::Superseded] {
            stats.count(1, Some("a"), ended(ending));
        }

        assert_eq!(stats.due(true), None);
    }
}
