//! Refuses a precondition on a write, unless its route evaluates it (RFC 9110, section 13.1).
//!
//! A client that sends one relies on it, so ignoring it would make a write look guarded.

use crate::cors::has_side_effects;
use axum::extract::{MatchedPath, Request};
use axum::http::header::{IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::{HeaderMap, HeaderName, Method};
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

/// Fails if the request would write in spite of a precondition.
pub(super) fn check(request: &Request) -> Result<(), Error> {
    let Some(route) = request.extensions().get::<MatchedPath>() else { return Ok(()) };
    let method = request.method();
    let Some(name) = unsupported(method, route.as_str(), request.headers()) else { return Ok(()) };
    let message = format!(
        "{method} {} cannot evaluate the header {name}, so nothing was changed; only an \
         append to one partition, such as POST {APPEND}, evaluates one If-Match, and a \
         write to {KEY} one If-Match or If-None-Match",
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
            values.count() > 1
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
