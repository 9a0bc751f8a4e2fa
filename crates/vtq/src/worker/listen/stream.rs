//! Decides when a pause in the notifications calls for a test of the listener. It has no I/O, lock or clock.

use std::time::Duration;

use tokio::time::Instant;

/// A test after fewer notifications would double the statements of a sparse queue.
const MIN_LENGTH: u32 = 10;
const PAUSE: Duration = Duration::from_secs(2);

/// The notifications since the last pause.
#[derive(Debug, Default)]
pub(super) struct Stream {
    length: u32,
    ends_at: Option<Instant>,
}

impl Stream {
    pub(super) fn count(&mut self, now: Instant) {
        let continues = self.ends_at.is_some_and(|end| now < end);
        self.length = if continues { self.length.saturating_add(1) } else { 1 };
        self.ends_at = Some(now + PAUSE);
    }

    pub(super) fn test_at(&self) -> Option<Instant> {
        self.ends_at.filter(|_| self.length >= MIN_LENGTH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_a_long_stream_causes_a_test() {
        for (count, gap, is_tested) in [(10, PAUSE / 2, true), (9, PAUSE / 2, false), (100, PAUSE, false)] {
            let (mut stream, start) = (Stream::default(), Instant::now());

            (1..=count).for_each(|number| stream.count(start + gap * number));

            assert_eq!(stream.test_at(), is_tested.then(|| start + gap * count + PAUSE));
        }
    }
}
