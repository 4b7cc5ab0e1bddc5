//! Refuses a request that asks for something which its route would ignore.
//!
//! The OpenAPI description lists what each route honours, in every dialect. A query parameter, a
//! body or one of Ottla's headers that is not listed there fails with 400, before the handler runs.
//! `?dry_run=true` must not delete a topic because its route has no dry run.

use crate::codec::media::MediaType;
use crate::extract::body;
use crate::openapi;
use crate::state::HttpState;
use axum::body::{Body, HttpBody};
use axum::extract::{MatchedPath, Query, Request};
use axum::http::header::{CONTENT_RANGE, TRANSFER_ENCODING};
use axum::http::{HeaderMap, Method, Uri};
use serde::Deserialize;
use serde::de::IgnoredAny;
use server_core::error::{Error, ErrorKind};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The routes of monitors, which add parameters of their own to defeat caches.
const PROBES: [&str; 8] = [
    "/health",
    "/livez",
    "/metrics",
    "/openapi.json",
    "/ready",
    "/status/",
    "/v1/cluster/health",
    "/v1/openapi.json",
];

/// The parameters that Confluent's clients always send, each with the value that asks for nothing.
/// An empty value does not either.
const NEUTRAL: [(&str, &str); 17] = [
    ("aliases", "false"),
    ("contextPrefix", ""),
    ("defaultToGlobal", "false"),
    ("deleted", "false"),
    ("fetchMaxId", "false"),
    ("findTags", ""),
    ("force", "false"),
    ("format", ""),
    ("includeAuthorizedOperations", "false"),
    ("include_authorized_operations", "false"),
    ("limit", "-1"),
    ("normalize", "false"),
    ("offset", "0"),
    ("recursive", "false"),
    ("referenceFormat", ""),
    ("ruleType", ""),
    ("subject", ""),
];

/// The fields of a raw record that a request can set, after `record-`.
const RECORD_FIELDS: [&str; 4] = ["key", "key-encoding", "timestamp", "tombstone"];
/// Those that only a read has. They are accepted, so that its response can be produced again.
const READ_FIELDS: [&str; 3] = ["offset", "headers-left-out", "key-left-out"];

/// What one route honours.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Contract {
    parameters: Vec<Parameter>,
    request_body: Option<IgnoredAny>,
}

#[derive(Debug, Deserialize)]
struct Parameter {
    name: String,
    #[serde(rename = "in")]
    location: Location,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Location {
    Path,
    Query,
    Header,
}

#[derive(Deserialize)]
struct Description {
    /// The contracts by route and lower-case method.
    paths: HashMap<String, HashMap<String, Contract>>,
}

static DESCRIPTION: LazyLock<Description> = LazyLock::new(|| {
    serde_json::from_str(openapi::STORED).expect("a test has generated the description")
});

/// Returns the request unless its route would ignore a part of it.
pub(super) async fn check(state: &HttpState, request: Request) -> Result<Request, Error> {
    check_framing(request.headers())?;
    let Some(route) = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str) else {
        return Ok(request);
    };
    // The files of the console are not described.
    let Some(contract) = Contract::of(request.method(), route) else { return Ok(request) };
    contract.check_query(route, request.uri())?;
    contract.check_headers(request.method(), request.headers())?;
    if contract.request_body.is_some() || request.body().is_end_stream() {
        return Ok(request);
    }
    let (parts, body) = request.into_parts();
    let received = Box::pin(body::receive_document(state, &parts, body)).await?;
    // Many clients cannot send a POST without a document.
    if !matches!(received.bytes.trim_ascii(), b"" | b"{}" | b"null") {
        return Err(refusal("a body", "its options are query parameters"));
    }
    Ok(Request::from_parts(parts, Body::empty()))
}

fn refusal(what: &str, hint: &str) -> Error {
    let message = format!("this route does not take {what}, so nothing was done; {hint}");
    Error::new(ErrorKind::InvalidRequest, message)
}

/// Refuses a body that is not the whole content in plain form (RFC 9110 section 14.5, RFC 9112
/// section 6.1).
fn check_framing(headers: &HeaderMap) -> Result<(), Error> {
    if headers.contains_key(CONTENT_RANGE) {
        return Err(refusal("Content-Range", "send the whole content in one request"));
    }
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    if codings.any(|coding| !coding.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked")) {
        let message = "the only Transfer-Encoding is chunked; compress with Content-Encoding";
        return Err(Error::new(ErrorKind::UnknownCoding, message));
    }
    Ok(())
}

