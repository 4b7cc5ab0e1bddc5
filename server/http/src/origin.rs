//! The base URL that the client used: its scheme, host and path prefix, including those reported by
//! reverse proxies. Links in responses are built from it.
//!
//! | source | headers |
//! |---|---|
//! | RFC 7239 | `Forwarded: host=h;proto=https`, the first element |
//! | most proxies | `X-Forwarded-Host`, `-Proto`, `-Port`, and `-Prefix` or `-Path`, the first of a list |
//! | no proxy | `Host`, the scheme of the connection, no prefix |
//!
//! Any client can send these headers, so they affect only the handling of that client's own
//! request. A value that is not a valid host, scheme, port or plain path is ignored.

use super::connection::attributes::ConnectionInfo;
use super::host;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Uri, header};
use server_core::error::Error;

/// The maximum length of a path prefix, in bytes.
const PREFIX_BYTES_MAX: usize = 256;

/// The base URL as the client sees it, `http://host:port/prefix`, without a trailing slash.
pub(super) struct BaseUrl(pub(super) String);

impl BaseUrl {
    fn from_headers(uri: &Uri, headers: &HeaderMap, is_tls: bool) -> Self {
        let (forwarded_host, forwarded_scheme) = parse_forwarded(headers);
        let host = forwarded_host
            .or_else(|| first_element(headers, "x-forwarded-host").and_then(parse_host))
            .or_else(|| request_host(uri, headers))
            .unwrap_or_else(|| "localhost".to_owned());
        let scheme = forwarded_scheme
            .or_else(|| first_element(headers, "x-forwarded-proto").and_then(parse_scheme))
            .unwrap_or(if is_tls { "https" } else { "http" });
        let host = match first_element(headers, "x-forwarded-port").and_then(parse_port) {
            Some(port) if !has_port(&host) && !is_default_port(scheme, port) => {
                format!("{host}:{port}")
            }
            _ => host,
        };
        let prefix = ["x-forwarded-prefix", "x-forwarded-path"]
            .into_iter()
            .find_map(|name| first_element(headers, name).and_then(parse_prefix))
            .unwrap_or("");
        Self(format!("{scheme}://{host}{prefix}"))
    }

    /// Returns the hosts, with their ports, under which the client may know this node.
    pub(super) fn authorities(uri: &Uri, headers: &HeaderMap) -> impl Iterator<Item = String> {
        let x_forwarded_host = first_element(headers, "x-forwarded-host").and_then(parse_host);
        [request_host(uri, headers), x_forwarded_host, parse_forwarded(headers).0]
            .into_iter()
            .flatten()
    }
}

/// Returns the host of the request target, or else of the `Host` header.
fn request_host(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let field = || headers.get(header::HOST)?.to_str().ok().and_then(parse_host);
    uri.authority().map(ToString::to_string).or_else(field)
}

/// Returns the first element of a header's list. With several proxies, it comes from the one that
/// the client connected to.
fn first_element<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let value = headers.get(name)?.to_str().ok()?;
    Some(value.split(',').next()?.trim())
}

/// Returns the host and scheme of the first element of `Forwarded`.
fn parse_forwarded(headers: &HeaderMap) -> (Option<String>, Option<&'static str>) {
    let Some(element) = first_element(headers, header::FORWARDED.as_str()) else {
        return (None, None);
    };
    let mut forwarded_host = None;
    let mut forwarded_scheme = None;
    for pair in element.split(';') {
        let Some((name, value)) = pair.split_once('=') else { continue };
        let value = value.trim();
        let value = value.strip_prefix('"').and_then(|v| v.strip_suffix('"')).unwrap_or(value);
        match name.trim().to_ascii_lowercase().as_str() {
            "host" => forwarded_host = parse_host(value),
            "proto" => forwarded_scheme = parse_scheme(value),
            _ => {}
        }
    }
    (forwarded_host, forwarded_scheme)
}

fn parse_host(text: &str) -> Option<String> {
    let authority: Authority = host::parse_host(text.as_bytes()).ok()?;
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    authority.as_str().bytes().all(is_safe).then(|| authority.to_string())
}

fn parse_scheme(text: &str) -> Option<&'static str> {
    ["http", "https"].into_iter().find(|scheme| text.eq_ignore_ascii_case(scheme))
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

