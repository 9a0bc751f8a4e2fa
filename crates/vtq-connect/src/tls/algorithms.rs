//! Signature algorithms that OpenSSL supports and rustls lacks: ECDSA on P-521, and RSA-PSS keys.

use std::sync::{Mutex, PoisonError};

use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

#[cfg(feature = "p521")]
use super::p521::P521;

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// The TLS 1.3 `rsa_pss_pss_*` schemes, each with the equivalent scheme for ordinary RSA keys.
const OF_PSS_KEYS: [(SignatureScheme, SignatureScheme); 3] = [
    (SignatureScheme::Unknown(0x0809), SignatureScheme::RSA_PSS_SHA256),
    (SignatureScheme::Unknown(0x080a), SignatureScheme::RSA_PSS_SHA384),
    (SignatureScheme::Unknown(0x080b), SignatureScheme::RSA_PSS_SHA512),
];

#[cfg(not(feature = "p521"))]
static P521: [Algorithm; 0] = [];

/// Returns a provider's signature algorithms together with this module's.
pub(super) fn extend(known: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    // rustls needs static lists, so they are leaked, once for each provider.
    static EXTENDED: Mutex<Vec<[WebPkiSupportedAlgorithms; 2]>> = Mutex::new(Vec::new());
    let mut extended = EXTENDED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some([_, found]) = extended.iter().find(|[base, _]| std::ptr::eq(base.mapping, known.mapping)) {
        return *found;
    }
    let by_pss_keys = OF_PSS_KEYS.iter().filter_map(|(_, scheme)| PssKey::with(&known, *scheme));
    let all: Vec<_> = known.all.iter().chain(&P521).copied().chain(by_pss_keys).collect();
    let scheme = SignatureScheme::ECDSA_NISTP521_SHA512;
    let of_p521 =
        P521.get(..1).filter(|_| !known.supported_schemes().contains(&scheme)).map(|first| (scheme, first));
    let mapping: Vec<_> = known.mapping.iter().copied().chain(of_p521).collect();
    let made = WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() };
    extended.push([known, made]);
    made
}

/// The schemes that only RSA-PSS keys use.
pub(super) fn of_pss_keys() -> impl Iterator<Item = SignatureScheme> {
    OF_PSS_KEYS.into_iter().map(|(scheme, _)| scheme)
}

/// Returns the algorithm for an `rsa_pss_pss_*` scheme, or `None` for any other.
pub(super) fn of_pss_key(known: &WebPkiSupportedAlgorithms, scheme: SignatureScheme) -> Option<Algorithm> {
    let (_, same) = OF_PSS_KEYS.into_iter().find(|(own, _)| *own == scheme)?;
    known.mapping.iter().find(|(known, _)| *known == same)?.1.first().copied()
}

/// RSA-PSS with a key that is restricted to it, as some certificate authorities have.
#[derive(Debug)]
struct PssKey(Algorithm);

impl PssKey {
    fn with(known: &WebPkiSupportedAlgorithms, scheme: SignatureScheme) -> Option<Algorithm> {
        let (_, algorithms) = known.mapping.iter().find(|(known, _)| *known == scheme)?;
        Some(Box::leak(Box::new(Self(*algorithms.first()?))))
    }
}

impl SignatureVerificationAlgorithm for PssKey {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.0.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        // id-RSASSA-PSS, 1.2.840.113549.1.1.10, without parameters.
        AlgorithmIdentifier::from_slice(&[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10])
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
