//! Media types: the `Content-Type` of a request, and content negotiation by `Accept` (RFC 9110
//! §12.5.1).

use axum::http::{HeaderMap, header};
use axum::response::Response;
use server_core::error::{Error, ErrorKind};
use std::fmt;

/// The media type of the schema registry.
pub(crate) const REGISTRY_JSON: &str = "application/vnd.schemaregistry.v1+json";

/// The media types in which records are sent and received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum MediaType {
    /// A JSON document.
    Json,
    /// One JSON document per line.
    Ndjson,
    /// An unbounded stream of server-sent events.
    EventStream,
    /// A single record whose value is the whole body.
    Octets,
    /// Record batches in their stored format.
    Batches,
    /// REST Proxy v2, keys and values as JSON.
    V2Json,
    /// REST Proxy v2, keys and values as base64.
    V2Binary,
    /// The Strimzi bridge's format, with keys and values as text.
    V2Text,
    /// REST Proxy v2, for responses without records.
    V2,
}

impl MediaType {
    /// Returns the name used in `Accept` and `Content-Type`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Ndjson => "application/x-ndjson",
            Self::EventStream => "text/event-stream",
            Self::Octets => "application/octet-stream",
            Self::Batches => "application/vnd.kafka.recordbatch.v2",
            Self::V2Json => "application/vnd.kafka.json.v2+json",
            Self::V2Binary => "application/vnd.kafka.binary.v2+json",
            Self::V2Text => "application/vnd.kafka.text.v2+json",
            Self::V2 => "application/vnd.kafka.v2+json",
        }
    }

    /// Returns the media type of a request's body, which must be one of `supported`. Parameters
    /// such as `charset` are ignored.
    pub(crate) fn from_content_type(
        headers: &HeaderMap,
        supported: &[Self],
    ) -> Result<Self, Error> {
        let names = || join_names(supported);
        let Some(value) = headers.get(header::CONTENT_TYPE) else {
            let message = format!("no Content-Type; supported: {}", names());
            return Err(Error::new(ErrorKind::UnsupportedType, message));
        };
        let text = value.to_str().unwrap_or("");
        let name = strip_parameters(text);
        supported.iter().copied().find(|media| media.matches_name(name)).ok_or_else(|| {
            let message =
                format!("Content-Type {text:?} is not supported here; supported: {}", names());
            Error::new(ErrorKind::UnsupportedType, message)
        })
    }

    /// Returns the type in `offered` that the `Accept` header ranks highest. On a tie, or without
    /// the header, the first one wins.
    pub(crate) fn negotiate(headers: &HeaderMap, offered: &[Self]) -> Result<Self, Error> {
        let ranges: Vec<AcceptRange<'_>> = headers
            .get_all(header::ACCEPT)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(split_elements)
            .filter_map(AcceptRange::parse)
            .collect();
        let mut best: Option<(Self, u16)> = None;
        for media in offered {
            let weight = weight_of(&ranges, media.name());
            if weight > best.map_or(0, |(_, weight)| weight) {
                best = Some((*media, weight));
            }
        }
        best.map(|(media, _)| media).ok_or_else(|| {
            let message = format!(
                "no type in the Accept header is available; available: {}",
                join_names(offered)
            );
            Error::new(ErrorKind::NotAcceptable, message)
        })
    }

    fn matches_name(self, name: &str) -> bool {
        let is_ndjson_alias =
            self == Self::Ndjson && name.eq_ignore_ascii_case("application/ndjson");
        is_ndjson_alias || name.eq_ignore_ascii_case(self.name())
    }
}

