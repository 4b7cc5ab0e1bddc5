//! The parts of a request to the registry, and the rendering of its response.

use crate::auth::RequestPrincipal;
use crate::codec::media::{self, REGISTRY_JSON};
use crate::extract::{NamedPathParams, QueryParams};
use crate::response::{JSON, RegistryErrorBody, with_content_type};
use crate::state::HttpState;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use server_core::client_limits::{Budget, ResponseBuffer};
use server_core::error::{Error, ErrorKind};
use server_core::registry::{
    Catalog, Change, ChangeOutcome, Deleted, RegistryError, RegistryErrorCode, VersionSelector,
    default_context_subject,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time after which a request fails with a retriable error.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a list.
const LIST_BYTES_MAX: usize = 32 << 20;

/// The parameters that are true or false.
const FLAGS: [&str; 10] = [
    "defaultToGlobal",
    "deleted",
    "deletedOnly",
    "dryRun",
    "fetchMaxId",
    "force",
    "latestOnly",
    "normalize",
    "permanent",
    "verbose",
];

/// The result of a handler.
pub(super) type Reply = Result<Response, Failure>;

/// An error in the form that the registry's clients expect.
pub(super) struct Failure(RegistryError);

/// A request to the registry, without its body.
pub(super) struct RegistryRequest {
    pub(super) state: HttpState,
    pub(super) principal: RequestPrincipal,
    pub(super) path: NamedPathParams,
    pub(super) deadline: Instant,
    query: BTreeMap<String, String>,
    content_type: &'static str,
    budget: Budget,
}

impl FromRequestParts<HttpState> for RegistryRequest {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &HttpState) -> Result<Self, Response> {
        let request = Self::extract(parts, state).await.map_err(IntoResponse::into_response)?;
        let named = [request.parameter("subject"), request.parameter("subjectPrefix")];
        let checked = named
            .into_iter()
            .chain([request.subject().ok()])
            .flatten()
            .try_for_each(|subject| default_context_subject(subject).map(drop));
        checked.map_err(|refusal| Failure(refusal).into_response())?;
        Ok(request)
    }
}

impl RegistryRequest {
    async fn extract(parts: &mut Parts, state: &HttpState) -> Result<Self, Error> {
        let accepts = |name| media::accepts_explicitly(&parts.headers, name);
        let content_type =
            if accepts(JSON) && !accepts(REGISTRY_JSON) { JSON } else { REGISTRY_JSON };
        Ok(Self {
            state: state.clone(),
            principal: RequestPrincipal::from_request_parts(parts, state).await?,
            path: NamedPathParams::from_request_parts(parts, state).await?,
            deadline: Instant::now() + TIMEOUT,
            query: parse_query(QueryParams::from_request_parts(parts, state).await?.0)?,
            content_type,
            budget: state.response_budget(&parts.extensions),
        })
    }

    /// Returns the subject in a query parameter, without the default context.
    pub(super) fn subject_parameter(&self, name: &str) -> Option<&str> {
        default_context_subject(self.parameter(name)?).ok()
    }

    pub(super) fn subject(&self) -> Result<&str, Error> {
        self.path.get("subject")
    }

