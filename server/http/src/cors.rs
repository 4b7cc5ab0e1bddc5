//! Cross-origin requests from browsers: which are accepted, and which origins may read the
//! responses (CORS).
//!
//! | request | read-only | with side effects |
//! |---|---|---|
//! | none of the three headers, and not from a browser | accepted | accepted |
//! | none of them, and a GET that accepts HTML or has a browser's `User-Agent` | accepted | 403 |
//! | `Sec-Fetch-Site: same-origin` or `none` | accepted | accepted |
//! | any other `Sec-Fetch-Site`, or without it a foreign `Origin` | accepted, but unreadable by the page | 403 |
//! | neither header, and a foreign `Referer` | accepted, but unreadable by the page | 403 |
//! | an `Origin` listed in `--cors-origin` | accepted | accepted |
//!
//! Every method except GET, HEAD and OPTIONS has side effects, as do the GETs that advance a
//! consumer. Browsers send `Sec-Fetch-Site` only over HTTPS and to localhost. Elsewhere the check
//! falls back to `Origin` and `Referer`, both of which a page can suppress in a GET.

use super::host::HostPolicy;
use super::origin::BaseUrl;
use crate::codec::media;
use axum::body::Body;
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use server_core::error::{Error, ErrorKind};

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const REQUEST_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-request-private-network");
const ALLOW_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-allow-private-network");
const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// The GET routes with side effects: they join a group, commit offsets or advance positions.
pub(super) const GETS_WITH_SIDE_EFFECTS: &[&str] = &[
    "/consumers/{group}/instances/{instance}/records",
    "/v1/groups/{group}/members/{member}/records",
    "/v1/groups/{group}/records",
];

/// The path prefix of the console's files.
pub(super) const CONSOLE_PREFIX: &str = "/console/";
/// The methods that an allowed origin may use.
const ALLOWED_METHODS: HeaderValue =
    HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE");
/// How long a browser may cache a preflight response, in seconds.
const PREFLIGHT_MAX_AGE: HeaderValue = HeaderValue::from_static("600");
const VARY_ON_PREFLIGHT: HeaderValue = HeaderValue::from_static(
    "origin, access-control-request-method, access-control-request-headers, \
     access-control-request-private-network",
);
/// The console's content security policy: only its own scripts, no framing, and no connections to
/// other hosts.
const CONSOLE_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
);
/// The worker that looks for another node. It has no access to the page or to its credentials.
const PROBE_PATH: &str = "/console/probe.js";
/// That worker's policy. A list of hosts would disclose the brokers' addresses without a login, and
/// would lack those that join later.
const PROBE_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; connect-src 'self' http://*:*/console/standby https://*:*/console/standby",
);

/// The properties of a request that determine its CORS and browser security handling.
pub(super) struct BrowserRequest {
    origin: CorsMatch,
    /// The content security policy, for a file of the console.
    policy: Option<HeaderValue>,
}

/// The result of matching a request's origin against `--cors-origin`.
enum CorsMatch {
    /// No origins are configured.
    Off,
    /// The request's origin is not listed, or the request has none.
    Unlisted,
    /// The request's origin is listed.
    Allowed(HeaderValue),
}

impl BrowserRequest {
    /// Classifies a request.
    pub(super) fn classify(access: &HostPolicy, request: &Request) -> Self {
        let origin = request.headers().get(header::ORIGIN);
        let allowed = origin.filter(|origin| {
            access.origins.iter().any(|allowed| allowed.as_str().as_bytes() == origin.as_bytes())
        });
        let origin = match allowed {
            Some(allowed) => CorsMatch::Allowed(allowed.clone()),
            None if access.origins.is_empty() => CorsMatch::Off,
            None => CorsMatch::Unlisted,
        };
        let policy = match request.uri().path() {
            PROBE_PATH => Some(PROBE_POLICY),
            path => (path == "/" || path.starts_with(CONSOLE_PREFIX)).then_some(CONSOLE_POLICY),
        };
        Self { origin, policy }
    }

