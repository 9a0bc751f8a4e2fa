//! Selects the cryptography for TLS, without enabling a provider for the application.

use rustls::crypto::CryptoProvider;

/// Returns the provider of this crate's features, or else the application's.
pub(super) fn select() -> Option<CryptoProvider> {
    let [aws_lc_rs, ring] = compiled();
    // The README's line has `ring`, so `aws-lc-rs` is the more deliberate choice.
    if cfg!(feature = "aws-lc-rs") {
        aws_lc_rs
    } else if cfg!(feature = "ring") {
        ring
    } else {
        CryptoProvider::get_default().map(|installed| CryptoProvider::clone(installed)).or(aws_lc_rs).or(ring)
    }
}

/// Makes the cryptography of this crate's features the default of rustls in this process, unless it has one.
///
/// Connections do not need that. It is for a program with other users of rustls, such as an HTTP client.
pub fn install_tls_provider() {
    if let Some(provider) = select() {
        let _ = provider.install_default();
    }
}

/// Returns the providers `aws_lc_rs` and `ring`, if any crate of the program has enabled them in rustls.
///
/// rustls reveals them only through `ClientConfig::builder`, which panics without one, and installs it for the whole
/// process. So the compiler looks them up: a module of rustls, if it exists, shadows the one in `absent`.
// Newer releases of rustls deprecate `ring` for having no post-quantum algorithms.
#[allow(deprecated, unused_imports, clippy::useless_conversion)]
fn compiled() -> [Option<CryptoProvider>; 2] {
    use self::absent::*;
    {
        use rustls::crypto::*;
        [aws_lc_rs::default_provider().into(), ring::default_provider().into()]
    }
}

#[allow(dead_code, unused_imports)]
mod absent {
    pub(super) use self::ring as aws_lc_rs;

    pub(super) mod ring {
        pub(crate) fn default_provider() -> Option<rustls::crypto::CryptoProvider> {
            None
        }
    }
}
