//! TLS as libpq does it, by rustls: what is tried, what is verified, and which files are read.
//!
//! <https://www.postgresql.org/docs/current/libpq-ssl.html>

mod algorithms;
mod explain;
mod files;
mod identity;
mod missing;
#[cfg(feature = "p521")]
mod p521;
pub(crate) mod provider;
mod verify;

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::{ClientConfig, ProtocolVersion, SupportedProtocolVersion};
use tokio_postgres_rustls::MakeRustlsConnect;

pub(crate) use self::explain::explain;
use self::files::Roots;
pub(crate) use self::missing::{NoProvider, missing_feature};
use self::verify::Verifier;
use super::params::{Params, choice, choice_by};
use crate::error::{Error, Result};

/// The log target. Log filters depend on it, so it does not follow the module path.
const TARGET: &str = "vtq::connect::tls";

/// The parameters about TLS, checked; no file has been read.
#[derive(Debug, Clone)]
pub(crate) struct TlsSettings {
    pub(crate) mode: Mode,
    pub(crate) is_direct: bool,
    roots: RootsFrom,
    revoked: Option<PathBuf>,
    revoked_folder: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    sends_cert: SendsCert,
    sends_name: bool,
    versions: [Option<Version>; 2],
}

/// How a connection responds to a server that accepts TLS.
#[derive(Clone)]
pub(crate) enum Connector {
    Rustls(MakeRustlsConnect),
    NoProvider,
}

/// `sslmode`
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RootsFrom {
    /// `~/.postgresql/root.crt`, if there is one.
    Home,
    File(PathBuf),
    System,
}

/// `sslcertmode`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SendsCert {
    Never,
    IfThere,
    Always,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    V1_0,
    V1_1,
    V1_2,
    V1_3,
}

const MODES: [(&str, Mode); 6] = [
    ("disable", Mode::Disable),
    ("allow", Mode::Allow),
    ("prefer", Mode::Prefer),
    ("require", Mode::Require),
    ("verify-ca", Mode::VerifyCa),
    ("verify-full", Mode::VerifyFull),
];
const VERSIONS: [(&str, Version); 4] = [
    ("TLSv1", Version::V1_0),
    ("TLSv1.1", Version::V1_1),
    ("TLSv1.2", Version::V1_2),
    ("TLSv1.3", Version::V1_3),
];

impl Mode {
    pub(crate) fn name(self) -> &'static str {
        MODES[self as usize].0
    }

    fn must_verify(self) -> bool {
        self >= Self::VerifyCa
    }
}

impl TlsSettings {
    pub(crate) fn resolve(params: &Params) -> Result<Self> {
        let roots = match params.get("sslrootcert") {
            None => RootsFrom::Home,
            Some("system") => RootsFrom::System,
            Some(file) => RootsFrom::File(file.into()),
        };
        let default = if roots == RootsFrom::System { Mode::VerifyFull } else { Mode::Prefer };
        let mode = choice(params, "sslmode", &MODES)?.unwrap_or(default);
        if roots == RootsFrom::System && mode != Mode::VerifyFull {
            // Anyone can get a certificate from a public authority, so it proves nothing without a host name check.
            return Err(Error::config(format!(
                "`sslrootcert` is `system`, so `sslmode` must be verify-full, but is {}",
                mode.name()
            )));
        }
        let is_direct = choice(params, "sslnegotiation", &[("postgres", false), ("direct", true)])?;
        if is_direct == Some(true) && mode < Mode::Require {
            return Err(Error::config(format!(
                "`sslnegotiation` is direct, so `sslmode` must be require or stronger, but is {}",
                mode.name()
            )));
        }
        let certs =
            [("disable", SendsCert::Never), ("allow", SendsCert::IfThere), ("require", SendsCert::Always)];
        let version = |name| choice_by(params, name, &VERSIONS, str::eq_ignore_ascii_case);
        Ok(Self {
            mode,
            is_direct: is_direct.unwrap_or(false),
            roots,
            revoked: params.get("sslcrl").map(PathBuf::from),
            revoked_folder: params.get("sslcrldir").map(PathBuf::from),
            cert: params.get("sslcert").map(PathBuf::from),
            key: params.get("sslkey").map(PathBuf::from),
            sends_cert: choice(params, "sslcertmode", &certs)?.unwrap_or(SendsCert::IfThere),
            sends_name: choice(params, "sslsni", &[("0", false), ("1", true)])?.unwrap_or(true),
            versions: [version("ssl_min_protocol_version")?, version("ssl_max_protocol_version")?],
        })
    }

