//! Admits visitors to the web UI, `/metrics` and `/mcp`, and records what they view.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use cookie::time::Duration;
use maud::{Html, html};
use percent_encoding::percent_decode_str;
use vtq::QueueName;
use vtq::admin::Scope;

use crate::access::{Access, Caller};
use crate::auth::{Auth, Challenge, bearer, is_named_token};
use crate::guard::Guard;
use crate::query_error::QueryError;
use crate::words::capitalize;
use crate::{cookies, view};

const NAMED_TOKEN_COOKIE: &str = "vtq_named_token";

/// Moves a token from the URL into a cookie, rejects callers who may not view the page, and attaches the [`Access`] of
/// the others to the request.
pub(crate) async fn check(
    State((guard, auth)): State<(Arc<Guard>, Arc<Auth>)>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Some((token, rest)) = token_in(request.uri()) {
        return set_cookie(&auth, &token, &rest).await;
    }
    let path = request.uri().path().to_owned();
    let needs_token =
        if path == "/metrics" { auth.options.has_private_metrics } else { auth.options.is_private };
    let credentials = Credentials::of(&guard, &auth, &request);
    let has_bearer = credentials.bearer.is_some();
    let caller = match credentials.identify(&auth, needs_token).await {
        Ok(caller) => caller,
        Err(Failed::Missing) => {
            let text = "Open the link that vtq serve prints at startup, or add ?token=... to the address.";
            let page = notice(StatusCode::UNAUTHORIZED, "Token required", html! { (text) });
            return challenge(
                if has_bearer { Challenge::InvalidToken } else { Challenge::MissingToken },
                page,
            );
        }
        Err(Failed::Revoked) => return invalid_token(),
        Err(Failed::Lookup(error)) => return lookup_failed(error),
    };
    let queue = queue_in(&path);
    let access = auth.access(caller, &path, queue.clone());
    if let Some(response) = forbidden(&access, &path, queue.as_ref()) {
        return response;
    }
    request.extensions_mut().insert(access.clone());
    let response = next.run(request).await;
    let stored = access.record_views();
    // The page that reports an outage does not wait for the database again.
    if !response.status().is_server_error() {
        stored.await;
    }
    response
}

/// Everything in a request that can identify its caller.
struct Credentials {
    bearer: Option<String>,
    named_cookie: Option<String>,
    shared_cookie: Option<String>,
    user: Option<Arc<Caller>>,
}

enum Failed {
    Missing,
    Revoked,
    Lookup(vtq::Error),
}

impl Credentials {
    fn of(guard: &Guard, auth: &Auth, request: &Request) -> Self {
        let headers = request.headers();
        Self {
            bearer: bearer(headers).map(str::to_owned),
            named_cookie: cookies::get(headers, NAMED_TOKEN_COOKIE),
            shared_cookie: cookies::get(headers, &auth.shared_cookie_name()),
            // A page in a local browser could otherwise set the header, and bypass the proxy.
            user: auth.proxy_user(request).filter(|_| guard.is_configured_host(headers)),
        }
    }

    /// Prefers the credentials that name a person. Cookies and other bearer tokens may be meant for another server, so
    /// they are ignored unless they are valid.
    async fn identify(self, auth: &Auth, needs_token: bool) -> Result<Option<Arc<Caller>>, Failed> {
        let secrets = [&self.bearer, &self.shared_cookie];
        let shared = secrets.into_iter().flatten().find_map(|secret| auth.shared_token(secret));
        let named_bearer = self
            .bearer
            .as_ref()
            .filter(|secret| is_named_token(secret) && auth.shared_token(secret).is_none());
        let named = match named_bearer.or(self.named_cookie.as_ref()) {
            Some(secret) => auth.named_token(secret).await,
            None => Ok(None),
        };
        match (named, self.user.or(shared)) {
            (Ok(Some(caller)), _) => Ok(Some(caller)),
            (Ok(None), _) if named_bearer.is_some() => Err(Failed::Revoked),
            (_, Some(caller)) => Ok(Some(caller)),
            (Ok(None), None) if needs_token => Err(Failed::Missing),
            (Err(error), None) if needs_token => Err(Failed::Lookup(error)),
            (_, None) => Ok(None),
        }
    }
}

