//! The OpenAPI document, and the pages that show it. Both work without internet access.

mod generators;

use std::sync::LazyLock;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use concord_remote::api::ErrorBody;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBody;
use utoipa::openapi::security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{
    Components, Content, KnownFormat, ObjectBuilder, OpenApi as Document, RefOr, Required, SchemaFormat, Type,
};
use utoipa::{IntoResponses, Modify, OpenApi};
use utoipa_swagger_ui::{Config, SwaggerUi};

use crate::extract::write_id::Retry;
use crate::routes::{documented, no_such_path};

/// The path of the OpenAPI document.
pub(crate) const DOCUMENT: &str = "/api/v1/openapi.json";
/// The same path relative to the pages. A proxy may serve the node below a path of its own.
const FROM_PAGES: &str = "../api/v1/openapi.json";

/// The media type of raw values and backups.
const BINARY: &str = "application/octet-stream";

/// The parts of the document that do not come from handlers.
#[derive(OpenApi)]
#[openapi(
    info(
        title = "Concord",
        description = "A strongly consistent key-value store. Every response has the header \
                       `X-Concord-Revision`. Errors are always \
                       `{\"status\":\"error\",\"error\":{\"code\",\"message\",\"details\"}}`.",
        license(name = "MIT OR Apache-2.0")
    ),
    modifiers(&TokenSchemes),
    security(("bearer" = []), ("api_key" = [])),
    tags(
        (name = "kv", description = "Keys and values"),
        (name = "watch", description = "Watches and subscriptions: changes of keys"),
        (name = "query", description = "Queries by key and value"),
        (name = "indexes", description = "Secondary indexes"),
        (name = "leases", description = "Leases that clients renew. When a lease ends, its keys are deleted"),
        (name = "locks", description = "Locks with fencing tokens"),
        (name = "elections", description = "Elections with fencing tokens"),
        (name = "services", description = "The service registry"),
        (name = "limiters", description = "Rate limiters that all clients share"),
        (name = "queues", description = "Queues, with their jobs and schedules"),
        (name = "access", description = "Tokens, roles, ACLs and permissions"),
        (name = "tenants", description = "Tenants with their quotas and their usage"),
        (name = "cluster", description = "Status and administration"),
        (name = "audit", description = "The audit log of the node that receives the request"),
        (name = "backups", description = "Consistent backups of all replicated data, and restores"),
        (name = "health", description = "Health and readiness checks, and metrics")
    )
)]
pub(crate) struct Skeleton;

/// Adds the two ways to send a token.
struct TokenSchemes;