fn has_port(host: &str) -> bool {
    host.rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok() && !host.ends_with(']'))
}

fn is_default_port(scheme: &str, port: u16) -> bool {
    matches!((scheme, port), ("http", 80) | ("https", 443))
}

/// Returns the path without its trailing slash, if it consists only of plain segments.
fn parse_prefix(text: &str) -> Option<&str> {
    let path = text.trim_end_matches('/');
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~/%".contains(&byte);
    let is_valid = path.len() <= PREFIX_BYTES_MAX
        && path.starts_with('/')
        && path.bytes().all(is_safe)
        && path.split('/').skip(1).all(|segment| !["", ".", ".."].contains(&segment));
    is_valid.then_some(path)
}

impl<S: Send + Sync> FromRequestParts<S> for BaseUrl {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Error> {
        let is_tls =
            ConnectionInfo::of(&parts.extensions).is_some_and(|connection| connection.is_tls);
        Ok(Self::from_headers(&parts.uri, &parts.headers, is_tls))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::Request;

    fn base_url(headers: &[(&str, &str)]) -> String {
        let mut request = Request::builder().uri("/x");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(()).unwrap();
        BaseUrl::from_headers(request.uri(), request.headers(), false).0
    }

    #[test]
    fn the_base_url_is_derived_from_forwarding_headers() {
        let cases: &[(&[(&str, &str)], &str)] = &[
            (&[], "http://localhost"),
            (&[("host", "a:8080")], "http://a:8080"),
            (&[("host", "a"), ("x-forwarded-host", "b, c")], "http://b"),
            (&[("host", "a"), ("x-forwarded-proto", "https")], "https://a"),
            (&[("host", "a"), ("x-forwarded-proto", "HTTPS,http")], "https://a"),
            (
                &[("host", "a"), ("forwarded", "for=1.2.3.4;host=b;proto=https, host=c")],
                "https://b",
            ),
            (&[("host", "a"), ("forwarded", "Host=\"b:81\" ; Proto=http")], "http://b:81"),
            (&[("host", "a"), ("forwarded", "host=\"[::1]:81\"")], "http://[::1]:81"),
            (&[("host", "a"), ("forwarded", "for=b"), ("x-forwarded-host", "c")], "http://c"),
            (&[("host", "a"), ("x-forwarded-port", "444")], "http://a:444"),
            (&[("host", "a:1"), ("x-forwarded-port", "444")], "http://a:1"),
            (&[("host", "[::1]"), ("x-forwarded-port", "444")], "http://[::1]:444"),
            (
                &[("host", "a"), ("x-forwarded-proto", "https"), ("x-forwarded-port", "443")],
                "https://a",
            ),
            (&[("host", "a"), ("x-forwarded-prefix", "/kafka/")], "http://a/kafka"),
            (&[("host", "a"), ("x-forwarded-path", "/kafka/rest")], "http://a/kafka/rest"),
            (&[("host", "a"), ("x-forwarded-prefix", "/")], "http://a"),
        ];
        for (headers, expected) in cases {
            assert_eq!(base_url(headers), *expected, "{headers:?}");
        }
    }

    #[test]
    fn invalid_forwarding_headers_are_ignored() {
        for (name, value) in [
            ("x-forwarded-proto", "gopher"),
            ("x-forwarded-proto", "javascript"),
            ("x-forwarded-host", "b/c"),
            ("x-forwarded-host", "b\"c"),
            ("x-forwarded-host", "user@b"),
            ("x-forwarded-host", "b:port"),
            ("x-forwarded-host", ""),
            ("x-forwarded-port", "0"),
            ("x-forwarded-port", "99999"),
            ("x-forwarded-prefix", "//evil.example"),
            ("x-forwarded-prefix", "kafka"),
            ("x-forwarded-prefix", "/a/../b"),
            ("x-forwarded-prefix", "/a?b"),
            ("x-forwarded-prefix", "/a\"b"),
            ("x-forwarded-prefix", "/a b"),
            ("forwarded", "host"),
            ("forwarded", "host=\"b"),
            ("forwarded", "host=b/c;proto=ftp"),
        ] {
            assert_eq!(base_url(&[("host", "a"), (name, value)]), "http://a", "{name}: {value}");
        }
    }
}