/// Returns the response for a caller who may not view this path. Only `/q/NAME` and below concern a single queue.
fn forbidden(access: &Access, path: &str, queue: Option<&QueueName>) -> Option<Response> {
    let deny = |title: &str, text: Html| {
        let page = notice(StatusCode::FORBIDDEN, title, text);
        challenge(Challenge::InsufficientScope(Scope::View), page)
    };
    if let Err(denied) = access.require_scope(Scope::View) {
        let text = html! { (capitalize(&denied.to_string())) "." };
        return Some(deny("Access denied", text));
    }
    let queues = access.queues()?;
    if path == "/go" || queue.is_some_and(|queue| access.allows(Scope::View, queue.as_str())) {
        return None;
    }
    let text = html! {
        "Token “" (access.name()) "” "
        @if queues.is_empty() { "has no queues left, because they were dropped." } @else { "can view only these queues:" }
        @for queue in queues { " " a.m href=(format!("/q/{queue}")) { (queue) } }
    };
    // The sign-in link leads to "/".
    Some(match (path, queues) {
        ("/", [only]) => Redirect::to(&format!("/q/{only}")).into_response(),
        ("/", [_, ..]) => notice(StatusCode::OK, "Choose a queue", text),
        _ => deny("This token is limited to queues", text),
    })
}

fn queue_in(path: &str) -> Option<QueueName> {
    let segment = path.strip_prefix("/q/")?.split('/').next()?;
    QueueName::new(&percent_decode_str(segment).decode_utf8().ok()?).ok()
}

/// Returns the token of a URL such as `/q/orders?token=...`, and the URL without it.
fn token_in(uri: &Uri) -> Option<(String, String)> {
    let (mut token, mut rest) = (None, Vec::new());
    for pair in uri.query()?.split('&') {
        match pair.strip_prefix("token=") {
            Some(value) => token = percent_decode_str(value).decode_utf8().ok(),
            None => rest.push(pair),
        }
    }
    let query = if rest.is_empty() { String::new() } else { format!("?{}", rest.join("&")) };
    // A path that starts with "//" would redirect to another host.
    Some((token?.into(), format!("/{}{query}", uri.path().trim_start_matches('/'))))
}

/// Stores a valid token in its cookie, removes the cookie of the other kind of token, and redirects.
async fn set_cookie(auth: &Auth, token: &str, location: &str) -> Response {
    let shared_name = auth.shared_cookie_name();
    let (name, other) = match auth.token(token).await {
        Ok(Some(_)) if auth.shared_token(token).is_some() => (shared_name.as_str(), NAMED_TOKEN_COOKIE),
        Ok(Some(_)) => (NAMED_TOKEN_COOKIE, shared_name.as_str()),
        Ok(None) => return invalid_token(),
        Err(error) => return lookup_failed(error),
    };
    let cookies = AppendHeaders([cookies::set(name, token, Duration::days(365)), cookies::remove(other)]);
    (cookies, Redirect::to(location)).into_response()
}

/// Removes the tokens from the browser. They stay valid.
pub(crate) async fn sign_out(State(auth): State<Arc<Auth>>) -> Response {
    let cookies = AppendHeaders([NAMED_TOKEN_COOKIE, &auth.shared_cookie_name()].map(cookies::remove));
    let text = html! { "To sign in again, open a link with a token." };
    (cookies, notice(StatusCode::OK, "You are signed out", text)).into_response()
}

fn invalid_token() -> Response {
    let text = "Open the link that vtq serve printed when it last started, or ask for a new named token.";
    challenge(
        Challenge::InvalidToken,
        notice(StatusCode::UNAUTHORIZED, "Invalid or expired token", html! { (text) }),
    )
}

fn challenge(challenge: Challenge, mut response: Response) -> Response {
    challenge.add_to(response.headers_mut());
    response
}

fn lookup_failed(error: vtq::Error) -> Response {
    let text = capitalize(&format!("{}.", QueryError::from(error)));
    notice(StatusCode::SERVICE_UNAVAILABLE, "The token could not be verified", html! { (text) })
}

/// A page without navigation, which reveals nothing about the database.
fn notice(status: StatusCode, title: &str, text: Html) -> Response {
    let page = html! {
        (maud::DOCTYPE)
        html lang="en" {
            head { meta charset="utf-8"; meta name="viewport" content="width=device-width"; title { "vtq" } style { (Html::from_already_escaped_const(view::STYLE)) } }
            body { main { h1 { (title) } p.lead { (text) } } }
        }
    };
    (status, page).into_response()
}
