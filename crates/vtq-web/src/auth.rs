//! Authentication: identifies the caller by the shared token, a named token or a trusted proxy.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::extract::{ConnectInfo, Request};
use axum::http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;
use tokio_util::task::TaskTracker;
use vtq::admin::{Scope, Token};
use vtq::{QueueName, Vtq};

use crate::access::{Access, Caller, Kind};
use crate::audit::{Audit, DEFAULT_RETENTION};
use crate::mutex::lock;
use crate::rights::Rights;

/// How callers are identified, as configured on a `Page`.
#[derive(Debug, Clone)]
pub(crate) struct AuthOptions {
    /// The SHA-256 digest of the shared token. Digests are compared so that timing does not reveal how much of a guess
    /// was right.
    shared_token: Option<[u8; 32]>,
    shared_rights: Rights,
    /// Whether anonymous callers are rejected, except at `/metrics`.
    pub(crate) is_private: bool,
    pub(crate) has_private_metrics: bool,
    pub(crate) proxy: Option<TrustedProxy>,
    pub(crate) audit_retention: Duration,
}

impl Default for AuthOptions {
    fn default() -> Self {
        Self {
            shared_token: None,
            shared_rights: Rights::default(),
            is_private: false,
            has_private_metrics: false,
            proxy: None,
            audit_retention: DEFAULT_RETENTION,
        }
    }
}

impl AuthOptions {
    pub(crate) fn set_shared_token(&mut self, token: &str, rights: Rights) {
        (self.shared_token, self.shared_rights) = (Some(digest(token)), rights);
    }

    /// Whether the shared token or the proxy's users may make changes.
    pub(crate) fn allows_changes(&self) -> bool {
        self.shared_rights.may_act || self.proxy.as_ref().is_some_and(|proxy| proxy.rights.may_act)
    }
}

/// A proxy that authenticates users and passes their names in a header.
#[derive(Clone)]
pub(crate) struct TrustedProxy {
    pub(crate) header: HeaderName,
    pub(crate) rights: Rights,
    pub(crate) is_proxy: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>,
}

impl fmt::Debug for TrustedProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrustedProxy").field("header", &self.header).finish_non_exhaustive()
    }
}

/// The lookup of a named token, which the requests that arrive within `Token::REVOCATION_DELAY` share.
#[derive(Debug)]
struct Lookup {
    began_at: Instant,
    /// `None` if the token is unknown or the query failed.
    caller: OnceCell<Option<Arc<Caller>>>,
}

/// Identifies callers.
#[derive(Debug)]
pub(crate) struct Auth {
    pub(crate) options: AuthOptions,
    vtq: Vtq,
    audit: Arc<Audit>,
    /// By digest.
    lookups: Mutex<HashMap<[u8; 32], Arc<Lookup>>>,
}

impl Auth {
    pub(crate) fn new(vtq: Vtq, options: AuthOptions, tasks: TaskTracker) -> Self {
        let audit = Arc::new(Audit::new(vtq.clone(), options.audit_retention, tasks));
        Self { options, vtq, audit, lookups: Mutex::default() }
    }

    /// Returns the permissions of a request. `queue` is the queue that its path names.
    pub(crate) fn access(&self, caller: Option<Arc<Caller>>, path: &str, queue: Option<QueueName>) -> Access {
        let lacks_token = caller.is_none() && self.options.shared_rights != Rights::default();
        let caller = caller.unwrap_or_else(|| Arc::new(Caller::anonymous()));
        let mut access = Access::new(caller, self.audit.clone(), path, queue);
        access.lacks_token = lacks_token;
        access
    }

    /// Returns the caller that a secret identifies, whether it is the shared token or a named one.
    pub(crate) async fn token(&self, secret: &str) -> vtq::Result<Option<Arc<Caller>>> {
        match self.shared_token(secret) {
            Some(caller) => Ok(Some(caller)),
            None => self.named_token(secret).await,
        }
    }

    pub(crate) fn shared_token(&self, secret: &str) -> Option<Arc<Caller>> {
        let caller = || Caller::with_rights("shared-token", Kind::SharedToken, self.options.shared_rights);
        (self.options.shared_token == Some(digest(secret))).then(|| Arc::new(caller()))
    }