    pub(super) fn version(&self) -> Result<VersionSelector, RegistryError> {
        VersionSelector::parse(self.path.get("version")?)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// Returns whether a parameter is true. Python clients send `True`.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns whether the request asks for soft-deleted versions too.
    pub(super) fn deleted(&self) -> Deleted {
        if self.flag("deleted") || self.flag("deletedOnly") {
            Deleted::Include
        } else {
            Deleted::Exclude
        }
    }

    /// Returns whether a list includes a subject.
    pub(super) fn lists(&self, subject: &str) -> bool {
        let prefix = self.subject_parameter("subjectPrefix").unwrap_or_default();
        // Strip `:*:`, with which Confluent's tools select all schema contexts.
        subject.starts_with(prefix.trim_start_matches(":*:"))
            && self.principal.sees_subject(subject)
    }

    /// Returns a catalog with every acknowledged change.
    pub(super) async fn catalog(&self) -> Result<Catalog, Error> {
        self.state.broker.schemas().current(self.deadline).await
    }

    pub(super) async fn change(&self, change: Change) -> Result<ChangeOutcome, RegistryError> {
        Box::pin(self.state.broker.schemas().change(change, self.deadline)).await
    }

    /// Builds the response on a blocking thread, because it parses schemas or visits many of them.
    pub(super) async fn evaluate(
        self,
        work: impl FnOnce(&Self) -> Reply + Send + 'static,
    ) -> Reply {
        let broker = self.state.broker.clone();
        broker.schemas().evaluate(self.deadline, move || Ok(work(&self))).await?
    }

    pub(super) fn respond(&self, body: &impl Serialize) -> Reply {
        self.respond_with(self.content_type, &to_json(body))
    }

    /// Responds with the text of a schema, which is JSON unless it is Protobuf.
    pub(super) fn respond_text(&self, text: &str, is_json: bool) -> Reply {
        let content_type = if is_json { self.content_type } else { "text/plain; charset=utf-8" };
        self.respond_with(content_type, text.as_bytes())
    }

    fn respond_with(&self, content_type: &'static str, body: &[u8]) -> Reply {
        let mut buf = ResponseBuffer::new(&self.budget);
        buf.reservation().grow_to(body.len())?;
        buf.extend_from_slice(body);
        Ok(with_content_type(content_type, buf.finish()))
    }

    /// Responds with the part of a list that `offset` and `limit` select.
    pub(super) fn respond_list(&self, items: impl IntoIterator<Item: Serialize>) -> Reply {
        let offset = self.count("offset")?.unwrap_or(0);
        let limit = self.count("limit")?.filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let mut buf = ResponseBuffer::new(&self.budget);
        buf.extend_from_slice(b"[");
        for (index, item) in items.into_iter().skip(offset).take(limit).enumerate() {
            let json = to_json(&item);
            let bytes = buf.len() + json.len();
            if bytes > LIST_BYTES_MAX {
                let message =
                    format!("the list exceeds {LIST_BYTES_MAX} bytes; use offset and limit");
                return Err(Error::new(ErrorKind::InvalidRequest, message).into());
            }
            buf.reservation().grow_to(bytes)?;
            if index > 0 {
                buf.extend_from_slice(b",");
            }
            buf.extend_from_slice(&json);
        }
        buf.extend_from_slice(b"]");
        Ok(with_content_type(self.content_type, buf.finish()))
    }

    /// Parses a numeric parameter. A negative one counts as not set.
    fn count(&self, name: &str) -> Result<Option<usize>, Error> {
        let Some(text) = self.parameter(name) else { return Ok(None) };
        let number: i64 = text.parse().map_err(|_invalid| {
            Error::new(ErrorKind::InvalidRequest, format!("{name} {text:?} is not an integer"))
        })?;
        Ok(number.try_into().ok())
    }
}

/// Refuses a value that the handlers would mistake for the parameter's default.
fn parse_query(pairs: Vec<(String, String)>) -> Result<BTreeMap<String, String>, Error> {
    let mut query = BTreeMap::new();
    for (name, value) in pairs {
        let allowed: &[&str] = match name.as_str() {
            "format" => &["", "default", "resolved", "serialized"],
            name if FLAGS.contains(&name) => &["true", "false"],
            _ => &[],
        };
        let problem = if query.get(&name).is_some_and(|earlier| *earlier != value) {
            "is given twice".to_owned()
        } else if allowed.is_empty() || allowed.iter().any(|it| it.eq_ignore_ascii_case(&value)) {
            query.insert(name, value);
            continue;
        } else {
            format!("is {value:?}, but must be one of {allowed:?}")
        };
        return Err(Error::new(
            ErrorKind::InvalidRequest,
            format!("the parameter {name} {problem}"),
        ));
    }
    Ok(query)
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        Self(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let (code, message) = match self.0 {
            RegistryError::Refused(code, message) => (code, message),
            // Clients take 404 for a missing schema and 409 for an incompatible one, whatever the
            // message says.
            RegistryError::Cluster(error) => match error.row().status {
                404 => return Error { kind: ErrorKind::NotReady, ..error }.into_response(),
                409 => (RegistryErrorCode::NotPermitted, error.message),
                _ => return error.into_response(),
            },
        };
        let (status, error_code) = code.numbers();
        let mut response =
            with_content_type(REGISTRY_JSON, to_json(&RegistryErrorBody { error_code, message }));
        *response.status_mut() =
            StatusCode::from_u16(status).expect("the registry has valid status codes");
        response
    }
}

fn to_json(body: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(body).expect("a response body serializes to JSON")
}
