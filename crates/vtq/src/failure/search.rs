//! Searches an error's causes, including those that appear only during a search.

use std::cell::Cell;
use std::error::Error as StdError;

use crate::error::causes;

thread_local! {
    static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether [`find`] is running. Every failure then returns its report as its source.
///
/// If it always did, a plain failure would not be its own root cause, and its printed chain would have another line.
pub(super) fn is_running() -> bool {
    IS_RUNNING.get()
}

/// Returns the outermost cause of a type.
pub(super) fn find<'a, T: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    IS_RUNNING.set(true);
    let found = causes(error).find_map(|cause| cause.downcast_ref::<T>());
    IS_RUNNING.set(false);
    found
}