    /// Rejects a request with side effects from an origin that is not allowed.
    pub(super) fn check(&self, request: &Request) -> Result<(), Error> {
        let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
        if matches!(self.origin, CorsMatch::Allowed(_))
            || !has_side_effects(request.method(), route)
        {
            return Ok(());
        }
        match cross_origin_header(request) {
            None => Ok(()),
            Some(evidence) => {
                let message = format!(
                    "{evidence}: a cross-origin request with side effects is allowed only if --cors-origin \
                    lists its origin"
                );
                Err(Error::new(ErrorKind::ForeignOrigin, message))
            }
        }
    }

    /// Returns the response to a CORS preflight request, or `None` if the request is not one or
    /// CORS is off.
    pub(super) fn preflight(&self, request: &Request) -> Option<Result<Response, Error>> {
        let headers = request.headers();
        if matches!(self.origin, CorsMatch::Off)
            || request.method() != Method::OPTIONS
            || !headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
        {
            return None;
        }
        if matches!(self.origin, CorsMatch::Unlisted) {
            let origin = headers.get(header::ORIGIN);
            let message = format!("Origin {}: not listed in --cors-origin", quote_header(origin));
            return Some(Err(Error::new(ErrorKind::ForeignOrigin, message)));
        }
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let response_headers = response.headers_mut();
        response_headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, ALLOWED_METHODS);
        response_headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE);
        response_headers.insert(header::VARY, VARY_ON_PREFLIGHT);
        // A trusted origin may send any header, like a client that is not a browser.
        if let Some(names) = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            response_headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        if headers.contains_key(REQUEST_PRIVATE_NETWORK) {
            response_headers.insert(ALLOW_PRIVATE_NETWORK, HeaderValue::from_static("true"));
        }
        Some(Ok(response))
    }

    /// Adds the CORS and browser security headers to a response.
    pub(super) fn add_headers(self, headers: &mut HeaderMap) {
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
        if let Some(policy) = self.policy {
            headers.insert(header::CONTENT_SECURITY_POLICY, policy);
            headers.insert(header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
            headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        }
        if matches!(self.origin, CorsMatch::Off) {
            return;
        }
        if !headers.contains_key(header::ACCESS_CONTROL_ALLOW_METHODS) {
            headers.append(header::VARY, HeaderValue::from_static("origin"));
        }
        if let CorsMatch::Allowed(origin) = self.origin {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        }
    }
}

/// Returns whether a request can have side effects.
pub(super) fn has_side_effects(method: &Method, route: Option<&str>) -> bool {
    match *method {
        Method::OPTIONS => false,
        Method::GET | Method::HEAD => {
            route.is_some_and(|route| GETS_WITH_SIDE_EFFECTS.contains(&route))
        }
        _ => true,
    }
}

/// Returns the header and value that identify a request as cross-origin, if any.
fn cross_origin_header(request: &Request) -> Option<String> {
    let headers = request.headers();
    if let Some(site) = headers.get(SEC_FETCH_SITE) {
        let is_same_origin = site == "same-origin" || site == "none";
        return (!is_same_origin).then(|| format!("Sec-Fetch-Site {}", quote_header(Some(site))));
    }
    let origin = headers.get(header::ORIGIN);
    let (name, value) = match (origin, headers.get(header::REFERER)) {
        (Some(origin), _) => ("Origin", origin),
        (None, Some(referer)) => ("Referer", referer),
        (None, None) => return anonymous_browser_header(request),
    };
    let text = value.to_str().unwrap_or("");
    let authority = text.split_once("://").map(|(_, rest)| rest.split('/').next().unwrap_or(rest));
    let is_same_origin = authority.is_some_and(|authority| {
        BaseUrl::authorities(request.uri(), headers)
            .any(|is_same_origin| is_same_origin.eq_ignore_ascii_case(authority))
    });
    (!is_same_origin).then(|| format!("{name} {}", quote_header(Some(value))))
}

