//! Verifies the server's certificate by libpq's rules.
//!
//! rustls is stricter than OpenSSL in three cases that arise from the recipes in the PostgreSQL manual. Like psql, this
//! module accepts them: a self-signed certificate that is its own root, an X.509 version 1 certificate, and a host name
//! that appears only in the common name.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, CertificateRevocationListDer, IpAddr, ServerName,
    SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime, alg_id,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::certificate::Version;
use x509_cert::crl::CertificateList;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::oid::db::rfc5280::ID_CE_SUBJECT_ALT_NAME;
use x509_cert::der::oid::db::rfc5912::ID_RSASSA_PSS;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};

use super::algorithms;
use super::files::Roots;
use super::missing::NoP521;
use crate::error::{Error, Result};

type TlsResult<T> = Result<T, rustls::Error>;

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts a certificate from any issuer.
    trust: Option<Trust>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
struct Trust {
    anchors: RootCertStore,
    /// Certificates in the root file that are not self-signed. As in OpenSSL, they only help to build a chain.
    intermediates: Vec<CertificateDer<'static>>,
    roots: Vec<CertificateDer<'static>>,
    revocation: Option<Revocation>,
}

/// Checks certificates against the revocation lists.
#[derive(Debug)]
struct Revocation {
    /// Checks a whole chain.
    verifier: Arc<WebPkiServerVerifier>,
    lists: Vec<CertificateList>,
}

impl Trust {
    fn new(roots: Roots, provider: &Arc<CryptoProvider>) -> Result<Self> {
        let is_root = |cert: &CertificateDer<'_>| parse(cert).is_ok_and(|cert| is_self_signed(&cert));
        let (roots_only, intermediates): (Vec<_>, Vec<_>) = roots.certs.into_iter().partition(is_root);
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(roots_only.iter().cloned());
        if anchors.is_empty() {
            return Err(Error::tls(format!("{} contains no root certificate", roots.name)));
        }
        let revocation = match roots.revoked.is_empty() {
            true => None,
            false => Some(Revocation::new(&anchors, &roots.revoked, provider)?),
        };
        Ok(Self { anchors, intermediates, roots: roots_only, revocation })
    }
}

