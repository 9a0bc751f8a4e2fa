//! The parts of the OpenAPI description that no route supplies.

use std::sync::Arc;

use axum::Extension;
use utoipa::openapi::path::Operation;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{ComponentsBuilder, InfoBuilder, OpenApi, OpenApiBuilder, RefOr, Schema, Server};
use vtq::admin::Scope;

use super::extract::{self, Json};
use super::long_poll;
use super::problem::{self, Problem};
use super::state::PATH;
use super::webhooks::Webhook;
use crate::PathPrefix;

pub(super) fn preamble() -> OpenApi {
    let text = format!(
        "Each operation names the scope that its token needs. Request bodies have at most {} bytes, and JSON at most {} \
         levels of nesting. A server holds at most {} long polls at a time, and {} more that wait for a message to change. \
         Clients must ignore unknown keys in responses.",
        extract::MAX_BODY_BYTES,
        extract::MAX_DEPTH,
        long_poll::MAX_LONG_POLLS,
        long_poll::MAX_STATUS_POLLS,
    );
    let components = ComponentsBuilder::new()
        .schema_from::<Problem>()
        .schema_from::<Webhook>()
        .security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    OpenApiBuilder::new()
        .info(InfoBuilder::new().title("vtq").version(env!("CARGO_PKG_VERSION")).description(Some(text)))
        .components(Some(components.build()))
        .build()
}

/// Adds the scopes, of which a token needs one, and the common errors to an operation.
pub(super) fn complete(operation: &mut Operation, scopes: impl Iterator<Item = Scope>) {
    operation.security =
        Some(scopes.map(|scope| SecurityRequirement::new("token", [scope.as_str()])).collect());
    problem::describe(operation);
    // An optional body is described as "null or X", which client generators cannot omit. `required` says enough.
    let Some(RefOr::T(body)) = &mut operation.request_body else { return };
    for content in body.content.values_mut() {
        if let RefOr::T(content) = content
            && let Some(RefOr::T(Schema::OneOf(choice))) = &content.schema
        {
            content.schema = choice.items.iter().find(|item| matches!(item, RefOr::Ref(_))).cloned();
        }
    }
}

/// Serves the description. It needs no token, because it reveals nothing about the database.
pub(super) async fn serve(
    Extension(description): Extension<Arc<OpenApi>>,
    Extension(prefix): Extension<PathPrefix>,
) -> Json<OpenApi> {
    let mut description = OpenApi::clone(&description);
    description.servers = Some(vec![Server::new(format!("{prefix}{PATH}"))]);
    Json(description)
}