    pub(crate) async fn named_token(&self, secret: &str) -> vtq::Result<Option<Arc<Caller>>> {
        if !is_named_token(secret) {
            return Ok(None);
        }
        let key = digest(secret);
        let find =
            || async { Ok(self.vtq.find_token(secret).await?.map(|token| Arc::new(Caller::from(token)))) };
        let lookup = self.lookup(key);
        let mut own_result = None;
        let shared = lookup.caller.get_or_init(|| async {
            let result: &vtq::Result<_> = own_result.insert(find().await);
            result.as_ref().ok().cloned().flatten()
        });
        if let Some(caller) = shared.await {
            return Ok(Some(caller.clone()));
        }
        lock(&self.lookups).remove(&key);
        match own_result {
            Some(result) => result,
            None => find().await,
        }
    }

    fn lookup(&self, key: [u8; 32]) -> Arc<Lookup> {
        let is_fresh = |lookup: &Arc<Lookup>| lookup.began_at.elapsed() < Token::REVOCATION_DELAY;
        let mut lookups = lock(&self.lookups);
        lookups.get(&key).cloned().filter(is_fresh).unwrap_or_else(|| {
            let lookup = Arc::new(Lookup { began_at: Instant::now(), caller: OnceCell::new() });
            lookups.retain(|_, lookup| is_fresh(lookup));
            lookups.insert(key, lookup.clone());
            lookup
        })
    }

    /// Returns the user that the trusted proxy names. The header of any other peer is ignored.
    pub(crate) fn proxy_user(&self, request: &Request) -> Option<Arc<Caller>> {
        let proxy = self.options.proxy.as_ref()?;
        let ConnectInfo(peer) = request.extensions().get::<ConnectInfo<SocketAddr>>()?;
        let mut values = request.headers().get_all(&proxy.header).iter();
        // With several values, one may come from the client.
        let (Some(value), None) = (values.next(), values.next()) else { return None };
        let name = std::str::from_utf8(value.as_bytes()).ok()?.trim();
        let is_valid = (1..=320).contains(&name.len()) && !name.contains(char::is_control);
        (is_valid && (proxy.is_proxy)(peer.ip().to_canonical()))
            .then(|| Arc::new(Caller::with_rights(name, Kind::User, proxy.rights)))
    }

    /// Derives the cookie name from the shared token, because browsers share cookies among all ports of a host.
    pub(crate) fn shared_cookie_name(&self) -> String {
        let digest = self.options.shared_token.unwrap_or_default();
        format!("vtq_token_{}", hex::encode(&digest[..3]))
    }
}

/// Why a caller was rejected, as `WWW-Authenticate` states it (RFC 6750).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Challenge {
    MissingToken,
    InvalidToken,
    InsufficientScope(Scope),
}

impl Challenge {
    pub(crate) fn add_to(self, headers: &mut HeaderMap) {
        let error = match self {
            Self::MissingToken => String::new(),
            Self::InvalidToken => r#", error="invalid_token""#.to_owned(),
            Self::InsufficientScope(scope) => format!(r#", error="insufficient_scope", scope="{scope}""#),
        };
        if let Ok(value) = HeaderValue::try_from(format!(r#"Bearer realm="vtq"{error}"#)) {
            headers.append(WWW_AUTHENTICATE, value);
        }
    }
}

/// Returns whether a secret has the form that `vtq.create_token` returns.
pub(crate) fn is_named_token(secret: &str) -> bool {
    secret.strip_prefix("vtq_").is_some_and(|rest| rest.len() == 64)
}

/// Returns the token of `Authorization: Bearer`.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    credentials(headers, "Bearer")
}

/// Returns the password of `Authorization: Basic`.
pub(crate) fn basic_password(headers: &HeaderMap) -> Option<String> {
    let pair = String::from_utf8(BASE64_STANDARD.decode(credentials(headers, "Basic")?).ok()?).ok()?;
    pair.split_once(':').map(|(_, password)| password.to_owned())
}

fn credentials<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (given, credentials) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then_some(credentials)
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}