    /// Reads the certificates and keys; `None` if TLS is not to be tried at all.
    ///
    /// Called for every new connection, so that certificates can be renewed under a running process.
    pub(crate) fn load(&self) -> Result<Option<Connector>> {
        if self.mode == Mode::Disable {
            return Ok(None);
        }
        let Some(provider) = provider::select() else { return Ok(Some(Connector::NoProvider)) };
        // Given explicitly: a library must not install a provider for the whole process.
        let provider = Arc::new(CryptoProvider {
            signature_verification_algorithms: algorithms::extend(provider.signature_verification_algorithms),
            ..provider
        });
        let mut roots = self.load_roots()?;
        if let Some(roots) = &mut roots {
            roots.revoked = self.load_revoked()?;
        }
        let verifier = Verifier::new(roots, self.mode == Mode::VerifyFull, &provider)?;
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&self.protocol_versions()?)
            .map_err(|e| Error::tls("cannot set up TLS").with_source(e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.load_identity()? {
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(identity::resolver(identity, &provider)?))
            }
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = self.sends_name;
        if self.is_direct {
            config.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        Ok(Some(Connector::Rustls(MakeRustlsConnect::new(config))))
    }

    /// Warns of configured files that do not exist. As in libpq, they are not an error.
    pub(crate) fn warn_of_absent_files(&self) {
        if let RootsFrom::File(file) = &self.roots
            && !file.exists()
        {
            tracing::warn!(target: TARGET, file = %file.display(), "sslrootcert is absent: the server's certificate is not verified");
        }
        for path in self.revoked.iter().chain(&self.revoked_folder).filter(|path| !path.exists()) {
            tracing::warn!(target: TARGET, path = %path.display(), "sslcrl or sslcrldir is absent: revoked certificates are accepted");
        }
        if let Some(file) = self.cert.as_ref().filter(|file| !file.exists()) {
            tracing::warn!(target: TARGET, file = %file.display(), "sslcert is absent: no client certificate is sent");
        }
    }

    /// Loads the root certificates. They are used in every mode if present, and the `verify-*` modes require them.
    fn load_roots(&self) -> Result<Option<Roots>> {
        let file = match &self.roots {
            RootsFrom::System => return Roots::of_system().map(Some),
            RootsFrom::File(file) => Some(file.clone()),
            RootsFrom::Home => files::in_home("root.crt"),
        };
        match file {
            Some(file) if file.exists() => Roots::of_file(&file).map(Some),
            _ if !self.mode.must_verify() => Ok(None),
            file => Err(Error::tls(format!(
                "sslmode is {}, but there is no root certificate{}: give sslrootcert=<file>, or \
                     sslrootcert=system",
                self.mode.name(),
                file.map(|file| format!(" in `{}`", file.display())).unwrap_or_default()
            ))),
        }
    }

    /// Loads the configured revocation lists, or else libpq's default `root.crl`.
    fn load_revoked(&self) -> Result<Vec<CertificateRevocationListDer<'static>>> {
        let mut files: Vec<PathBuf> = self.revoked.iter().cloned().collect();
        files.extend(self.revoked_folder.iter().flat_map(|folder| files::hashed_lists(folder)));
        if self.revoked.is_none() && self.revoked_folder.is_none() {
            files.extend(files::in_home("root.crl"));
        }
        let lists = files.iter().map(|file| files::revocation_lists(file)).collect::<Result<Vec<_>>>()?;
        Ok(lists.into_iter().flatten().collect())
    }

    fn roots_name(&self) -> String {
        match &self.roots {
            RootsFrom::System => "the system's store".into(),
            RootsFrom::File(file) => format!("`{}`", file.display()),
            RootsFrom::Home => "`~/.postgresql/root.crt`".into(),
        }
    }

    fn load_identity(&self) -> Result<Option<files::Identity>> {
        if self.sends_cert == SendsCert::Never {
            return Ok(None);
        }
        let in_home = |name, given: &Option<PathBuf>| given.clone().or_else(|| files::in_home(name));
        let cert = in_home("postgresql.crt", &self.cert).filter(|file| file.exists());
        match (cert, in_home("postgresql.key", &self.key)) {
            (Some(cert), Some(key)) => files::identity(&cert, &key).map(Some),
            (Some(cert), None) => Err(Error::tls(format!(
                "`{}` has a client certificate, but no sslkey is given",
                cert.display()
            ))),
            (None, _) if self.sends_cert == SendsCert::Always => {
                Err(Error::tls("sslcertmode is require, but there is no client certificate"))
            }
            (None, _) => Ok(None),
        }
    }

    fn protocol_versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>> {
        let [min, max] = self.versions;
        let is_allowed =
            |version| min.is_none_or(|min| version >= min) && max.is_none_or(|max| version <= max);
        let allowed: Vec<_> =
            [(Version::V1_2, ProtocolVersion::TLSv1_2), (Version::V1_3, ProtocolVersion::TLSv1_3)]
                .into_iter()
                .filter(|(version, _)| is_allowed(*version))
                .filter_map(|(_, wanted)| {
                    rustls::ALL_VERSIONS.iter().copied().find(|known| known.version == wanted)
                })
                .collect();
        match allowed.is_empty() {
            true if is_allowed(Version::V1_2) => Err(Error::config(
                "ssl_max_protocol_version is TLSv1.2, but this program has no TLS 1.2. Enable the Cargo feature \
                 `tls12` of rustls",
            )),
            true => Err(Error::config(
                "ssl_min_protocol_version and ssl_max_protocol_version leave no version \
                                       of TLS: 1.2 and 1.3 are supported",
            )),
            false => Ok(allowed),
        }
    }
}
