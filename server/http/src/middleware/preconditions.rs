//! Refuses a precondition on a write unless its route evaluates it, and evaluates `If-Match` on a
//! read (RFC 9110, section 13.1).
//!
//! A client that sends one relies on it, so ignoring it would make a request look guarded.

use crate::codec::key::entity_tags;
use crate::cors::has_side_effects;
use axum::extract::{MatchedPath, Request};
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use server_core::error::{Error, ErrorKind};

const APPEND: &str = "/v1/topics/{topic}/partitions/{partition}/records";
const KEY: &str = "/v1/topics/{topic}/keys/{key}";
const KEY_RECORDS: &str = "/v1/topics/{topic}/keys/{key}/records";

/// The preconditions that handlers evaluate: the method, the route and the header.
const EVALUATED: [(Method, &str, HeaderName); 8] = [
    (Method::POST, APPEND, IF_MATCH),
    (Method::POST, "/v1/topics/{topic}/records", IF_MATCH),
    (Method::PUT, KEY, IF_MATCH),
    (Method::PUT, KEY, IF_NONE_MATCH),
    (Method::DELETE, KEY, IF_MATCH),
    (Method::DELETE, KEY, IF_NONE_MATCH),
    (Method::POST, KEY_RECORDS, IF_MATCH),
    (Method::POST, KEY_RECORDS, IF_NONE_MATCH),
];

/// The tags in the `If-Match` of a read, of which its response must have one. Empty if any will do.
#[derive(Debug, Default)]
pub(super) struct ExpectedTags(Vec<String>);

impl ExpectedTags {
    fn of_read(headers: &HeaderMap) -> Self {
        let tags: Vec<String> = entity_tags(headers, &IF_MATCH).map(str::to_owned).collect();
        if tags.iter().any(|tag| tag == "*") { Self::default() } else { Self(tags) }
    }

    /// Turns a successful response with another tag into 412.
    pub(super) fn apply(self, response: Response) -> Response {
        let status = response.status();
        let is_found = status.is_success() || status == StatusCode::NOT_MODIFIED;
        if self.0.is_empty() || !is_found {
            return response;
        }
        let current = entity_tags(response.headers(), &ETAG).next();
        if current.is_some_and(|current| self.0.iter().any(|tag| tag == current)) {
            return response;
        }
        let mut error = Error::new(ErrorKind::VersionMismatch, "If-Match does not hold");
        error.details.version = current.map(|tag| tag.trim_matches('"').into());
        error.into_response()
    }
}

/// Fails if the request would write in spite of a precondition.
pub(super) fn check(request: &Request) -> Result<ExpectedTags, Error> {
    let (method, headers) = (request.method(), request.headers());
    let route = request.extensions().get::<MatchedPath>();
    let Some(name) = route.and_then(|route| unsupported(method, route.as_str(), headers)) else {
        return Ok(if method.is_safe() {
            ExpectedTags::of_read(headers)
        } else {
            ExpectedTags::default()
        });
    };
    let message = format!(
        "{method} {} cannot evaluate the header {name}, so nothing was changed; only an \
         append to one partition, such as POST {APPEND}, evaluates one If-Match, and a \
         write to {KEY} If-Match or If-None-Match",
        request.uri().path()
    );
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

/// Returns the first precondition that a write would ignore.
fn unsupported(method: &Method, route: &str, headers: &HeaderMap) -> Option<HeaderName> {
    if !has_side_effects(method, Some(route)) {
        return None;
    }
    [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE].into_iter().find(|name| {
        let mut values = headers.get_all(name).iter();
        if EVALUATED.iter().any(|row| (&row.0, row.1, &row.2) == (method, route, name)) {
            // Only a write by key reads a list.
            !route.starts_with(KEY) && values.count() > 1
        } else if *name == IF_UNMODIFIED_SINCE && headers.contains_key(IF_MATCH) {
            // `If-Match` is more exact, and takes its place.
            false
        } else if method.is_safe() && *name == IF_NONE_MATCH {
            // A poll has no ETag, so the tags that a cache sends never match and the condition
            // holds. Only `*` is unsupported.
            values.any(|value| value == "*")
        } else {
            values.next().is_some()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_passes_only_with_preconditions_that_its_route_evaluates() {
        let poll = "/v1/groups/{group}/members/{member}/records";
        let tag = "\"1\"";
        for (method, route, sent, refused) in [
            (Method::POST, APPEND, vec![], None),
            (Method::POST, APPEND, vec![(IF_MATCH, tag)], None),
            (Method::POST, APPEND, vec![(IF_MATCH, "*"), (IF_MATCH, tag)], Some(IF_MATCH)),
            (
                Method::POST,
                APPEND,
                vec![(IF_MATCH, tag), (IF_NONE_MATCH, "*")],
                Some(IF_NONE_MATCH),
            ),
            (Method::POST, APPEND, vec![(IF_UNMODIFIED_SINCE, "")], Some(IF_UNMODIFIED_SINCE)),
            (Method::PUT, KEY, vec![(IF_MATCH, tag), (IF_UNMODIFIED_SINCE, "")], None),
            (Method::PUT, KEY, vec![(IF_MATCH, tag), (IF_MATCH, tag)], None),
            (Method::DELETE, "/a/future/route", vec![(IF_MATCH, tag)], Some(IF_MATCH)),
            (Method::GET, APPEND, vec![(IF_NONE_MATCH, tag)], None),
            (Method::GET, poll, vec![(IF_NONE_MATCH, tag)], None),
            (Method::GET, poll, vec![(IF_NONE_MATCH, "*")], Some(IF_NONE_MATCH)),
            (Method::GET, poll, vec![(IF_MATCH, tag)], Some(IF_MATCH)),
        ] {
            let headers: HeaderMap =
                sent.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect();
            assert_eq!(unsupported(&method, route, &headers), refused, "{route} {headers:?}");
        }
    }
}
