//! Keeps a type with keys from running published messages. The database copies those, and cannot compute the keys.

use std::any::type_name;
use std::panic::catch_unwind;

use super::{Job, JobKeys, sample};
use crate::error::{Error, Result};
use crate::failure::Failure;

/// Rejects the subscription of a type that implements `job_keys`.
pub(super) fn check_type<J: Job>() -> Result<()> {
    match declares_keys::<J>() {
        Some(true) => Err(Error::invalid(problem::<J>())),
        Some(false) | None => Ok(()),
    }
}

/// Rejects a published job with keys, if [`check_type`] cannot examine its type.
pub(super) fn check_job<J: Job>(job: &J) -> Result<(), Failure> {
    let JobKeys { keys, .. } = job.job_keys();
    if keys != JobKeys::new().keys && declares_keys::<J>().is_none() {
        return Err(Failure::permanent(problem::<J>()));
    }
    Ok(())
}

/// Returns `None` if no value of the type can be made up.
fn declares_keys<J: Job>() -> Option<bool> {
    let job = catch_unwind(sample::of::<J>).ok()??;
    // The default method never panics.
    let keys = catch_unwind(std::panic::AssertUnwindSafe(|| job.job_keys()));
    Some(!keys.is_ok_and(|keys| keys.is_undeclared))
}

fn problem<J: Job>() -> String {
    format!(
        "job type `{}` declares job_keys, but a subscription cannot compute keys: subscribe a type without them, \
         which enqueues this one",
        type_name::<J>()
    )
}
