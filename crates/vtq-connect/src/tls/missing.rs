//! Connections of a program that was built without a part of TLS. They fail, and never fall back to plaintext.

use std::error::Error as StdError;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::{fmt, io};

use rustls::{AlertDescription, OtherError, ProtocolVersion};
use tokio_postgres::tls::{MakeTlsConnect, NoTlsStream, TlsConnect};

/// A connector that fails if the server accepts TLS. It is also its own error.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NoProvider;

impl<S> MakeTlsConnect<S> for NoProvider {
    type Stream = NoTlsStream;
    type TlsConnect = Self;
    type Error = Self;

    fn make_tls_connect(&mut self, _: &str) -> Result<Self, Self> {
        Ok(Self)
    }
}

impl<S> TlsConnect<S> for NoProvider {
    type Stream = NoTlsStream;
    type Error = Self;
    type Future = Ready<Result<NoTlsStream, Self>>;

    fn connect(self, _: S) -> Self::Future {
        ready(Err(Self))
    }
}

impl fmt::Display for NoProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the server offers TLS, but this program has no rustls provider")
    }
}

impl StdError for NoProvider {}

/// The error for a certificate that the provider cannot verify without the feature `p521`.
#[derive(Debug)]
pub(super) struct NoP521;

impl fmt::Display for NoP521 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a certificate has a key on the curve P-521, which this program's rustls provider lacks")
    }
}

impl StdError for NoP521 {}

impl From<NoP521> for rustls::Error {
    fn from(error: NoP521) -> Self {
        Self::Other(OtherError(Arc::new(error)))
    }
}

/// Names the Cargo feature to add, if its absence has caused this failure.
pub(crate) fn missing_feature(error: &tokio_postgres::Error) -> Option<String> {
    let source = error.source()?;
    if source.is::<NoProvider>() {
        return Some(format!(
            "{NoProvider}. Enable vtq's Cargo feature `ring` or `aws-lc-rs`, or set sslmode=disable to connect \
             without encryption"
        ));
    }
    let cause = source.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref()?;
    if matches!(cause, rustls::Error::Other(OtherError(other)) if other.is::<NoP521>()) {
        return Some(format!("{NoP521}. Enable vtq's Cargo feature `p521`"));
    }
    let needs_other_version = matches!(
        cause,
        rustls::Error::PeerIncompatible(_)
            | rustls::Error::AlertReceived(
                AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure
            )
    );
    let has_tls_1_2 = rustls::ALL_VERSIONS.iter().any(|known| known.version == ProtocolVersion::TLSv1_2);
    (needs_other_version && !has_tls_1_2).then(|| {
        "the server rejects TLS 1.3, and this program has no TLS 1.2. Enable the Cargo feature `tls12` of rustls".into()
    })
}