impl Modify for TokenSchemes {
    fn modify(&self, document: &mut Document) {
        let components = document.components.get_or_insert_with(Components::new);
        components.add_security_scheme("bearer", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
        let key = ApiKey::Header(ApiKeyValue::new("X-API-Key"));
        components.add_security_scheme("api_key", SecurityScheme::ApiKey(key));
    }
}

/// The error responses of writes.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) enum WriteRefusals {
    /// The request was rejected. Nothing was written.
    #[response(status = "4XX")]
    Refused(ErrorBody<'static>),
    /// Nothing was written; try again.
    #[response(status = 503)]
    NotNow(ErrorBody<'static>),
    /// `outcome_unknown`: the write may have happened, or may still happen.
    #[response(status = 504)]
    Unknown(ErrorBody<'static>),
    /// Nothing was written: the node or the quota does not allow it.
    #[response(status = "5XX")]
    Failed(ErrorBody<'static>),
}

/// The error responses of reads.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) enum ReadRefusals {
    /// Not found, or the request is invalid.
    #[response(status = "4XX")]
    Refused(ErrorBody<'static>),
    /// The node cannot answer at the moment; try again.
    #[response(status = 503)]
    NotNow(ErrorBody<'static>),
    /// The node cannot answer.
    #[response(status = "5XX")]
    Failed(ErrorBody<'static>),
}

/// Adds what generated clients need, and what handlers cannot declare.
pub(crate) fn complete(document: &mut Document) {
    for (path, item) in &mut document.paths.paths {
        let writes = [&mut item.put, &mut item.post, &mut item.delete, &mut item.patch];
        writes
            .into_iter()
            .flatten()
            .for_each(|write| declare_write_id(path, write));
        let operations = [
            &mut item.get,
            &mut item.put,
            &mut item.post,
            &mut item.delete,
            &mut item.patch,
        ];
        for operation in operations.into_iter().flatten() {
            name(operation);
            if let Some(RefOr::T(body)) = &mut operation.request_body {
                correct(body);
            }
            for response in operation.responses.responses.values_mut() {
                if let RefOr::T(response) = response {
                    declare_bytes(response.content.get_mut(BINARY));
                }
            }
        }
    }
}

/// Adds the header for write ids to an operation whose outcome can be unknown.
fn declare_write_id(path: &str, operation: &mut Operation) {
    let retry = match Retry::of(&Method::POST, path) {
        _ if !operation.responses.responses.contains_key("504") || path.ends_with("/keep_alive") => return,
        Retry::FirstAnswer => "the first answer or `outcome_unknown`",
        Retry::OutcomeUnknown => "`outcome_unknown`",
        Retry::Refused => return,
    };
    let description = format!(
        "The number from `/api/v1/write-position`, a hyphen and 32 random hexadecimal digits. The request applies at most \
         once, and a retry gets {retry}."
    );
    let header = ParameterBuilder::new()
        .name("X-Concord-Write-Id")
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(description))
        .schema(Some(ObjectBuilder::new().schema_type(Type::String)));
    operation
        .parameters
        .get_or_insert_default()
        .push(RefOr::T(header.build()));
}

/// Names an operation by its tag and its function, such as `kv_get`, because generated clients need unique names.
fn name(operation: &mut Operation) {
    let tag = operation.tags.as_ref().and_then(|tags| tags.first());
    if let (Some(tag), Some(name)) = (tag, &operation.operation_id) {
        operation.operation_id = Some(format!("{tag}_{name}"));
    }
}

/// Declares raw bodies as bytes, and bodies that may be empty as optional.
fn correct(body: &mut RequestBody) {
    let may_be_empty = |text: &String| text.starts_with("May be empty");
    if body.description.as_ref().is_some_and(may_be_empty) {
        body.required = Some(Required::False);
    }
    declare_bytes(body.content.get_mut(BINARY));
}

/// Declares a raw representation as bytes, not as an array of numbers.
fn declare_bytes(content: Option<&mut RefOr<Content>>) {
    if let Some(RefOr::T(content)) = content {
        let bytes = SchemaFormat::KnownFormat(KnownFormat::Binary);
        let bytes = ObjectBuilder::new().schema_type(Type::String).format(Some(bytes));
        content.schema = Some(bytes.build().into());
    }
}

/// Returns the document as clients get it.
pub(crate) fn published() -> Result<serde_json::Value, serde_json::Error> {
    let mut document = serde_json::to_value(documented().1)?;
    generators::simplify(&mut document);
    Ok(document)
}

/// The document as JSON. It is written for the first request, because it would take a third of the start of a node.
static JSON: LazyLock<Result<Bytes, serde_json::Error>> =
    LazyLock::new(|| serde_json::to_vec(&published()?).map(Bytes::from));

async fn document() -> Response {
    let Ok(json) = &*JSON else {
        // Never in practice, because the document contains only text.
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let mut response = Response::new(Body::from(json.clone()));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Gives a missing page the same error as every other missing path.
async fn with_error(uri: Uri, request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    if response.status() == StatusCode::NOT_FOUND {
        return no_such_path(uri).await.into_response();
    }
    response
}

/// Returns the routes that serve the document and its pages.
pub(crate) fn routes(with_pages: bool) -> Router {
    let router = Router::new()
        .route(DOCUMENT, get(document))
        .route("/openapi.json", get(document));
    if !with_pages {
        return router;
    }
    let pages = SwaggerUi::new("/docs").config(Config::from(FROM_PAGES).validator_url("none"));
    router
        .merge(Router::from(pages).layer(from_fn(with_error)))
        .route("/api/docs", get(|| async { Redirect::to("../docs/") }))
}