impl fmt::Display for MediaType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Returns whether the `Accept` header lists exactly this type. Wildcards do not count.
pub(crate) fn accepts_explicitly(headers: &HeaderMap, name: &str) -> bool {
    headers
        .get_all(header::ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(split_elements)
        .filter_map(AcceptRange::parse)
        .any(|accept| accept.weight > 0 && accept.range.eq_ignore_ascii_case(name))
}

/// Returns whether a request's body has this media type.
pub(crate) fn has_content_type(headers: &HeaderMap, name: &str) -> bool {
    let text = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    text.is_some_and(|text| strip_parameters(text).eq_ignore_ascii_case(name))
}

/// Rejects a document whose content type is not JSON, that of the schema registry, or a REST Proxy
/// type such as `application/vnd.kafka.v2+json`, `application/vnd.kafka.json.v2+json` or
/// `application/vnd.kafka+json`. Clients send the content type of their records with every request.
pub(crate) fn check_json_content_type(headers: &HeaderMap) -> Result<(), Error> {
    let text = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let name = strip_parameters(text.unwrap_or("")).to_ascii_lowercase();
    let is_registry_type =
        [REGISTRY_JSON, "application/vnd.schemaregistry+json"].contains(&name.as_str());
    if name == MediaType::Json.name() || is_registry_type || is_rest_proxy_type(&name) {
        return Ok(());
    }
    let message = format!(
        "Content-Type {:?} is not supported here; supported: {}",
        text.unwrap_or("none"),
        join_names(&[MediaType::Json, MediaType::V2])
    );
    Err(Error::new(ErrorKind::UnsupportedType, message))
}

/// Returns whether `name` matches `application/vnd.kafka[.FORMAT][.vN]+json`.
fn is_rest_proxy_type(name: &str) -> bool {
    const FORMATS: [&str; 6] = ["json", "binary", "text", "avro", "jsonschema", "protobuf"];
    let inner = name.strip_prefix("application/vnd.kafka").and_then(|n| n.strip_suffix("+json"));
    inner.is_some_and(|inner| {
        let unversioned =
            ["", ".v1", ".v2", ".v3"].iter().filter_map(|version| inner.strip_suffix(version));
        unversioned
            .map(|format| format.strip_prefix('.').unwrap_or(format))
            .any(|format| format.is_empty() || FORMATS.contains(&format))
    })
}

/// Strips the parameters from a content type such as `application/json; charset=utf-8`.
fn strip_parameters(text: &str) -> &str {
    text.split([';', ',']).next().unwrap_or("").trim()
}

fn join_names(types: &[MediaType]) -> String {
    types.iter().map(|media| media.name()).collect::<Vec<_>>().join(", ")
}

/// Splits a header value at commas, except at those inside quotes.
fn split_elements(value: &str) -> impl Iterator<Item = &str> {
    let mut quoted = false;
    value.split(move |c| {
        quoted ^= c == '"';
        c == ',' && !quoted
    })
}

/// One element of `Accept`: a range and its weight in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct AcceptRange<'a> {
    range: &'a str,
    weight: u16,
}

impl<'a> AcceptRange<'a> {
    fn parse(element: &'a str) -> Option<Self> {
        let mut parts = element.split(';').map(str::trim);
        let range = parts.next().filter(|range| !range.is_empty())?;
        let mut weight = 1000;
        for parameter in parts {
            if let Some((name, value)) = parameter.split_once('=')
                && name.trim().eq_ignore_ascii_case("q")
            {
                weight = parse_weight(value.trim());
            }
        }
        Some(Self { range, weight })
    }

    /// Returns how specifically the range matches `name`: 0 for no match, 1 for any type, 2 for the
    /// top-level type, 3 for the syntax suffix or a legacy alias, and 4 for an exact match.
    fn specificity(&self, name: &str) -> u8 {
        if self.range.eq_ignore_ascii_case(name) {
            return 4;
        }
        let offered = name.split_once('/').unwrap_or((name, ""));
        match self.range.split_once('/') {
            // Java's HttpURLConnection sends a bare `*`.
            None if self.range == "*" => 1,
            Some(("*", "*")) => 1,
            Some((top_level, _)) if !top_level.eq_ignore_ascii_case(offered.0) => 0,
            Some((_, "*")) => 2,
            Some((_, subtype)) => {
                let suffix = subtype.strip_prefix('*').filter(|suffix| suffix.starts_with('+'));
                let same_syntax = suffix.is_some_and(|suffix| {
                    let tail = offered.1.len().checked_sub(suffix.len());
                    let tail = tail.and_then(|at| offered.1.get(at..));
                    tail.is_some_and(|tail| tail.eq_ignore_ascii_case(suffix))
                });
                // Legacy names of the v2 media type.
                let legacy = name == MediaType::V2.name()
                    && ["vnd.kafka+json", "vnd.kafka.v1+json"]
                        .iter()
                        .any(|legacy| subtype.eq_ignore_ascii_case(legacy));
                if same_syntax || legacy { 3 } else { 0 }
            }
            None => 0,
        }
    }
}

