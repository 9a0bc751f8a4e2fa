//! Tracks the fixed addresses that handler processes bind, such as a health port. The caller supplies the time.
//!
//! A *conflict* is an `EADDRINUSE` for an address that another process of the worker holds. Only conflicts end the
//! overlap of processes, because those with a range of ports or `SO_REUSEPORT` can run side by side.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// An application that catches a conflict in order to exit does so within this time.
pub(super) const EXIT_WITHIN: Duration = Duration::from_secs(3);
/// An application that replaces the error with its own does so within this time.
const RETHROW_WITHIN: Duration = Duration::from_millis(100);
/// The limit for each process. Its servers come first, and its jobs may bind any number of temporary sockets.
const MAX_ADDRESSES: usize = 32;
const MAX_VACANCIES: usize = 8 * MAX_ADDRESSES;

#[derive(Debug, Default)]
pub(super) struct Ports {
    processes: HashMap<u64, Addresses>,
    /// The addresses whose holders have ended, the latest first.
    vacancies: VecDeque<Vacancy>,
    /// The addresses that the application binds by itself once they are free.
    retried: Vec<String>,
    /// Whether a process that has since ended has survived a conflict.
    had_survivor: bool,
}

#[derive(Debug, Default)]
struct Addresses {
    held: Vec<String>,
    refused: HashMap<String, Refusal>,
}

#[derive(Debug)]
struct Refusal {
    at: Instant,
    is_conflict: bool,
}

#[derive(Debug)]
struct Vacancy {
    address: String,
    /// How many addresses its holder had. A process with as many has found another one.
    held_ct: usize,
}

