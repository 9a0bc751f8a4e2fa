//! Checks the token of an API request. Cookies and proxy users are not accepted, so another site cannot forge a request.

use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams, Request, State};
use axum::http::header::{AUTHORIZATION, Entry, ORIGIN, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use vtq::Queue;
use vtq::admin::Scope;

use super::problem::Problem;
use super::state::{Api, PATH};
use crate::access::{Access, Caller};
use crate::auth::{Challenge, basic_password, bearer};

/// An authorized request for the queue in its path.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) queue: Queue,
    pub(super) access: Access,
    scope: Scope,
    secret: Option<Arc<str>>,
}

impl Target {
    pub(super) fn name(&self) -> &str {
        self.queue.name().as_str()
    }

    /// The token that the caller presented.
    pub(super) fn secret(&self) -> Option<&str> {
        self.secret.as_deref()
    }

    /// Verifies the token again, because it may have been revoked during a long poll.
    pub(super) async fn reauthorize(&self, api: &Api) -> Result<(), Problem> {
        let Some(secret) = &self.secret else { return Ok(()) };
        let access = api.auth.access(Some(identify(api, secret).await?), "", None);
        Ok(access.require(self.scope, self.name())?)
    }
}

impl<S: Sync> FromRequestParts<S> for Target {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parts.extensions.remove().ok_or_else(Problem::internal)
    }
}

/// Requires the scope or its alternative, for the queue or the topic in the path if there is one. It runs before the body is read.
/// Afterwards it records what the caller has viewed.
pub(super) async fn check(
    State((api, scope, alternative)): State<(Arc<Api>, Scope, Option<Scope>)>,
    request: Request,
    next: Next,
) -> Response {
    // Some webhook sources send their password only after a challenge. Browsers are not challenged, because they would
    // ask for the password and then add it to the requests of other sites.
    let offers_basic = scope == Scope::Send && !request.headers().contains_key(ORIGIN);
    let mut response = run(&api, scope, alternative, request, next).await.into_response();
    if offers_basic
        && response.status() == StatusCode::UNAUTHORIZED
        && let Entry::Occupied(mut challenges) = response.headers_mut().entry(WWW_AUTHENTICATE)
    {
        // Some clients read only the first challenge.
        let bearer = challenges.insert(HeaderValue::from_static(r#"Basic realm="vtq""#));
        challenges.append(bearer);
    }
    response
}

async fn run(
    api: &Api,
    scope: Scope,
    alternative: Option<Scope>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    let headers = &parts.headers;
    let secret: Option<Arc<str>> =
        bearer(headers).map(Into::into).or_else(|| basic_password(headers).map(Into::into));
    let is_open = scope == Scope::View && !api.auth.options.is_private && api.guard.is_allowed_host(headers);
    let caller = match &secret {
        Some(secret) => Some(identify(api, secret).await?),
        None if is_open && !headers.contains_key(AUTHORIZATION) => None,
        None => {
            let detail = format!("send a token with the scope {scope} as `Authorization: Bearer TOKEN`");
            return Err(Problem::unauthorized(Challenge::MissingToken, detail));
        }
    };
    let access = api.auth.access(caller, &format!("{}{}", PATH, parts.uri.path()), None);
    let scope = alternative.filter(|other| !access.has(scope) && access.has(*other)).unwrap_or(scope);
    access.require_scope(scope)?;
    let params = RawPathParams::from_request_parts(&mut parts, &()).await;
    let params = params.map_err(|rejection| Problem::invalid(rejection.body_text()))?;
    if let Some((_, name)) = params.iter().find(|(key, _)| *key == "queue") {
        let queue = api.vtq.queue(name)?;
        access.require(scope, name)?;
        parts.extensions.insert(Target { queue, access: access.clone(), scope, secret });
    }
    if let Some((_, topic)) = params.iter().find(|(key, _)| *key == "topic")
        && let Some(patterns) = access.topics()
        && !api.vtq.covers_topic(patterns, topic).await?
    {
        return Err(access.denied_topic(topic).into());
    }
    parts.extensions.insert(access.clone());
    let response = next.run(Request::from_parts(parts, body)).await;
    access.record_views().await;
    Ok(response)
}

async fn identify(api: &Api, secret: &str) -> Result<Arc<Caller>, Problem> {
    api.auth.token(secret).await?.ok_or_else(|| {
        Problem::unauthorized(Challenge::InvalidToken, "the token is invalid or has been revoked")
    })
}