/// Returns the weight of the most specific matching range, or 1000 if there are no ranges.
fn weight_of(ranges: &[AcceptRange<'_>], name: &str) -> u16 {
    if ranges.is_empty() {
        return 1000;
    }
    ranges
        .iter()
        .map(|range| (range.specificity(name), range.weight))
        .filter(|(specificity, _)| *specificity > 0)
        .max()
        .map_or(0, |(_, weight)| weight)
}

/// Parses a `q` value into thousandths: `0.85` and `.85` are 850. The value is clamped to between 0
/// and 1. A non-numeric value counts as 1, because a client that sends a malformed weight still
/// accepts the type.
fn parse_weight(text: &str) -> u16 {
    if text.starts_with('-') {
        return 0;
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !is_digits(whole) || !is_digits(fraction) {
        return 1000;
    }
    if whole.bytes().any(|digit| digit != b'0') {
        return 1000;
    }
    fraction
        .bytes()
        .chain([b'0'; 3])
        .take(3)
        .fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'))
}

/// Returns whether a response has a streaming content type (server-sent events or NDJSON).
pub(crate) fn is_streaming(response: &Response) -> bool {
    let media = response.headers().get(header::CONTENT_TYPE);
    let media = media.and_then(|media| media.to_str().ok()).unwrap_or_default();
    media.starts_with("text/event-stream") || media.contains("ndjson")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accept(values: &[&'static str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(header::ACCEPT, (*value).parse().unwrap());
        }
        headers
    }

    const OFFERED: &[MediaType] = &[MediaType::Json, MediaType::Ndjson, MediaType::Octets];

    #[test]
    fn content_negotiation_selects_the_best_offered_media_type() {
        let cases: &[(&[&'static str], Option<MediaType>)] = &[
            (&[], Some(MediaType::Json)),
            (&["*/*"], Some(MediaType::Json)),
            (&["application/*"], Some(MediaType::Json)),
            (&["text/*"], None),
            (&["application/x-ndjson"], Some(MediaType::Ndjson)),
            (&["APPLICATION/X-NDJSON"], Some(MediaType::Ndjson)),
            (&["application/json;q=0.5, application/x-ndjson"], Some(MediaType::Ndjson)),
            (&["application/json;q=0.5", "application/x-ndjson;q=0.6"], Some(MediaType::Ndjson)),
            (&["application/json;q=0, */*;q=0.1"], Some(MediaType::Ndjson)),
            (&["application/*;q=0.2, application/octet-stream;q=0.3"], Some(MediaType::Octets)),
            (&["text/event-stream"], None),
            (&["text/html, */*;q=0.8"], Some(MediaType::Json)),
            (&["application/x-ndjson;q=nonsense"], Some(MediaType::Ndjson)),
            (&[""], Some(MediaType::Json)),
            (&[" , ,"], Some(MediaType::Json)),
            (&["*"], Some(MediaType::Json)),
            (&["*;q=0"], None),
            (&["text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2"], Some(MediaType::Json)),
            (&["application/json;q=.2, application/x-ndjson;q=.3"], Some(MediaType::Ndjson)),
            (&["application/json;q=0.2, application/x-ndjson;q=5"], Some(MediaType::Ndjson)),
            (&["application/json;q=-1, application/x-ndjson;q=0.001"], Some(MediaType::Ndjson)),
            (
                &["application/json; q = 0.25 ,application/x-ndjson ;Q=0.333333"],
                Some(MediaType::Ndjson),
            ),
            (&["application/json;q=0.00001, application/x-ndjson;q=1."], Some(MediaType::Ndjson)),
            (
                &["application/xml;x=\"a,application/json\", application/x-ndjson"],
                Some(MediaType::Ndjson),
            ),
            (&["application/*+json"], None),
            (&["application/json;version=1;q=0.9;ext=x"], Some(MediaType::Json)),
            (&["application/x-ndjson; charset=utf-8"], Some(MediaType::Ndjson)),
        ];
        for (values, expected) in cases {
            let actual = MediaType::negotiate(&accept(values), OFFERED);
            assert_eq!(actual.as_ref().ok(), expected.as_ref(), "{values:?}");
            if let Err(error) = actual {
                assert_eq!(error.kind, ErrorKind::NotAcceptable);
                assert!(error.message.contains("application/x-ndjson"), "{error}");
            }
        }
    }

    #[test]
    fn suffix_wildcards_and_legacy_media_types_are_accepted() {
        let offered = &[MediaType::V2, MediaType::Json, MediaType::V2Json];
        for (value, expected) in [
            ("application/*+json", MediaType::V2),
            ("application/json;q=0.5, application/*+json", MediaType::V2),
            (
                "application/*+json, application/vnd.kafka.v2+json;q=0.1, application/json",
                MediaType::Json,
            ),
            ("application/vnd.kafka+json", MediaType::V2),
            ("application/vnd.kafka.v1+json, application/json;q=0.5", MediaType::V2),
        ] {
            assert_eq!(MediaType::negotiate(&accept(&[value]), offered), Ok(expected), "{value}");
        }
    }

    #[test]
    fn common_json_content_types_are_accepted() {
        let check = |name: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, name.parse().unwrap());
            check_json_content_type(&headers).is_ok()
        };
        for name in [
            "application/json",
            "Application/JSON;charset=UTF-8",
            "application/json, application/json",
            "application/vnd.kafka+json",
            "application/vnd.kafka.v1+json",
            "application/vnd.kafka.v2+json",
            "application/vnd.kafka.json.v2+json",
            "application/vnd.kafka.binary.v2+json; charset=utf-8",
            "application/vnd.kafka.binary.v1+json",
            "application/vnd.kafka.avro.v2+json",
            "application/vnd.kafka.jsonschema.v2+json",
            "application/vnd.kafka.protobuf.v2+json",
        ] {
            assert!(check(name), "{name}");
        }
        for name in [
            "",
            "text/plain",
            "application/x-www-form-urlencoded",
            "application/vnd.kafka.xml.v2+json",
            "application/vnd.kafka.v2",
            "application/vnd.kafkajson",
            "application/jsonx",
        ] {
            assert!(!check(name), "{name}");
        }
    }

    #[test]
    fn content_type_matching_ignores_parameters() {
        let mut headers = HeaderMap::new();
        let error = MediaType::from_content_type(&headers, OFFERED).unwrap_err();
        assert_eq!(error.kind, ErrorKind::UnsupportedType);
        headers.insert(header::CONTENT_TYPE, "Application/JSON; charset=utf-8".parse().unwrap());
        assert_eq!(MediaType::from_content_type(&headers, OFFERED), Ok(MediaType::Json));
        headers.insert(header::CONTENT_TYPE, "application/ndjson".parse().unwrap());
        assert_eq!(MediaType::from_content_type(&headers, OFFERED), Ok(MediaType::Ndjson));
        headers.insert(header::CONTENT_TYPE, "text/plain".parse().unwrap());
        let error = MediaType::from_content_type(&headers, OFFERED).unwrap_err();
        assert!(error.message.contains("text/plain"), "{error}");
    }

    proptest::proptest! {
        #[test]
        fn parsing_an_arbitrary_accept_header_never_panics(value in "[ -~]{0,80}") {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT, value.parse().unwrap());
            let _result = MediaType::negotiate(&headers, OFFERED);
        }
    }
}
