//! ECDSA on the curve P-521, which ring lacks.

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, VerifyingKey};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest, Sha256, Sha384, Sha512};

/// The first is the one that a handshake uses.
pub(super) static P521: [&dyn SignatureVerificationAlgorithm; 3] = [
    &P521 { signature: alg_id::ECDSA_SHA512, digest: |message: &[u8]| Sha512::digest(message).to_vec() },
    &P521 { signature: alg_id::ECDSA_SHA384, digest: |message: &[u8]| Sha384::digest(message).to_vec() },
    &P521 { signature: alg_id::ECDSA_SHA256, digest: |message: &[u8]| Sha256::digest(message).to_vec() },
];

#[derive(Debug)]
struct P521 {
    signature: AlgorithmIdentifier,
    digest: fn(&[u8]) -> Vec<u8>,
}

impl SignatureVerificationAlgorithm for P521 {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        key.verify_prehash(&(self.digest)(message), &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}
