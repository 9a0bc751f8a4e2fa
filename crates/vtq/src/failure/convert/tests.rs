use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, anyhow};

use super::super::{Disposition, Reason};
use super::*;

/// An error of a user's, as `thiserror` makes them: one variant has a text and a source, the other is transparent.
#[derive(Debug)]
enum UserError {
    Charging(Failure),
    Other(Boxed),
}

/// What an error needs that holds a `Failure` itself, and not in a box.
impl Unpin for UserError {}

impl fmt::Display for UserError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Charging(_) => f.write_str("cannot charge the card"),
            Self::Other(error) => error.fmt(f),
        }
    }
}

impl StdError for UserError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            Self::Charging(failure) => Some(failure),
            Self::Other(error) => error.source(),
        }
    }
}

fn declined() -> Failure {
    Failure::permanent("card declined").class("Declined").code("do_not_honor")
}

/// What is kept of a failure: class, code, message and what it asks for.
fn kept(failure: impl Into<Failure>) -> (Option<String>, Option<String>, String, Disposition) {
    let Report { error, disposition, .. } = *failure.into().0;
    (error.class, error.code, error.message.unwrap_or_default(), disposition)
}

fn class(error: impl Into<Failure>) -> Option<String> {
    kept(error).0
}

/// Every way by which a failure may come back.
fn travelled(failure: &Failure) -> Vec<(&'static str, Failure)> {
    let boxed = || Boxed::from(failure.clone());
    vec![
        ("itself", failure.clone()),
        ("a box", boxed().into()),
        ("anyhow", anyhow::Error::from(failure.clone()).into()),
        ("anyhow with context", anyhow::Error::from(failure.clone()).context("order 7").into()),
        (
            "two contexts",
            Err::<(), _>(failure.clone()).context("order 7").context("shop").unwrap_err().into(),
        ),
        ("a box in anyhow", anyhow::Error::from_boxed(boxed()).into()),
        ("anyhow in a box", Boxed::from(anyhow::Error::from(failure.clone())).into()),
        ("an error of the user's", UserError::Charging(failure.clone()).into()),
        ("a transparent error", UserError::Other(boxed()).into()),
        ("a transparent error in anyhow", anyhow::Error::from(UserError::Other(boxed())).into()),
        ("an io::Error", io::Error::other(failure.clone()).into()),
    ]
}

#[test]
fn failure_keeps_its_meaning_through_every_conversion() {
    let later = Failure::new("no connection").retry_after(Duration::from_secs(30));
    for failure in [declined(), later, Failure::undecodable("no order"), Failure::new("no").code("E-1")] {
        let (class, code, text, verdict) = kept(failure.clone());
        for (way, arrived) in travelled(&failure) {
            let arrived = kept(arrived);

            assert_eq!((&arrived.1, arrived.3), (&code, verdict), "{text} through {way}");
            assert!(class.is_none() || arrived.0 == class, "{text} through {way}: {:?}", arrived.0);
            assert!(arrived.2.ends_with(&text) || way.starts_with("an error of"), "{way}: {}", arrived.2);
        }
    }
}

#[test]
fn every_error_type_converts() {
    fn number(text: &str) -> Result<u8, Failure> {
        Ok(text.parse::<u8>()?)
    }
    fn text(text: &str) -> Result<(), Failure> {
        Err(text)?
    }
    fn owned() -> Result<(), Failure> {
        Err(format!("order {}", 7))?
    }
    fn any() -> Result<(), Failure> {
        Ok(Err(anyhow!("order 7"))?)
    }
    fn boxed() -> Result<(), Failure> {
        Ok(Err(Boxed::from("order 7"))?)
    }
    fn itself() -> Result<(), Failure> {
        owned()?;
        Ok(())
    }

    assert_eq!(number("x").unwrap_err().message(), "invalid digit found in string");
    let all = [text("order 7"), owned(), any(), boxed(), itself()];
    for failure in all.map(Result::unwrap_err) {
        assert_eq!(kept(failure), (None, None, "order 7".into(), Disposition::Retry(None)));
    }
}

