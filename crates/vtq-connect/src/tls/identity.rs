//! Pairs a client certificate with its key.

use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};

use super::files::Identity;
use crate::error::{Error, Result};

/// Loads the key, and checks that it matches the certificate. As with libpq, the server judges everything else.
pub(super) fn resolver(identity: Identity, provider: &CryptoProvider) -> Result<SingleCertAndKey> {
    let Identity { chain, key, name } = identity;
    let unusable = |cause| Error::tls(format!("cannot use {name}")).with_source(cause);
    let pair = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).map_err(unusable)?);
    match keys_match(&pair).map_err(unusable)? {
        true => Ok(pair.into()),
        false => Err(Error::tls(format!("cannot use {name}: the key does not match the certificate"))),
    }
}

fn keys_match(pair: &CertifiedKey) -> Result<bool, rustls::Error> {
    match pair.keys_match() {
        Ok(()) => Ok(true),
        Err(rustls::Error::InconsistentKeys(_)) => Ok(false),
        // rustls parses only certificates of version 3 without unknown critical extensions.
        Err(error) => {
            let cert = Certificate::from_der(pair.end_entity_cert()?);
            let certified = cert.and_then(|cert| cert.tbs_certificate.subject_public_key_info.to_der());
            let certified = certified.map_err(|_| error)?;
            Ok(pair.key.public_key().is_some_and(|own| *own == *certified))
        }
    }
}
