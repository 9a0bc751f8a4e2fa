//! Rejects job types that declare different options for one queue.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::error::{Error, Result};
use crate::queue::options::QueueOptions;

/// The options of each job type, by database and queue.
type Declared = BTreeMap<(String, &'static str), BTreeMap<&'static str, QueueOptions>>;

static DECLARED: Mutex<Declared> = Mutex::new(BTreeMap::new());

/// Records the options of a job type, unless another type of this process declares another value for one of them.
pub(super) fn record(
    database: String,
    queue: &'static str,
    job: &'static str,
    options: &QueueOptions,
) -> Result<()> {
    let mut declared = DECLARED.lock().unwrap_or_else(PoisonError::into_inner);
    let types = declared.entry((database, queue)).or_default();
    for (other, earlier) in types.iter().filter(|(other, _)| **other != job) {
        for (option, value) in &options.0 {
            if let Some(earlier) = earlier.0.get(option).filter(|earlier| *earlier != value) {
                return Err(Error::invalid(format!(
                    "job type `{job}` declares {option} {value} for queue `{queue}`, but `{other}` declares {earlier}: \
                     the types of a queue share its `options`. Declare the options of one type in `send_defaults`"
                )));
            }
        }
    }
    types.insert(job, options.clone());
    Ok(())
}