/// A type that is no error, with a conversion of the user's own.
struct Refusal;

impl From<Refusal> for Failure {
    fn from(_: Refusal) -> Self {
        Self::permanent("refused")
    }
}

#[test]
fn custom_conversions_still_work() {
    assert_eq!(kept(Refusal).3, Disposition::DeadLetter(Reason::PermanentFailure));
}

#[test]
fn message_is_the_error_chain_without_repetition() {
    let missing = || io::Error::new(io::ErrorKind::NotFound, "no such file");
    let read = Err::<(), _>(missing()).context("cannot read the key").context("order 7").unwrap_err();
    assert_eq!(kept(read).2, "order 7: cannot read the key: no such file");

    let quoted = anyhow::Error::from(missing()).context("cannot read the key: no such file");
    assert_eq!(kept(quoted).2, "cannot read the key: no such file");

    let declined = anyhow::Error::from(declined()).context("order 7");
    assert_eq!(format!("{declined:#}"), "order 7: card declined: permanent failure");
    assert_eq!(kept(declined).2, "order 7: card declined");
}

#[test]
fn the_class_is_the_type_as_far_as_it_is_known() {
    let digit = || "x".parse::<u8>().unwrap_err();
    let missing = || io::Error::from_raw_os_error(2);
    let json = || serde_json::from_str::<u8>("x").unwrap_err();
    let named = |name: &str| Some(name.to_owned());

    assert_eq!(class(digit()), named("core::num::error::ParseIntError"));
    assert_eq!(class(UserError::Other("x".into())), named(std::any::type_name::<UserError>()));
    assert_eq!(class(Boxed::from(missing())), named("std::io::error::Error"));
    assert_eq!(class(Boxed::from(json())), named("serde_json::error::Error"));
    assert_eq!(class(anyhow::Error::from(missing())), named("std::io::error::Error"));
    assert_eq!(class(anyhow::Error::from(missing()).context("key")), named("std::io::error::Error"));
    assert_eq!(class(anyhow::Error::from(json()).context("key")), named("serde_json::error::Error"));
    assert_eq!(class(anyhow::Error::from(io::Error::other("closed"))), named("std::io::error::Error"));
    assert_eq!(class(anyhow::Error::from(digit())), named("ParseIntError"));
    assert_eq!(class(anyhow::Error::from(Error::invalid("no"))), named("vtq::error::Error"));
    assert_eq!(class(anyhow::Error::from(Error::invalid("no")).context("key")), named("vtq::error::Error"));
    // These are of no type that says anything.
    assert_eq!(class(anyhow!("Declined by the bank").context("key")), None);
    assert_eq!(class(anyhow::Error::from(Failure::new("no"))), None);
    assert_eq!(class(anyhow::Error::from(json())), None);
}

/// Whether there are backtraces is decided once for a process, by its environment: so the test runs itself in another one.
#[test]
fn a_backtrace_is_kept_as_the_detail() {
    const NAME: &str = "failure::convert::tests::a_backtrace_is_kept_as_the_detail";
    let detail = Failure::from(anyhow!("no").context("order 7")).0.error.detail;
    if std::env::var_os("VTQ_TEST_TRACED").is_some() {
        let detail = detail.expect("a backtrace");
        assert!(detail.starts_with("   0: ") && detail.contains(NAME), "{detail}");
        return;
    }

    let this = std::env::current_exe().unwrap();
    let mut traced = std::process::Command::new(this);
    traced.args([NAME, "--exact"]).env("VTQ_TEST_TRACED", "1").env("RUST_BACKTRACE", "1");
    let output = traced.output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"));
}

#[test]
fn errors_that_quote_rows_are_not_logged() {
    let text = "db error: ERROR: duplicate key\nDETAIL: Key (card)=(S3CRET) already exists.";

    assert_eq!(Failure::new(text).log_text(), "db error: ERROR: duplicate key");
    assert_eq!(Failure::new("S3CRET").with_redacted("it does not decode").log_text(), "it does not decode");
}