impl Revocation {
    fn new(
        anchors: &RootCertStore,
        lists: &[CertificateRevocationListDer<'static>],
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self> {
        let unreadable = |e: String| Error::tls("cannot read the certificate revocation list").with_source(e);
        let verifier = WebPkiServerVerifier::builder_with_provider(anchors.clone().into(), provider.clone())
            .with_crls(lists.iter().cloned())
            .enforce_revocation_expiration()
            .build()
            .map_err(|e| unreadable(e.to_string()))?;
        let lists = lists.iter().map(|list| CertificateList::from_der(list));
        let lists = lists.collect::<Result<_, _>>().map_err(|e| unreadable(e.to_string()))?;
        Ok(Self { verifier, lists })
    }

    /// Checks each certificate of a chain. As in OpenSSL, a certificate is rejected if its issuer has no revocation list.
    fn check_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> TlsResult<()> {
        match self.verifier.verify_server_cert(leaf, intermediates, host, &[], now) {
            // rustls checks the name last, so the chain has passed. The name is left to `check_name`.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(()),
            checked => checked.map(|_| ()),
        }
    }

    /// Checks a single certificate that rustls would reject: a self-signed one, or one of version 1.
    fn check_alone(&self, leaf: &Certificate, now: UnixTime) -> TlsResult<()> {
        let leaf = &leaf.tbs_certificate;
        let mut lists = self.lists.iter().map(|list| &list.tbs_cert_list);
        let Some(list) = lists.find(|list| list.issuer == leaf.issuer) else {
            return Err(CertificateError::UnknownRevocationStatus.into());
        };
        if list.next_update.is_some_and(|next| next.to_unix_duration().as_secs() < now.as_secs()) {
            return Err(CertificateError::ExpiredRevocationList.into());
        }
        let mut revoked = list.revoked_certificates.iter().flatten();
        match revoked.any(|one| one.serial_number == leaf.serial_number) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }
}

impl Verifier {
    pub(super) fn new(
        roots: Option<Roots>,
        checks_name: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self> {
        let trust = roots.map(|roots| Trust::new(roots, provider)).transpose()?;
        Ok(Self { trust, checks_name, algorithms: provider.signature_verification_algorithms })
    }

    /// Returns whether a certificate's key is on the curve P-521, and no algorithm supports that.
    fn needs_p521(&self, cert: &CertificateDer<'_>) -> bool {
        let curve = alg_id::ECDSA_P521;
        !self.algorithms.all.iter().any(|algorithm| algorithm.public_key_alg_id() == curve)
            && parse(cert)
                .is_ok_and(|cert| is_same(&cert.tbs_certificate.subject_public_key_info.algorithm, &curve))
    }

    /// Returns whether one of the server's certificates has an issuer that [needs P-521](Self::needs_p521).
    fn has_issuer_on_p521(
        &self,
        trust: &Trust,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> bool {
        let parsed = |cert: &CertificateDer<'_>| Some(parse(cert).ok()?.tbs_certificate);
        let issuers: Vec<_> =
            intermediates.iter().chain([leaf]).filter_map(parsed).map(|cert| cert.issuer).collect();
        let authorities = intermediates.iter().chain(&trust.intermediates).chain(&trust.roots);
        authorities
            .filter(|cert| self.needs_p521(cert))
            .filter_map(parsed)
            .any(|cert| issuers.contains(&cert.subject))
    }

    fn check_chain(
        &self,
        trust: &Trust,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> TlsResult<()> {
        let parsed = parse(leaf)?;
        let revocation = trust.revocation.as_ref();
        let is_own_root = is_self_signed(&parsed) && trust.roots.iter().any(|root| root == leaf);
        if is_own_root || parsed.tbs_certificate.version == Version::V1 {
            match is_own_root {
                true => check_dates(&parsed, now)?,
                false => self.check_signed_by_a_root(trust, &parsed, now)?,
            }
            return revocation.map_or(Ok(()), |lists| lists.check_alone(&parsed, now));
        }
        let intermediates: Vec<_> = intermediates.iter().chain(&trust.intermediates).cloned().collect();
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(leaf)?,
            &trust.anchors,
            &intermediates,
            now,
            self.algorithms.all,
        )?;
        revocation.map_or(Ok(()), |lists| lists.check_chain(leaf, &intermediates, host, now))
    }

    /// A version 1 certificate has no extensions; its dates and the signature of a root are all there is to check.
    fn check_signed_by_a_root(&self, trust: &Trust, leaf: &Certificate, now: UnixTime) -> TlsResult<()> {
        check_dates(leaf, now)?;
        let signed = leaf.tbs_certificate.to_der().map_err(|_| CertificateError::BadEncoding)?;
        let signature = leaf.signature.as_bytes().ok_or(CertificateError::BadEncoding)?;
        let is_signer = |root: &Certificate| {
            let key = &root.tbs_certificate.subject_public_key_info;
            let algorithms = self.algorithms.all.iter();
            let mut fitting =
                algorithms.filter(|one| is_same(&leaf.signature_algorithm, &one.signature_alg_id()));
            root.tbs_certificate.subject == leaf.tbs_certificate.issuer
                && may_sign(root)
                && check_dates(root, now).is_ok()
                && fitting.any(|algorithm| is_signed_by(key, *algorithm, &signed, signature))
        };
        match trust.roots.iter().filter_map(|root| parse(root).ok()).any(|root| is_signer(&root)) {
            true => Ok(()),
            false => Err(CertificateError::UnknownIssuer.into()),
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> TlsResult<ServerCertVerified> {
        if self.needs_p521(leaf) {
            return Err(NoP521.into());
        }
        if let Some(trust) = &self.trust
            && let Err(error) = self.check_chain(trust, leaf, intermediates, host, now)
        {
            let needs_p521 = self.has_issuer_on_p521(trust, leaf, intermediates);
            return Err(if needs_p521 { NoP521.into() } else { error });
        }
        if self.checks_name {
            check_name(leaf, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    // The handshake signature is checked in every mode. Otherwise a server that presents another server's certificate
    // would pass SCRAM channel binding.

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> TlsResult<HandshakeSignatureValid> {
        let Some(key) = key_of_version_1(cert) else {
            return crypto::verify_tls12_signature(message, cert, signed, &self.algorithms);
        };
        let of_scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = of_scheme.is_some_and(|(_, algorithms)| {
            algorithms.iter().any(|algorithm| is_signed_by(&key, *algorithm, message, signed.signature()))
        });
        handshake_verdict(is_valid)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> TlsResult<HandshakeSignatureValid> {
        if let Some(algorithm) = algorithms::of_pss_key(&self.algorithms, signed.scheme) {
            let key = parse(cert)?.tbs_certificate.subject_public_key_info;
            let is_valid = key.algorithm.oid == ID_RSASSA_PSS
                && algorithm
                    .verify_signature(key.subject_public_key.raw_bytes(), message, signed.signature())
                    .is_ok();
            return handshake_verdict(is_valid);
        }
        let Some(key) = key_of_version_1(cert) else {
            return crypto::verify_tls13_signature(message, cert, signed, &self.algorithms);
        };
        let key = key.to_der().map_err(|_| CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(key);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        // P-521 is always offered, so that the server sends its certificate, and the error can name the missing feature.
        if !schemes.contains(&SignatureScheme::ECDSA_NISTP521_SHA512) {
            schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        }
        schemes.extend(algorithms::of_pss_keys());
        schemes
    }
}

/// Returns whether `algorithm` is one for keys of this type, and accepts the signature.
fn is_signed_by(
    key: &SubjectPublicKeyInfoOwned,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    is_same(&key.algorithm, &algorithm.public_key_alg_id())
        && algorithm.verify_signature(key.subject_public_key.raw_bytes(), message, signature).is_ok()
}

fn handshake_verdict(is_valid: bool) -> TlsResult<HandshakeSignatureValid> {
    is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
}

/// Checks that the certificate names the host. The common name counts only if there is no alternative name of the
/// host's type, DNS or IP. An IP address also matches a DNS entry such as `DNS:10.0.0.1`.
fn check_name(leaf: &CertificateDer<'_>, host: &ServerName<'_>) -> TlsResult<()> {
    let parsed = parse(leaf)?;
    let text = host.to_str();
    let address = match host {
        ServerName::IpAddress(IpAddr::V4(address)) => Some(address.as_ref().to_vec()),
        ServerName::IpAddress(IpAddr::V6(address)) => Some(address.as_ref().to_vec()),
        _ => None,
    };
    let extensions = parsed.tbs_certificate.extensions.iter().flatten();
    let names = extensions
        .filter(|extension| extension.extn_id == ID_CE_SUBJECT_ALT_NAME)
        .filter_map(|extension| SubjectAltName::from_der(extension.extn_value.as_bytes()).ok())
        .flat_map(|names| names.0);
    let mut lists_that_sort = false;
    for name in names {
        let (is_that_sort, is_host) = match &name {
            GeneralName::DnsName(name) => (address.is_none(), is_name_of(name.as_str(), &text)),
            GeneralName::IpAddress(bytes) => {
                (address.is_some(), Some(bytes.as_bytes()) == address.as_deref())
            }
            _ => (false, false),
        };
        if is_host {
            return Ok(());
        }
        lists_that_sort |= is_that_sort;
    }
    match !lists_that_sort && common_name(&parsed).is_some_and(|name| is_name_of(&name, &text)) {
        true => Ok(()),
        false => Err(CertificateError::NotValidForName.into()),
    }
}

fn common_name(cert: &Certificate) -> Option<String> {
    let mut parts = cert.tbs_certificate.subject.0.iter().flat_map(|part| part.0.iter());
    let value = &parts.find(|part| part.oid == COMMON_NAME)?.value;
    String::from_utf8(value.value().to_vec()).ok()
}

/// `*.` stands for exactly one label.
fn is_name_of(pattern: &str, host: &str) -> bool {
    let covers = |(label, rest): (&str, &str)| {
        !label.is_empty()
            && pattern.strip_prefix("*.").is_some_and(|pattern| pattern.eq_ignore_ascii_case(rest))
    };
    pattern.eq_ignore_ascii_case(host) || host.split_once('.').is_some_and(covers)
}

fn parse(cert: &CertificateDer<'_>) -> TlsResult<Certificate> {
    Certificate::from_der(cert).map_err(|_| CertificateError::BadEncoding.into())
}

fn is_self_signed(cert: &Certificate) -> bool {
    cert.tbs_certificate.subject == cert.tbs_certificate.issuer
}

/// Version 1 cannot mark a certificate as a CA, so every version 1 root may sign others.
fn may_sign(root: &Certificate) -> bool {
    let constraints = root.tbs_certificate.get::<BasicConstraints>();
    root.tbs_certificate.version == Version::V1
        || constraints.is_ok_and(|found| found.is_some_and(|(_, c)| c.ca))
}

fn check_dates(cert: &Certificate, now: UnixTime) -> TlsResult<()> {
    let validity = &cert.tbs_certificate.validity;
    let now = now.as_secs();
    if now < validity.not_before.to_unix_duration().as_secs() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > validity.not_after.to_unix_duration().as_secs() {
        return Err(CertificateError::Expired.into());
    }
    Ok(())
}

fn key_of_version_1(cert: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoOwned> {
    let cert = parse(cert).ok().filter(|cert| cert.tbs_certificate.version == Version::V1)?;
    Some(cert.tbs_certificate.subject_public_key_info)
}

/// rustls keeps the content of an `AlgorithmIdentifier` without its two bytes of header.
fn is_same(owned: &AlgorithmIdentifierOwned, known: &AlgorithmIdentifier) -> bool {
    owned.to_der().is_ok_and(|der| der.get(2..) == Some(known.as_ref()))
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject;

    use super::*;

    #[test]
    fn key_on_p521_is_reported_if_no_algorithm_supports_it() {
        let provider = Arc::new(crate::tls::provider::select().unwrap());
        let verifier = Verifier::new(None, false, &provider).unwrap();
        let verify = |pem: &[u8]| {
            let (cert, host) =
                (CertificateDer::from_pem_slice(pem).unwrap(), "db.example".try_into().unwrap());
            verifier.verify_server_cert(&cert, &[], &host, &[], UnixTime::now())
        };

        let error = verify(include_bytes!("../../tests/tls/fixtures/p521.crt")).unwrap_err();

        assert!(matches!(&error, rustls::Error::Other(other) if other.0.is::<NoP521>()), "{error}");
        verify(include_bytes!("../../tests/tls/fixtures/manual-self.crt")).unwrap();
    }

    #[test]
    fn authorities_may_have_keys_on_p521_and_for_rsa_pss() {
        let supported =
            algorithms::extend(crate::tls::provider::select().unwrap().signature_verification_algorithms);
        for pem in [
            include_str!("../../tests/tls/fixtures/p521.crt"),
            include_str!("../../tests/tls/fixtures/rsa-pss.crt"),
        ] {
            let cert = parse(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap();
            let key = &cert.tbs_certificate.subject_public_key_info;
            let signed = cert.tbs_certificate.to_der().unwrap();
            let is_valid = |signed: &[u8]| {
                let mut fitting = supported.all.iter().filter(|algorithm| {
                    is_same(&key.algorithm, &algorithm.public_key_alg_id())
                        && is_same(&cert.signature_algorithm, &algorithm.signature_alg_id())
                });
                let (key, signature) = (key.subject_public_key.raw_bytes(), cert.signature.raw_bytes());
                fitting.any(|algorithm| algorithm.verify_signature(key, signed, signature).is_ok())
            };

            assert!(is_valid(&signed));
            assert!(!is_valid(&signed[1..]));
        }
    }

    #[test]
    fn common_name_covers_hosts_as_in_libpq() {
        for (pattern, host, expected) in [
            ("db.example", "DB.example", true),
            ("*.example.org", "db.example.org", true),
            ("*.example.org", "a.db.example.org", false),
            ("*.example.org", "example.org", false),
            ("*.example.org", ".example.org", false),
            ("*", "db", false),
            ("db.*", "db.example", false),
            ("10.0.0.1", "10.0.0.1", true),
            ("db.example\0.evil", "db.example", false),
        ] {
            assert_eq!(is_name_of(pattern, host), expected, "{pattern} {host}");
        }
    }
}