/// Returns the header that shows a GET to come from a browser, which has not said for which page.
/// A browser adds `Origin` to every other method. A ticket is no excuse, because a page can make
/// the unsigned kind that an unsecured node accepts.
fn anonymous_browser_header(request: &Request) -> Option<String> {
    let (method, headers) = (request.method(), request.headers());
    if !method.is_safe() {
        return None;
    }
    // PowerShell also begins with `Mozilla/`, but only a browser names its engine.
    let agent = headers.get(header::USER_AGENT);
    let names_engine = |text: &str| text.contains("Gecko") || text.contains("Trident/");
    if agent.is_some_and(|agent| names_engine(&String::from_utf8_lossy(agent.as_bytes()))) {
        return Some(format!("User-Agent {} without Origin or Referer", quote_header(agent)));
    }
    media::accepts_explicitly(headers, "text/html")
        .then(|| "Accept text/html without Origin or Referer".to_owned())
}

fn quote_header(value: Option<&HeaderValue>) -> String {
    match value {
        Some(value) => format!("{:?}", String::from_utf8_lossy(value.as_bytes())),
        None => "(none)".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(
        access: &HostPolicy,
        method: &str,
        headers: &[(&'static str, &'static str)],
    ) -> bool {
        let mut request = Request::builder().method(method).uri("/topics/t");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::empty()).unwrap();
        BrowserRequest::classify(access, &request).check(&request).is_ok()
    }

    #[test]
    fn browser_writes_require_the_same_origin_or_an_allowed_origin() {
        let cases: &[(&[(&'static str, &'static str)], bool)] = &[
            (&[], true),
            (&[("sec-fetch-site", "same-origin"), ("origin", "http://other")], true),
            (&[("sec-fetch-site", "none")], true),
            (&[("sec-fetch-site", "same-site"), ("origin", "http://localhost:80")], false),
            (&[("sec-fetch-site", "cross-site")], false),
            (&[("sec-fetch-site", "cross-site"), ("origin", "https://good.example")], true),
            (&[("sec-fetch-site", "")], false),
            (&[("origin", "http://localhost:8080")], true),
            (&[("origin", "https://LOCALHOST:8080")], true),
            (&[("origin", "http://localhost:8081")], false),
            (&[("origin", "http://evil.example")], false),
            (&[("origin", "null")], false),
            (&[("origin", "")], false),
            (&[("origin", "https://good.example")], true),
            (&[("origin", "https://good.example.evil.example")], false),
            (&[("referer", "http://localhost:8080/")], true),
            (&[("referer", "http://evil.example/http://localhost:8080/")], false),
            (&[("x-forwarded-host", "public.example"), ("origin", "https://public.example")], true),
            (&[("x-forwarded-host", "public.example"), ("origin", "https://evil.example")], false),
        ];
        let origins = vec!["https://good.example".parse().unwrap()];
        let access = HostPolicy { origins, ..HostPolicy::default() };
        for (headers, expected) in cases {
            let mut all = headers.to_vec();
            all.push(("host", "localhost:8080"));
            for method in ["POST", "PUT", "PATCH", "DELETE", "PURGE"] {
                assert_eq!(is_accepted(&access, method, &all), *expected, "{method} {headers:?}");
            }
            for method in ["GET", "HEAD", "OPTIONS"] {
                assert!(is_accepted(&access, method, &all), "{method} {headers:?}");
            }
        }
    }

    #[test]
    fn a_get_that_advances_a_consumer_counts_as_state_changing() {
        for route in GETS_WITH_SIDE_EFFECTS {
            assert!(has_side_effects(&Method::GET, Some(route)));
            assert!(has_side_effects(&Method::HEAD, Some(route)));
        }
        assert!(!has_side_effects(&Method::GET, Some("/v1/topics/{topic}/records")));
        assert!(!has_side_effects(&Method::GET, None));
    }
}
