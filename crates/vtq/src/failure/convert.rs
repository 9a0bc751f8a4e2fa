//! Converts any error into a `Failure`.

use std::error::Error as StdError;
use std::fmt::{self, Write as _};
use std::io;
use std::marker::PhantomData;

use tokio_postgres::error::DbError;

use super::{Failure, Report, clean, search, type_name};
use crate::error::{Error, causes, join_causes};

type Boxed = Box<dyn StdError + Send + Sync>;

/// Converts any error. `Failure` is an error too, so this would overlap with the standard `From<T> for T`. The `Unpin`
/// bound prevents that: nearly every error is `Unpin`, and the `impl` below makes `Failure` the exception.
impl<E: Into<Boxed> + Unpin> From<E> for Failure {
    fn from(error: E) -> Self {
        convert(error.into(), &type_name::of::<E>())
    }
}

/// Makes `Failure` `!Unpin` on stable Rust. An explicit `impl` replaces the automatic one, and its bound never holds
/// because nothing implements `Met`. The lifetime stops the compiler from rejecting the bound as trivially false.
///
/// This affects only a user's error that contains a `Failure`: it must implement `Unpin` explicitly, as the diagnostic
/// below explains.
impl<'a> Unpin for Failure where Never<'a>: Met {}

struct Never<'a>(PhantomData<&'a ()>);

#[diagnostic::on_unimplemented(
    message = "an error type that contains a `vtq::Failure` needs `impl Unpin for ThatError {{}}`",
    label = "an error type that contains a `vtq::Failure` needs `impl Unpin for ThatError {{}}`"
)]
trait Met {}

/// Converts a boxed error. `given` is the name of its type before it was boxed.
fn convert(error: Boxed, given: &str) -> Failure {
    let error = match error.downcast::<Failure>() {
        Ok(failure) => return *failure,
        Err(error) => error,
    };
    // A `Report` in the chain carries metadata, and is not part of the message.
    let message = join_causes(causes(&*error).filter(|cause| !cause.is::<Report>()));
    let found = search::find::<Report>(&*error);
    let mut failure = found.map_or_else(|| Failure::new(""), |report| Failure(Box::new(report.clone())));
    let record = &mut failure.0.error;
    record.message = Some(clean(&message));
    record.class = record.class.take().or_else(|| class(&*error, given).map(|class| clean(&class)));
    record.code = record.code.take().or_else(|| causes(&*error).find_map(code).map(str::to_owned));
    record.detail = record.detail.take().or_else(|| backtrace(&*error).map(|trace| clean(&trace)));
    failure
}

/// Returns the SQLSTATE of the cause that sqlx attaches to a database error.
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
macro_rules! sqlx_code {
    ($sqlx:ident, $error:ident) => {
        $error
            .downcast_ref::<Box<dyn $sqlx::error::DatabaseError>>()
            .and_then(|answer| answer.try_downcast_ref::<$sqlx::postgres::PgDatabaseError>())
            .map(|answer| answer.code())
    };
}

/// Returns the SQLSTATE of a database error.
fn code<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a str> {
    #[cfg(feature = "sqlx-0_8")]
    if let Some(code) = sqlx_code!(sqlx_0_8, error) {
        return Some(code);
    }
    #[cfg(feature = "sqlx-0_9")]
    if let Some(code) = sqlx_code!(sqlx_0_9, error) {
        return Some(code);
    }
    match error.downcast_ref::<DbError>() {
        Some(answer) => Some(answer.code().code()),
        None => error.downcast_ref::<Error>().and_then(Error::code),
    }
}

/// Returns the error's type name. For a string or a type-erased error it uses the first recognisable cause, if
/// any.
fn class(error: &(dyn StdError + 'static), given: &str) -> Option<String> {
    const ANY_ERROR: [&str; 3] = ["anyhow::Error", "eyre::Report", "miette::eyreish::Report"];
    const ANY_ERROR_OR_TEXT: [&str; 4] =
        ["alloc::boxed::Box<dyn ", "&", "alloc::string::String", "alloc::borrow::Cow<"];
    let says_nothing =
        ANY_ERROR.contains(&given) || ANY_ERROR_OR_TEXT.iter().any(|start| given.starts_with(start));
    if !says_nothing {
        return Some(given.to_owned());
    }
    causes(error).find_map(|cause| known_type(cause).or_else(|| type_by_debug(cause)))
}

/// Recognises by downcast the common types whose `Debug` calls them just `Error`.
fn known_type(error: &(dyn StdError + 'static)) -> Option<String> {
    fn is<T: StdError + 'static>(error: &(dyn StdError + 'static)) -> Option<String> {
        error.is::<T>().then(type_name::of::<T>)
    }
    let all = [is::<io::Error>, is::<tokio_postgres::Error>, is::<serde_json::Error>, is::<Error>];
    // A server error is always wrapped in a driver error.
    let answer = || error.is::<DbError>().then(type_name::of::<tokio_postgres::Error>);
    all.iter().find_map(|is| is(error)).or_else(answer)
}

/// Reads the type name from the start of derived `Debug` output: `Name`, `Name(` or `Name {`. For an enum, this is the
/// variant name.
///
/// It uses `{:#?}`, the only form in which `anyhow::Error` shows its inner error.
fn type_by_debug(error: &(dyn StdError + 'static)) -> Option<String> {
    /// Names too generic to be a class. The contexts of `anyhow` and `eyre` are called `Error`.
    const EMPTY: [&str; 5] = ["Error", "Failure", "Report", "Kind", "Custom"];
    let shown = Beginning::of(error);
    let end = shown.find(|c: char| !(c.is_alphanumeric() || "_:".contains(c))).unwrap_or(shown.len());
    let (name, rest) = shown.split_at(end);
    let known = match name {
        "Os" if rest.starts_with(" {\n    code: ") => Some(type_name::of::<io::Error>()),
        "Custom" if rest.starts_with(" {\n    kind: ") && rest.contains(",\n    error: ") => {
            Some(type_name::of::<io::Error>())
        }
        "vtq::Error" => Some(type_name::of::<Error>()),
        _ => None,
    };
    if known.is_some() {
        return known;
    }
    let is_derived = rest.is_empty() || rest.starts_with('(') || rest.starts_with(" {");
    let is_type = name.rsplit(':').next().is_some_and(|last| last.starts_with(char::is_uppercase));
    (is_derived && is_type && !EMPTY.contains(&name)).then(|| name.to_owned())
}

/// The first characters of a text that may be long.
struct Beginning(String);

impl Beginning {
    const MAX_BYTES: usize = 200;

    fn of(error: &(dyn StdError + 'static)) -> String {
        let mut beginning = Self(String::new());
        // The writer fails on purpose once it has enough text.
        let _ = write!(beginning, "{error:#?}");
        beginning.0
    }
}

impl fmt::Write for Beginning {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_str(text);
        if self.0.len() < Self::MAX_BYTES { Ok(()) } else { Err(fmt::Error) }
    }
}

/// Finds the backtrace that `anyhow` and `eyre` show at the end of their `Debug`.
fn backtrace(error: &(dyn StdError + 'static)) -> Option<String> {
    let shown = format!("{error:?}");
    let (_, trace) = shown.split_once("Stack backtrace:\n")?;
    Some(trace.trim_end().to_owned())
}

#[cfg(test)]
mod tests;