impl Contract {
    fn of(method: &Method, route: &str) -> Option<&'static Self> {
        let methods = DESCRIPTION.paths.get(route)?;
        let find = |method: &Method| {
            methods.iter().find(|(name, _)| name.eq_ignore_ascii_case(method.as_str()))
        };
        // A route without a handler for HEAD answers it with the handler for GET.
        let found = find(method).or_else(|| find(&Method::GET).filter(|_| method == Method::HEAD));
        found.map(|(_, contract)| contract)
    }

    fn names(&self, location: Location) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(move |it| it.location == location).map(|it| it.name.as_str())
    }

    fn has(&self, location: Location, name: &str) -> bool {
        self.names(location).any(|known| known == name)
    }

    fn check_query(&self, route: &str, uri: &Uri) -> Result<(), Error> {
        let mut pairs = uri.query().unwrap_or_default().split('&').filter(|it| !it.is_empty());
        let is_listed =
            |pair: &str| self.has(Location::Query, pair.split('=').next().unwrap_or(pair));
        // Most requests end here, without being decoded.
        if pairs.all(is_listed) || route == "/" || PROBES.iter().any(|it| route.starts_with(it)) {
            return Ok(());
        }
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|rejection| Error::new(ErrorKind::InvalidRequest, rejection.body_text()))?;
        for (name, value) in pairs {
            let is_neutral = |(known, neutral): &(&str, &str)| {
                *known == name && (value.is_empty() || value.eq_ignore_ascii_case(neutral))
            };
            let asks_for_nothing = !route.starts_with("/v1/") && NEUTRAL.iter().any(is_neutral);
            // Some libraries for web pages add `_` to defeat caches.
            if self.has(Location::Query, &name) || asks_for_nothing || name == "_" {
                continue;
            }
            let known: Vec<&str> = self.names(Location::Query).collect();
            let mut hint = match known.as_slice() {
                [] => "it has no parameters".to_owned(),
                known => format!("its parameters are {}", known.join(", ")),
            };
            if self.request_body.is_some() {
                hint += "; other options belong in the JSON body";
            }
            return Err(refusal(&format!("the parameter {name:?}"), &hint));
        }
        Ok(())
    }

    fn check_headers(&self, method: &Method, headers: &HeaderMap) -> Result<(), Error> {
        for name in headers.keys() {
            let text = name.as_str();
            let refuse = |hint: &str| Err(refusal(&format!("the header {text}"), hint));
            if let Some(field) = text.strip_prefix("record-") {
                let is_raw = method != Method::POST
                    || MediaType::from_content_type(headers, &[MediaType::Octets]).is_ok();
                if !(is_raw && self.has(Location::Header, "Record-Key")) {
                    return refuse("it describes a record whose value is the whole body");
                }
                if field.starts_with("header-") || READ_FIELDS.contains(&field) {
                    continue;
                }
                if !RECORD_FIELDS.contains(&field) {
                    return refuse("to add a header to the record, name it Record-Header-NAME");
                }
            } else if matches!(
                text,
                "idempotency-key" | "producer-id" | "producer-epoch" | "producer-seq"
            ) {
                // A read is safe to repeat, which is all that these headers ask for.
                if !method.is_safe() && !self.has(Location::Header, "Idempotency-Key") {
                    return refuse("only appends and transactions recognize a retry");
                }
            } else if text == "x-http-method-override" {
                return refuse("send the request with that method");
            } else {
                continue;
            }
            if headers.get_all(name).iter().nth(1).is_some() {
                return Err(refusal(&format!("the header {text} twice"), "send one"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V3_TOPIC: &str = "DELETE /v3/clusters/{cluster}/topics/{topic}";
    const PRODUCE: &str = "POST /v1/topics/{topic}/records";
    const PUT_KEY: &str = "PUT /v1/topics/{topic}/keys/{key}";

    fn passes(line: &str, query: &str, headers: &[(&'static str, &'static str)]) -> bool {
        let (method, route) = line.split_once(' ').unwrap();
        let method: Method = method.parse().unwrap();
        let contract = Contract::of(&method, route).unwrap();
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, value.parse().unwrap());
        }
        check_framing(&map).is_ok()
            && contract.check_query(route, &format!("/?{query}").parse().unwrap()).is_ok()
            && contract.check_headers(&method, &map).is_ok()
    }

    #[test]
    fn a_parameter_passes_if_its_route_honours_it_or_it_asks_for_nothing() {
        for (line, query, expected) in [
            ("DELETE /v1/topics/{topic}", "dry_run=true", true),
            ("DELETE /v1/topics/{topic}", "dry%5Frun=true&", true),
            ("DELETE /v1/topics/{topic}", "force=false", false),
            (V3_TOPIC, "", true),
            (V3_TOPIC, "dry_run=true", false),
            (V3_TOPIC, "dry_run", false),
            (V3_TOPIC, "validate_only=true", false),
            ("DELETE /subjects/{subject}", "permanent=true&force=False", true),
            ("DELETE /subjects/{subject}", "dryRun=true", false),
            ("DELETE /mode/{subject}", "recursive=true", false),
            ("POST /topics/{topic}", "async=true", true),
            ("POST /topics/{topic}/partitions/{partition}", "async=false", true),
            ("HEAD /v1/topics", "_=1", true),
            ("HEAD /v1/topics", "prefix=a", false),
            ("GET /healthz", "t=1", true),
        ] {
            assert_eq!(passes(line, query, &[]), expected, "{line}?{query}");
        }
    }

    #[test]
    fn a_header_of_ottla_passes_only_where_it_has_its_effect() {
        let (raw, key) = (("content-type", "application/octet-stream"), ("idempotency-key", "k"));
        for (line, headers, expected) in [
            (PRODUCE, vec![key], true),
            (PRODUCE, vec![key, key], false),
            (PRODUCE, vec![raw, ("record-key", "k"), ("record-offset", "1")], true),
            (PRODUCE, vec![raw, ("record-header-a", "1"), ("record-header-a", "2")], true),
            (PRODUCE, vec![raw, ("record-deliver-at", "1")], false),
            (PRODUCE, vec![("content-type", "application/json"), ("record-key", "k")], false),
            (PUT_KEY, vec![("record-timestamp", "1"), ("transfer-encoding", "chunked")], true),
            (PUT_KEY, vec![("content-range", "bytes 1-2/3")], false),
            (PUT_KEY, vec![("transfer-encoding", "gzip, chunked")], false),
            ("DELETE /v1/topics/{topic}", vec![key], false),
            ("DELETE /v1/topics/{topic}", vec![("record-header-ottla-stray", "true")], false),
            ("POST /v1/queues/{queue}/receive", vec![key], false),
            ("GET /v1/topics", vec![key], true),
            ("GET /v1/topics", vec![("x-http-method-override", "DELETE")], false),
        ] {
            assert_eq!(passes(line, "", &headers), expected, "{line} {headers:?}");
        }
    }
}
