//! The web console, served at `/` on every node. It calls the public HTTP API as the logged-in
//! user.
//!
//! The sources in `page/` are served unchanged, without a build step. `index.html` references the
//! other files.
//!
//! | `--console` | `/` in a browser | changes allowed from the console |
//! |---|---|---|
//! | `on` | the console | those that the user has permission for |
//! | `read-only` | the console | none |
//! | `off` | an empty object, as for REST Proxy v2 clients | |

mod standby;

use super::codec::media;
use super::cors::{CONSOLE_PREFIX, has_side_effects};
use super::response::with_content_type;
use axum::Router;
use axum::extract::{MatchedPath, Path, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use server_admin::Broker;
use server_core::config::{Config, ConsoleAccess, ConsoleColour};
use server_core::error::{Error, ErrorKind};
use sha2::{Digest, Sha256};
use std::io::Write;
use std::sync::LazyLock;

/// The header that marks requests sent by the console.
pub(super) const CONSOLE_HEADER: HeaderName = HeaderName::from_static("x-ottla-console");

const HTML: &str = "text/html; charset=utf-8";
/// The modules that the start page needs. They are preloaded so that the browser requests them in
/// parallel.
const PRELOADED: &[&str] = &[
    "main.js",
    "html.js",
    "api.js",
    "failover.js",
    "format.js",
    "live.js",
    "parts.js",
    "route.js",
    "activity.js",
    "chart.js",
    "events.js",
    "health.js",
    "json.js",
    "permissions.js",
    "queues.js",
    "pages/overview.js",
    "renderer/dom.js",
    "renderer/hooks.js",
    "renderer/template.js",
    "renderer/tree.js",
];

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_bytes!(concat!("page/", $name)))),*] };
}

const SOURCES: &[(&str, &[u8])] = files! {
    "activity.js" "api.js" "chart.js" "delivery-time.js" "diff.js" "events.js" "export.js" "format.js" "health.js" "html.js" "icon.svg"
    "json.js" "live.js" "main.js" "parts.js" "permissions.js" "queues.js" "route.js" "style.css" "subjects.js" "table.js" "value.js"
    "pages/api.js" "pages/brokers.js" "pages/dead-records.js" "pages/gaps.js" "pages/group.js" "pages/groups.js"
    "pages/guard.js" "pages/held-back.js" "pages/job-change.js" "pages/keys.js" "pages/moves.js" "pages/overview.js"
    "pages/produce.js" "pages/produce-field.js" "pages/queue-charts.js" "pages/queues.js" "pages/record-list.js" "pages/records.js"
    "pages/scheduled-jobs.js" "pages/schema-editor.js" "pages/schema-text.js" "pages/schemas.js" "pages/search.js"
    "pages/security.js" "pages/settings.js" "pages/subject.js" "pages/subject-changes.js"
    "pages/tail.js" "pages/timeline.js" "pages/topic.js" "pages/topic-queues.js" "pages/topic-retention.js"
    "pages/topic-tiering.js" "pages/topics.js"
    "pages/transactions.js" "pages/what-if.js" "pages/window.js"
    "renderer/dom.js" "renderer/hooks.js" "renderer/template.js" "renderer/tree.js"
    "failover.js" "fields.js" "match.js" "probe.js" "pages/record-columns.js" "pages/record-consumers.js"
    "input.js" "pages/produce-target.js"
};

static FILES: LazyLock<Vec<(&str, Asset)>> = LazyLock::new(|| {
    let to_asset = |(name, bytes): &(&'static str, &'static [u8])| {
        let content_type = match name.rsplit('.').next() {
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            _ => "image/svg+xml",
        };
        (*name, Asset::new(content_type, Bytes::from_static(bytes)))
    };
    SOURCES.iter().map(to_asset).collect()
});

/// The console of a node.
#[derive(Debug, Clone)]
pub struct Console {
    access: ConsoleAccess,
    index: Asset,
}

