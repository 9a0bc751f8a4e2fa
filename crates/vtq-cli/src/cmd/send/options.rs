//! Turns the flags of `vtq send` into the library's options.

use vtq::{OnConflict, SendOptions, UniqueScope, UniqueUntil, Vtq};

use crate::args::header::headers;
use crate::args::send::{self, KeyArgs, OptionArgs};
use crate::support::clock::from_now;

/// Converts the flags that do not need the database's clock. [`expiring`] adds the others.
pub(super) fn options(args: &OptionArgs) -> anyhow::Result<SendOptions> {
    let mut options = SendOptions::new().headers(headers(&args.header, args.kind.as_deref())?);
    if let Some(delay) = args.delay {
        options = options.delay(delay);
    }
    if let Some(at) = args.at {
        options = options.visible_at(at);
    }
    if let Some(priority) = args.priority {
        options = options.priority(priority);
    }
    if let Some(max_attempts) = args.max_attempts {
        options = options.max_attempts(max_attempts);
    }
    if let Some(backoff) = &args.backoff {
        options = options.backoff_json(backoff.clone());
    }
    if let Some(timeout) = args.timeout {
        options = options.timeout(timeout);
    }
    if let Some(at) = args.expires_at {
        options = options.expires_at(at);
    }
    if let Some(at) = args.retry_until {
        options = options.retry_until(at);
    }
    Ok(options)
}

pub(super) fn keys(mut options: SendOptions, args: &KeyArgs) -> SendOptions {
    if let Some(key) = &args.unique_key {
        options = options.unique_key(key);
    }
    if let Some(scope) = args.unique_scope {
        options = options.unique_scope(match scope {
            send::UniqueScope::Kind => UniqueScope::Kind,
            send::UniqueScope::Queue => UniqueScope::Queue,
        });
    }
    if let Some(until) = args.unique_until {
        options = options.unique_until(match until {
            send::UniqueUntil::Done => UniqueUntil::Done,
            send::UniqueUntil::Started => UniqueUntil::Started,
        });
    }
    if let Some(duration) = args.unique_for {
        options = options.unique_for(duration);
    }
    if let Some(how) = args.on_conflict {
        options = options.on_conflict(match how {
            send::OnConflict::Skip => OnConflict::Skip,
            send::OnConflict::Replace => OnConflict::Replace,
            send::OnConflict::Error => OnConflict::Error,
        });
    }
    if let Some(duration) = args.max_wait {
        options = options.max_wait(duration);
    }
    if let Some(key) = &args.group_key {
        options = options.group_key(key);
    }
    if let Some(key) = &args.exclusive_key {
        options = options.exclusive_key(key);
    }
    options
}

/// Counts --expires-in and --retry-for from now, on the database's clock.
pub(super) async fn expiring(
    vtq: &Vtq,
    mut options: SendOptions,
    args: &OptionArgs,
) -> anyhow::Result<SendOptions> {
    if let Some(duration) = args.expires_in {
        options = options.expires_at(from_now(vtq, "--expires-in", duration).await?);
    }
    if let Some(duration) = args.retry_for {
        options = options.retry_until(from_now(vtq, "--retry-for", duration).await?);
    }
    Ok(options)
}
