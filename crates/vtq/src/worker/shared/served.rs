//! The engine's state for each of its queues.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::name::QueueName;
use crate::worker::builder::Settings;
use crate::worker::event::WorkerEvent;
use crate::worker::log::Events;
use crate::worker::mutex::lock;
use crate::worker::shared::breaker::Breaker;
use crate::worker::shared::wake::News;

/// A queue that this worker processes, with its settings.
#[derive(Debug)]
pub(crate) struct ServedQueue {
    pub(crate) name: QueueName,
    pub(crate) source: Source,
    /// Whether the queue is processed now. A queue that a pattern has matched is removed when it no longer exists.
    pub(super) is_current: AtomicBool,
    /// The channel on which its senders notify.
    pub(crate) channel: String,
    pub(crate) setting: Mutex<QueueSetting>,
    pub(crate) breaker: Mutex<Breaker>,
    /// Since when its outcomes cannot be recorded, and the SQLSTATE of the last error.
    pub(crate) outcome_error: Mutex<Option<(Instant, Option<String>)>>,
    /// How many of its deliveries have ended.
    pub(crate) ended_ct: AtomicU64,
    /// The [`News`] since the last read, as a bit set.
    news: AtomicU8,
}

/// The entry of a worker pool that selects a queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Source {
    /// The pool's index in `Shared::capsules`.
    pub(crate) capsule: usize,
    /// The entry's position in the pool's list. Lower ranks are read first.
    pub(crate) rank: usize,
    pub(crate) is_pattern: bool,
}

/// The settings of a queue that the engine needs.
#[derive(Debug, Clone, Default)]
pub(crate) struct QueueSetting {
    pub(crate) visibility_timeout: Duration,
    pub(crate) priorities: Vec<i16>,
    /// The number of workers that process the queue.
    pub(crate) workers: u32,
    /// How many of them have started before this one.
    pub(crate) older_workers: u32,
    pub(crate) max_in_flight: Option<usize>,
    pub(crate) has_rate_limit: bool,
    pub(crate) max_unstarted: Option<i32>,
    pub(crate) pause: Option<Pause>,
    /// The queue option `circuit_breaker`.
    pub(crate) has_breaker: bool,
    /// Whether any worker has published an open circuit breaker for it.
    pub(crate) is_breaker_open: bool,
}

/// The details of a paused queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pause {
    pub(crate) until: Option<DateTime<Utc>>,
    pub(crate) reason: Option<String>,
}

impl ServedQueue {
    pub(crate) fn new(name: QueueName, source: Source, setting: QueueSetting) -> Self {
        Self {
            channel: name.channel(),
            name,
            source,
            is_current: AtomicBool::default(),
            setting: Mutex::new(setting),
            breaker: Mutex::default(),
            outcome_error: Mutex::default(),
            ended_ct: AtomicU64::default(),
            news: AtomicU8::default(),
        }
    }

    pub(crate) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, news: News) {
        self.news.fetch_or(news as u8, Ordering::SeqCst);
    }

    pub(crate) fn take_news(&self) -> impl Iterator<Item = News> {
        let bits = self.news.swap(0, Ordering::SeqCst);
        News::ALL.into_iter().filter(move |news| bits & *news as u8 != 0)
    }

    /// Returns the number of the queue's workers, and this one's position. Different queues prefer different workers.
    pub(crate) fn workers_and_rank(&self) -> (u32, u32) {
        let setting = lock(&self.setting);
        let offset: u32 = self.name.as_str().bytes().map(u32::from).sum();
        (setting.workers, setting.older_workers.saturating_add(offset) % setting.workers.max(1))
    }

    /// Whether the worker's settings and the queue's options both allow the circuit breaker to open.
    pub(crate) fn has_breaker(&self, settings: &Settings) -> bool {
        settings.has_breaker && !settings.is_once && lock(&self.setting).has_breaker
    }

    /// Resets the circuit breaker without a success. If it was open, emits an event.
    pub(crate) fn close_breaker(&self, events: &Events) {
        let Some(after) = lock(&self.breaker).reset(Instant::now()) else { return };
        events.emit(WorkerEvent::QueueGoesOn { queue: self.name.clone(), after });
    }

    /// Emits an event if the queue's pause differs from `before`.
    pub(crate) fn emit_pause(&self, before: Option<Pause>, events: &Events) {
        let now = lock(&self.setting).pause.clone();
        if now == before {
            return;
        }
        let queue = self.name.clone();
        events.emit(match now {
            Some(Pause { until, reason }) => WorkerEvent::QueuePaused { queue, until, reason },
            None => WorkerEvent::QueueResumed { queue },
        });
    }
}