/// What is known about the cause of a process's end.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cause<'a> {
    /// It has not handled the `EADDRINUSE` for this address.
    InUse(&'a str),
    /// It has exited by itself, and has reported no error.
    Unknown,
    /// It has reported another error.
    Error {
        at: Instant,
    },
    Signal,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Holder {
    Sibling(String),
    OtherProgram(String),
}

impl Ports {
    pub(super) fn bind(&mut self, process: u64, address: String) {
        self.vacancies.retain(|vacancy| vacancy.address != address);
        // The frames of two processes can be read in either order.
        for refusal in self.processes.values_mut().filter_map(|other| other.refused.get_mut(&address)) {
            refusal.is_conflict = true;
        }
        let own = self.processes.entry(process).or_default();
        if own.refused.remove(&address).is_some() {
            remember(&mut self.retried, address.clone());
        }
        remember(&mut own.held, address);
    }

    pub(super) fn refuse(&mut self, process: u64, address: String, now: Instant) {
        let is_conflict = self.is_held(&address);
        let own = self.processes.entry(process).or_default();
        if !own.held.contains(&address) && own.refused.len() < MAX_ADDRESSES {
            own.refused.entry(address).or_insert(Refusal { at: now, is_conflict });
        }
    }

    pub(super) fn is_held(&self, address: &str) -> bool {
        self.processes.values().flat_map(|process| &process.held).any(|held| held == address)
    }

    /// Records that a process has outlived a conflict by [`EXIT_WITHIN`].
    pub(super) fn set_survived(&mut self) {
        self.had_survivor = true;
    }

    /// Returns whether the application is known to keep running after a conflict.
    pub(super) fn survives_conflicts(&self, now: Instant) -> bool {
        let mut refusals = self.processes.values().flat_map(|process| process.refused.values());
        self.had_survivor || refusals.any(|refusal| refusal.is_conflict && now >= refusal.at + EXIT_WITHIN)
    }

    /// Removes a process. Returns who holds the address whose refusal has ended it, if one has.
    pub(super) fn remove(&mut self, process: u64, cause: Cause<'_>, now: Instant) -> Option<Holder> {
        self.had_survivor = self.survives_conflicts(now);
        let Addresses { held, refused } = self.processes.remove(&process)?;
        for address in &held {
            if !self.is_held(address) {
                self.vacancies.push_front(Vacancy { address: address.clone(), held_ct: held.len() });
            }
        }
        self.vacancies.truncate(MAX_VACANCIES);
        let explains = |address: &str, refusal: &Refusal| match cause {
            Cause::InUse(fatal) => address == fatal,
            Cause::Unknown => !self.had_survivor,
            Cause::Error { at } => !self.had_survivor && at < refusal.at + RETHROW_WITHIN,
            Cause::Signal => false,
        };
        let explanations = refused.into_iter().filter(|(address, refusal)| explains(address, refusal));
        let (address, refusal) = explanations.max_by_key(|(_, refusal)| refusal.is_conflict)?;
        Some(if refusal.is_conflict { Holder::Sibling(address) } else { Holder::OtherProgram(address) })
    }

    /// Returns an address that is free again, and that all these processes have given up on. It does so only once.
    pub(super) fn take_lost(&mut self, processes: &[u64]) -> Option<String> {
        let is_lost = |vacancy: &Vacancy| {
            let lacks = |own: &Addresses| {
                own.refused.contains_key(&vacancy.address) && own.held.len() < vacancy.held_ct
            };
            !self.retried.contains(&vacancy.address)
                && processes.iter().all(|id| self.processes.get(id).is_some_and(lacks))
        };
        let position = self.vacancies.iter().position(is_lost)?;
        self.vacancies.remove(position).map(|vacancy| vacancy.address)
    }
}

fn remember(addresses: &mut Vec<String>, address: String) {
    if addresses.len() < MAX_ADDRESSES && !addresses.contains(&address) {
        addresses.push(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: &str = "tcp:8080";

    /// Process 1 holds the port, and process 2 has just been refused it.
    fn conflict() -> (Ports, Instant) {
        let mut ports = Ports::default();
        let now = Instant::now();
        ports.bind(1, PORT.into());
        ports.refuse(2, PORT.into(), now);
        (ports, now)
    }

    #[test]
    fn conflict_explains_its_own_error_and_a_prompt_exit() {
        for (cause, after, is_explained) in [
            (Cause::InUse(PORT), EXIT_WITHIN, true),
            (Cause::InUse("tcp:9"), Duration::ZERO, false),
            (Cause::Unknown, Duration::ZERO, true),
            (Cause::Unknown, EXIT_WITHIN, false),
            (Cause::Signal, Duration::ZERO, false),
        ] {
            let (mut ports, now) = conflict();

            assert_eq!(ports.remove(2, cause, now + after).is_some(), is_explained, "{cause:?} {after:?}");
        }
    }

    #[test]
    fn conflict_explains_another_error_only_if_that_follows_immediately() {
        for (after, is_explained) in [(Duration::ZERO, true), (RETHROW_WITHIN, false)] {
            let (mut ports, now) = conflict();

            assert_eq!(
                ports.remove(2, Cause::Error { at: now + after }, now + after).is_some(),
                is_explained
            );
        }
    }

    #[test]
    fn exit_is_a_crash_if_another_process_has_survived_the_conflict() {
        let (mut ports, now) = conflict();
        ports.refuse(3, PORT.into(), now + EXIT_WITHIN);

        assert_eq!(ports.remove(3, Cause::Unknown, now + EXIT_WITHIN), None);
    }

    #[test]
    fn address_of_another_program_or_of_the_process_itself_is_no_conflict() {
        let (mut ports, now) = conflict();
        ports.refuse(1, PORT.into(), now);
        ports.refuse(3, "tcp:9".into(), now);

        assert_eq!(ports.remove(3, Cause::InUse("tcp:9"), now), Some(Holder::OtherProgram("tcp:9".into())));
        assert_eq!(ports.remove(1, Cause::InUse(PORT), now), None);
    }

    #[test]
    fn address_is_lost_once_after_its_holder_has_ended() {
        let (mut ports, now) = conflict();
        assert_eq!(ports.take_lost(&[2]), None);

        ports.remove(1, Cause::Signal, now);

        assert_eq!(ports.take_lost(&[2, 3]), None, "process 3 may still bind it");
        assert_eq!([ports.take_lost(&[2]), ports.take_lost(&[2])], [Some(PORT.into()), None]);
    }

    #[test]
    fn process_that_has_found_another_port_has_lost_none() {
        let (mut ports, now) = conflict();
        ports.bind(2, "tcp:8081".into());

        ports.remove(1, Cause::Signal, now);

        assert_eq!(ports.take_lost(&[2]), None);
    }

    #[test]
    fn application_that_retries_is_left_to_do_so() {
        let (mut ports, now) = conflict();
        ports.remove(1, Cause::Signal, now);
        ports.bind(2, PORT.into());
        ports.refuse(3, PORT.into(), now);

        ports.remove(2, Cause::Signal, now);

        assert_eq!(ports.take_lost(&[3]), None);
    }
}