/// A file, plain and compressed.
#[derive(Debug, Clone)]
struct Asset {
    content_type: &'static str,
    plain: Bytes,
    gzip: Bytes,
    etag: HeaderValue,
}

impl Default for Console {
    fn default() -> Self {
        Self::of(&Config::default())
    }
}

impl Console {
    /// Builds the console from a node's configuration.
    pub fn of(config: &Config) -> Self {
        let preload =
            |name: &&str| format!("<link rel=\"modulepreload\" href=\"console/{name}\">\n");
        let access = match config.console {
            ConsoleAccess::On => "on",
            ConsoleAccess::ReadOnly | ConsoleAccess::Off => "read-only",
        };
        let colour = match config.console_colour {
            ConsoleColour::Teal => "teal",
            ConsoleColour::Blue => "blue",
            ConsoleColour::Green => "green",
            ConsoleColour::Grey => "grey",
            ConsoleColour::Orange => "orange",
            ConsoleColour::Purple => "purple",
            ConsoleColour::Red => "red",
        };
        let name = config.console_name.as_deref().unwrap_or("Ottla");
        let name = name.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let index = include_str!("page/index.html")
            .replace("{{access}}", access)
            .replace("{{colour}}", colour)
            .replace("{{preloads}}", PRELOADED.iter().map(preload).collect::<String>().trim_end())
            .replace("{{name}}", &name);
        Self { access: config.console, index: Asset::new(HTML, index.into()) }
    }

    /// Returns the start page if the console is enabled and the request for `/` accepts HTML,
    /// otherwise `None`.
    pub(super) fn index(&self, headers: &HeaderMap) -> Option<Response> {
        let should_serve =
            self.access != ConsoleAccess::Off && media::accepts_explicitly(headers, "text/html");
        should_serve.then(|| self.index.respond(headers))
    }

    fn is_read_only(&self) -> bool {
        self.access != ConsoleAccess::On
    }

    /// Rejects requests for the files of a disabled console, and modifying requests from a
    /// read-only console.
    pub(super) fn check(&self, request: &Request) -> Result<(), Error> {
        if self.access == ConsoleAccess::Off && request.uri().path().starts_with(CONSOLE_PREFIX) {
            return Err(Error::new(
                ErrorKind::NotFound,
                "the console is disabled on this node (--console)",
            ));
        }
        let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
        let is_read_only = self.is_read_only() && request.headers().contains_key(CONSOLE_HEADER);
        if is_read_only && has_side_effects(request.method(), route) {
            let message = "the console is read-only on this node (--console)";
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        Ok(())
    }
}

impl Asset {
    fn new(content_type: &'static str, plain: Bytes) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        let written = encoder.write_all(&plain).and_then(|()| encoder.finish());
        let gzip = written.expect("writing to a Vec cannot fail").into();
        let etag = BASE64.encode(Sha256::digest(&plain));
        let etag = HeaderValue::try_from(format!("\"{etag}\""))
            .expect("quoted base64 is a valid header value");
        Self { content_type, plain, gzip, etag }
    }

    fn respond(&self, headers: &HeaderMap) -> Response {
        let header_contains = |name, expected: &str| {
            let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
            values.flat_map(|value| value.split(',')).any(|value| value.trim() == expected)
        };
        let is_cached =
            header_contains(header::IF_NONE_MATCH, self.etag.to_str().unwrap_or_default());
        let mut response = if is_cached {
            StatusCode::NOT_MODIFIED.into_response()
        } else if header_contains(header::ACCEPT_ENCODING, "gzip") {
            let mut response = with_content_type(self.content_type, self.gzip.clone());
            let gzip = HeaderValue::from_static("gzip");
            response.headers_mut().insert(header::CONTENT_ENCODING, gzip);
            response
        } else {
            with_content_type(self.content_type, self.plain.clone())
        };
        let response_headers = response.headers_mut();
        response_headers.insert(header::ETAG, self.etag.clone());
        // The browser must revalidate, because the files change when the node is upgraded.
        response_headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        response_headers.append(header::VARY, HeaderValue::from_static("accept-encoding"));
        response
    }
}

/// Returns the routes for the console's files, and redirects from `/docs` to the API reference.
pub(super) fn routes<S: Clone + Send + Sync + 'static>(
    console: &Console,
    broker: Broker,
) -> Router<S> {
    let is_read_only = console.is_read_only();
    let standby = move |uri: Uri| std::future::ready(standby::respond(&broker, is_read_only, &uri));
    let reference = || async { Redirect::to("/#/api") };
    Router::new()
        .route("/console/standby", get(standby))
        .route("/console/{*file}", get(serve_file))
        .route("/docs", get(reference))
        .route("/docs/", get(reference))
}

