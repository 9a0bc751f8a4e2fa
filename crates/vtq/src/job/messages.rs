//! Converts jobs to messages and options. Every way to enqueue a job gets its kind, its keys and its defaults here.

use std::any::type_name;
use std::borrow::Cow;
use std::slice::from_ref;

use super::{Job, kindless, published};
use crate::error::{Error, Result};
use crate::message::KIND_HEADER;
use crate::queue::send::description::given_options;
use crate::queue::send::{Keys, Outgoing, SendOptions};

/// The options that everything with a stored message can apply.
const DELIVERY_OPTIONS: [&str; 4] = ["priority", "max_attempts", "backoff", "timeout"];

/// Prepares the send of one job. `given` are the options of the call.
pub(super) fn one<'a, J: Job>(job: &J, given: &'a SendOptions) -> Result<(Outgoing, Cow<'a, SendOptions>)> {
    let message = message(job, given)?;
    let options = options::<J>(J::send_defaults(), given, from_ref(&message));
    Ok((message, options))
}

/// Prepares the send of several jobs.
pub(super) fn many<'a, J: Job>(
    jobs: &[J],
    given: &'a SendOptions,
) -> Result<(Vec<Outgoing>, Cow<'a, SendOptions>)> {
    let messages = messages(jobs, given)?;
    let options = options::<J>(J::send_defaults(), given, &messages);
    Ok((messages, options))
}

/// Prepares the send of a batch's members, or of a step's children.
pub(crate) fn members<J: Job>(jobs: &[J], given: &SendOptions) -> Result<(Vec<Outgoing>, SendOptions)> {
    let messages = messages(jobs, given)?;
    let options = options::<J>(defaults_without_result::<J>(), given, &messages);
    Ok((messages, options.into_owned()))
}

/// Something that stores options, and sends messages with them later.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sender {
    Schedule,
    FollowUp,
    Subscription,
}

impl Sender {
    /// Returns the options and the keys to store for a job, without its kind. A subscription has no job.
    pub(crate) fn options<J: Job>(self, job: Option<&J>) -> Result<SendOptions> {
        kindless::note(J::QUEUE, J::KIND);
        let mut options = defaults_without_result::<J>();
        options.keys = job.map_or_else(Keys::default, |job| job.job_keys().keys).or(options.keys);
        if options.keys.unique.is_none() {
            options.remove_unique_options();
        }
        let accepted = [&DELIVERY_OPTIONS[..], self.further_options()].concat();
        let headers = (!options.headers.is_empty()).then_some("headers");
        let declared: Vec<_> = given_options(&options).map(|(name, _)| name).chain(headers).collect();
        if let Some(option) = declared.iter().find(|name| !accepted.contains(name)) {
            return Err(Error::invalid(format!(
                "job type `{}` declares {option}, but {} accepts only {}",
                type_name::<J>(),
                self.name(),
                accepted.join(", ")
            )));
        }
        if matches!(self, Self::Subscription) {
            published::check_type::<J>()?;
        }
        Ok(options)
    }

    fn further_options(self) -> &'static [&'static str] {
        match self {
            Self::Schedule => &["headers", "delay", "unique_key", "group_key", "exclusive_key"],
            Self::FollowUp => &["headers"],
            Self::Subscription => &[],
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Schedule => "a schedule",
            Self::FollowUp => "a follow-up",
            Self::Subscription => "a subscription",
        }
    }
}

/// For a caller that does not learn the job's ID, and so cannot fetch its result.
fn defaults_without_result<J: Job>() -> SendOptions {
    let mut defaults = J::send_defaults();
    defaults.keep_result = None;
    defaults
}

fn message<J: Job>(job: &J, given: &SendOptions) -> Result<Outgoing> {
    // A message's own keys would take precedence over the call's.
    Ok(Outgoing { keys: job.job_keys().keys.except(&given.keys), ..Outgoing::new(job)? })
}

fn messages<J: Job>(jobs: &[J], given: &SendOptions) -> Result<Vec<Outgoing>> {
    jobs.iter().enumerate().map(|(at, job)| message(job, given).map_err(|error| error.at(at))).collect()
}

/// Combines the options of a call with the type's defaults and its kind.
fn options<'a, J: Job>(
    mut defaults: SendOptions,
    given: &'a SendOptions,
    messages: &[Outgoing],
) -> Cow<'a, SendOptions> {
    kindless::note(J::QUEUE, J::KIND);
    let mut options = Cow::Borrowed(given);
    if defaults != SendOptions::new() {
        let keys = messages.iter().map(|message| &message.keys);
        let has_unique_key = keys.chain([&given.keys, &defaults.keys]).any(|keys| keys.unique.is_some());
        // A type may give only some of its jobs a unique key.
        if !has_unique_key {
            defaults.remove_unique_options();
        }
        options = Cow::Owned(given.clone().or(defaults));
    }
    match J::KIND {
        Some(kind) => Cow::Owned(options.into_owned().header(KIND_HEADER, kind)),
        None => options,
    }
}
