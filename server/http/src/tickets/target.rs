//! The read that a URL names, and the place of a ticket in a request.

use axum::extract::{MatchedPath, Query};
use axum::http::request::Parts;
use axum::http::{Extensions, Method, Uri};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use server_core::error::{Error, ErrorKind};

/// The query parameter that holds a ticket.
pub(crate) const PARAMETER: &str = "ticket";
/// The only parameter that the holder of a ticket may choose.
const FREE_PARAMETER: &str = "last_event_id";
/// The routes whose GET accepts a ticket. Anywhere else, it is no credential.
pub(crate) const ROUTES: [&str; 3] = [
    "/v1/topics/{topic}/records",
    "/v1/topics/{topic}/partitions/{partition}/records",
    "/v1/groups/{group}/records",
];

/// The source of a read's records.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Source {
    Topic(String),
    Partition(String, u32),
    Group(String),
}

/// A read. Its parts are decoded and sorted, because browsers and proxies respell URLs.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Target {
    pub(crate) source: Source,
    parameters: Vec<(String, String)>,
}

impl Target {
    /// Parses the URL for which a client requests a ticket.
    pub(crate) fn parse(url: &str) -> Result<Self, Error> {
        match url.parse() {
            Ok(uri) if url.starts_with('/') && !url.contains('#') => Self::of(&uri),
            _ => Err(invalid_url(
                "expected a percent-encoded path and query, without a host or a fragment",
            )),
        }
    }

    pub(super) fn of(uri: &Uri) -> Result<Self, Error> {
        let source = parse_source(uri.path()).ok_or_else(|| {
            invalid_url(&format!("the path must be one of {}", ROUTES.join(", ")))
        })?;
        let Query(mut parameters) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|_malformed| invalid_url("the query is malformed"))?;
        parameters.retain(|(name, _)| name != FREE_PARAMETER);
        // The values of a repeated name keep their order.
        parameters.sort_by(|one, other| one.0.cmp(&other.0));
        let target = Self { source, parameters };
        match target.parameter(PARAMETER) {
            Some(_) => Err(invalid_url("it already has a ticket")),
            None => Ok(target),
        }
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

fn parse_source(path: &str) -> Option<Source> {
    let name = |segment: &str| {
        let decoded = percent_decode_str(segment).decode_utf8().ok()?;
        (!decoded.is_empty()).then(|| decoded.into_owned())
    };
    let segments: Vec<&str> =
        path.strip_prefix("/v1/")?.strip_suffix("/records")?.split('/').collect();
    match *segments.as_slice() {
        ["topics", topic] => Some(Source::Topic(name(topic)?)),
        ["topics", topic, "partitions", number] => {
            Some(Source::Partition(name(topic)?, number.parse().ok()?))
        }
        ["groups", group] => Some(Source::Group(name(group)?)),
        _ => None,
    }
}

fn invalid_url(reason: &str) -> Error {
    Error::new(ErrorKind::InvalidRequest, format!("url: {reason}"))
}

fn ticket_in(pair: &str) -> Option<&str> {
    pair.strip_prefix(PARAMETER)?.strip_prefix('=')
}

/// Returns whether a request has a ticket and is of a kind that accepts one.
pub(crate) fn is_presented(method: &Method, uri: &Uri, extensions: &Extensions) -> bool {
    method == Method::GET
        && uri.query().is_some_and(|query| query.split('&').any(|pair| ticket_in(pair).is_some()))
        && extensions.get::<MatchedPath>().is_some_and(|route| ROUTES.contains(&route.as_str()))
}

/// Removes the ticket from a request, so that no handler can log or repeat it.
pub(crate) fn take(parts: &mut Parts) -> Option<String> {
    if !is_presented(&parts.method, &parts.uri, &parts.extensions) {
        return None;
    }
    let mut pairs: Vec<&str> = parts.uri.query()?.split('&').collect();
    let index = pairs.iter().position(|pair| ticket_in(pair).is_some())?;
    let ticket = ticket_in(pairs.remove(index))?.to_owned();
    let mut uri = parts.uri.clone().into_parts();
    uri.path_and_query = Some(format!("{}?{}", parts.uri.path(), pairs.join("&")).parse().ok()?);
    parts.uri = Uri::from_parts(uri).ok()?;
    // A redirect would have to pass the ticket on, so this node serves the read itself.
    parts.headers.remove("prefer");
    Some(ticket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_spelling_and_the_last_event_id_are_free() {
        let issued = Target::parse("/v1/groups/g:1/records?topics=a,b&rack=r").unwrap();
        for (url, is_same) in [
            ("/v1/groups/g%3A1/records?rack=r&topics=a%2Cb&", true),
            ("/v1/groups/g:1/records?topics=a,b&last_event_id=a/0:1&rack=r", true),
            ("/v1/groups/g:1/records?topics=a,b", false),
            ("/v1/groups/g:1/records?topics=a,b%26rack=r", false),
            ("/v1/groups/g:1/records?topics=a,b&rack=r&topics=c", false),
            ("/v1/groups/g:1/records?topics=a,b&rack=r&auto_commit=true", false),
            ("/v1/groups/g:2/records?topics=a,b&rack=r", false),
            ("/v1/topics/g:1/records?topics=a,b&rack=r", false),
        ] {
            assert_eq!(Target::parse(url).unwrap() == issued, is_same, "{url}");
        }
    }
}