async fn serve_file(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, Error> {
    let found = FILES.iter().find(|(file_name, _)| *file_name == name);
    let missing = || Error::new(ErrorKind::NotFound, format!("the console has no file {name}"));
    found.map(|(_, page)| page.respond(&headers)).ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path as FilePath;

    /// Collects the files under a folder of `page/` recursively, by the paths that their URLs use.
    fn collect_files(folder: &FilePath, files: &mut Vec<String>) {
        let root = FilePath::new(env!("CARGO_MANIFEST_DIR")).join("src/console/page");
        for entry in std::fs::read_dir(root.join(folder)).unwrap() {
            let entry = entry.unwrap();
            let name = folder.join(entry.file_name());
            if entry.file_type().unwrap().is_dir() {
                collect_files(&name, files);
            } else {
                files.push(name.to_str().unwrap().to_owned());
            }
        }
    }

    #[test]
    fn every_console_asset_is_served() {
        let mut on_disk = Vec::new();
        collect_files(FilePath::new(""), &mut on_disk);
        let is_served = |name: &String| {
            [".js", ".css", ".svg"].iter().any(|extension| name.ends_with(extension))
        };
        on_disk.retain(is_served);
        on_disk.sort();
        let mut served: Vec<&str> = SOURCES.iter().map(|(name, _)| *name).collect();
        served.sort_unstable();
        assert_eq!(served, on_disk);
        assert!(PRELOADED.iter().all(|name| served.contains(name)));
    }

    #[test]
    fn the_initial_console_page_load_is_small() {
        let preloaded = PRELOADED.iter().chain(["style.css", "icon.svg"].iter());
        let gzip_bytes = |name: &&str| {
            FILES.iter().find(|(file_name, _)| file_name == name).unwrap().1.gzip.len()
        };
        let bytes = preloaded.map(gzip_bytes).sum::<usize>() + Console::default().index.gzip.len();
        assert!(bytes < 60_000, "{bytes} bytes");
    }

    #[test]
    fn the_cluster_name_is_html_escaped() {
        let name = Some("<b>prod</b> & more".to_owned());
        let console = Console::of(&Config { console_name: name, ..Config::default() });
        let page = String::from_utf8(console.index.plain.to_vec()).unwrap();
        assert!(page.contains("<title>&lt;b&gt;prod&lt;/b&gt; &amp; more</title>"), "{page}");
        assert!(!page.contains("{{"), "{page}");
    }

    #[test]
    fn only_browsers_get_the_console_page() {
        let headers = |pairs: &[(HeaderName, &'static str)]| -> HeaderMap {
            pairs
                .iter()
                .map(|(name, value)| (name.clone(), HeaderValue::from_static(value)))
                .collect()
        };
        let browser = headers(&[(header::ACCEPT, "text/html,application/xml;q=0.9,*/*;q=0.8")]);
        let console = Console::default();
        assert!(console.index(&browser).is_some());
        assert!(console.index(&headers(&[(header::ACCEPT, "*/*")])).is_none());
        let off = Console::of(&Config { console: ConsoleAccess::Off, ..Config::default() });
        assert!(off.index(&browser).is_none());
        let etag = console.index.etag.clone();
        let mut conditional = browser;
        conditional.insert(header::IF_NONE_MATCH, etag);
        assert_eq!(console.index(&conditional).unwrap().status(), StatusCode::NOT_MODIFIED);
    }
}
