//! A flight sends the claims of several queues together, so that they share one round trip. Each is still its own transaction.
//!
//! Only ordinary reads without a backlog join one. A worker pool's queues join together only if they have the same priority,
//! because a lower one must not take the slots of a higher one.

use std::collections::HashSet;
use std::time::Instant;

use futures_util::future::join_all;

use crate::client::CachingClient;
use crate::worker::fetch::fetcher::{Fetcher, Flights};
use crate::worker::fetch::planner::Read;
use crate::worker::fetch::reader::Travel;

/// The fewest messages that a read asks for if it shares its pool. With one, each message would look like a backlog.
const MIN_SHARE: usize = 2;
/// This limits how long locked queues can delay the others.
const MAX_SEATS: usize = 25;

/// A read, and how many messages it may take.
type Seat = (Read, usize);

impl Fetcher<'_> {
    /// Sends flights while several reads can join one.
    pub(super) async fn fly(&mut self) -> Flights {
        let mut flights = Flights::default();
        while self.seats(&flights.seated).len() > 1 && !self.shared.stop.is_cancelled() {
            self.session.close_if_large();
            let Some(client) = self.connect().await else { break };
            self.send_flight(&client, &mut flights).await;
        }
        flights
    }

    /// Divides the free capacity among the due reads that can join a flight.
    fn seats(&self, seated: &HashSet<usize>) -> Vec<Seat> {
        let rank = |read: &Read| self.shared.queues[read.queue].source.rank;
        let can_join = |read: &Read| {
            !read.is_in_series
                && !self.needs_probe(*read)
                && self.readers[read.queue].is_ordinary(&self.session)
        };
        let mut free_process_ct = self.shared.free_process_ct().unwrap_or(usize::MAX);
        let mut seats = Vec::new();
        for capsule in self.capsules_in_turn() {
            let mut reads = self.planner.due_reads(self.orders[capsule].queues(), Instant::now());
            let has_one_rank = reads.first().map(rank) == reads.last().map(rank);
            reads.retain(|read| !seated.contains(&read.queue));
            if reads.is_empty() || !has_one_rank || !reads.iter().all(can_join) {
                continue;
            }
            let room = self.room(capsule).min(free_process_ct);
            if room == 0 {
                continue;
            }
            reads.truncate((room / MIN_SHARE).max(1));
            let share = room / reads.len();
            free_process_ct -= share * reads.len();
            seats.extend(reads.into_iter().map(|read| (read, share)));
        }
        seats.truncate(MAX_SEATS);
        seats
    }

    async fn send_flight(&mut self, client: &CachingClient, flights: &mut Flights) {
        self.note_try();
        // After an outage, the reads begin with renewals, and can no longer join.
        let seats = self.seats(&flights.seated);
        flights.seated.extend(seats.iter().map(|(read, _)| read.queue));
        let mut readers: Vec<_> = self.readers.iter_mut().map(Some).collect();
        let mut claims = Vec::new();
        for &(read, room) in &seats {
            let reader = readers[read.queue].take().expect("a queue has one seat");
            claims.push(reader.read(&self.session, client, read, room, Travel::InFlight));
        }
        let answers = join_all(claims).await;

        // The other answers have waited behind the first.
        if let Some(Ok(Some(first))) = answers.first() {
            self.session.round_trip.note(first.took, Instant::now());
        }
        let (mut reports, mut errors) = (Vec::new(), Vec::new());
        for ((read, _), answer) in seats.into_iter().zip(answers) {
            match answer {
                Ok(answer) => reports.extend(answer.map(|answer| (read, answer.report))),
                Err(error) => errors.push((read.queue, error)),
            }
        }
        for &(read, report) in &reports {
            flights.found += report.found;
            flights.answered.insert(read.queue);
            self.after_read(read, report);
            if report.found > 0 {
                self.pass_turn(read.queue);
            }
        }
        for (queue, error) in errors {
            flights.answered.insert(queue);
            self.back_off(queue, error).await;
            if self.session.open().is_none() {
                // The other errors belong to the same outage.
                break;
            }
        }
        for &(read, report) in &reports {
            self.sweep_if_due(read, report).await;
        }
    }
}
