//! The web console, served at `/` on every node. It calls the public HTTP API as the logged-in user.
//!
//! The sources in `page/` are served unchanged, without a build step. `index.html` references the other files.
//!
//! | `--console` | `/` in a browser | changes allowed from the console |
//! |---|---|---|
//! | `on` | the console | those that the user has permission for |
//! | `read-only` | the console | none |
//! | `off` | an empty object, as for REST Proxy v2 clients | |

use super::codec::media;
use super::cors::{CONSOLE, has_effects};
use super::response::typed;
use crate::config::{Config, ConsoleAccess, ConsoleColour};
use crate::error::{Error, ErrorKind};
use axum::Router;
use axum::extract::{MatchedPath, Path, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use std::io::Write;
use std::sync::LazyLock;

/// The header that marks requests sent by the console.
pub(super) const MARK: HeaderName = HeaderName::from_static("x-ottla-console");

const HTML: &str = "text/html; charset=utf-8";
/// The modules that the start page needs. They are preloaded so that the browser requests them in parallel.
const FIRST: &[&str] = &[
    "main.js",
    "html.js",
    "api.js",
    "format.js",
    "live.js",
    "parts.js",
    "route.js",
    "activity.js",
    "pages/overview.js",
    "vendor/preact.js",
    "vendor/hooks.js",
    "vendor/htm.js",
];

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_bytes!(concat!("page/", $name)))),*] };
}

const SOURCES: &[(&str, &[u8])] = files! {
    "activity.js" "api.js" "format.js" "html.js" "icon.svg" "json.js" "live.js" "main.js" "parts.js" "route.js" "style.css"
    "table.js" "value.js"
    "pages/api.js" "pages/brokers.js" "pages/group.js" "pages/groups.js" "pages/moves.js" "pages/overview.js"
    "pages/produce.js" "pages/record-list.js" "pages/records.js" "pages/search.js" "pages/security.js" "pages/settings.js"
    "pages/tail.js" "pages/timeline.js" "pages/topic.js" "pages/topics.js" "pages/window.js"
    "vendor/hooks.js" "vendor/htm.js" "vendor/preact.js"
};

static FILES: LazyLock<Vec<(&str, Page)>> = LazyLock::new(|| {
    let page = |(name, bytes): &(&'static str, &'static [u8])| {
        let media = match name.rsplit('.').next() {
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            _ => "image/svg+xml",
        };
        (*name, Page::new(media, Bytes::from_static(bytes)))
    };
    SOURCES.iter().map(page).collect()
});

/// The console of a node.
#[derive(Debug, Clone)]
pub struct Console {
    access: ConsoleAccess,
    index: Page,
}

/// A file, plain and compressed.
#[derive(Debug, Clone)]
struct Page {
    media: &'static str,
    plain: Bytes,
    gzip: Bytes,
    tag: HeaderValue,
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
            .replace("{{preloads}}", FIRST.iter().map(preload).collect::<String>().trim_end())
            .replace("{{name}}", &name);
        Self { access: config.console, index: Page::new(HTML, index.into()) }
    }

    /// Returns the start page if the console is enabled and the request for `/` accepts HTML, otherwise `None`.
    pub(super) fn index(&self, headers: &HeaderMap) -> Option<Response> {
        let is_wanted = self.access != ConsoleAccess::Off && media::asks_for(headers, "text/html");
        is_wanted.then(|| self.index.answer(headers))
    }

    /// Rejects requests for the files of a disabled console, and modifying requests from a read-only console.
    pub(super) fn check(&self, request: &Request) -> Result<(), Error> {
        if self.access == ConsoleAccess::Off && request.uri().path().starts_with(CONSOLE) {
            return Err(Error::new(
                ErrorKind::NotFound,
                "the console is disabled on this node (--console)",
            ));
        }
        let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
        let only_reads = self.access != ConsoleAccess::On && request.headers().contains_key(MARK);
        if only_reads && has_effects(request.method(), route) {
            let message = "the console is read-only on this node (--console)";
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        Ok(())
    }
}

impl Page {
    fn new(media: &'static str, plain: Bytes) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        let written = encoder.write_all(&plain).and_then(|()| encoder.finish());
        let gzip = written.expect("writing to a Vec cannot fail").into();
        let tag = BASE64.encode(Sha256::digest(&plain));
        let tag = HeaderValue::try_from(format!("\"{tag}\""))
            .expect("quoted base64 is a valid header value");
        Self { media, plain, gzip, tag }
    }

    fn answer(&self, headers: &HeaderMap) -> Response {
        let says = |name, wanted: &str| {
            let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
            values.flat_map(|value| value.split(',')).any(|value| value.trim() == wanted)
        };
        let is_known = says(header::IF_NONE_MATCH, self.tag.to_str().unwrap_or_default());
        let mut response = if is_known {
            StatusCode::NOT_MODIFIED.into_response()
        } else if says(header::ACCEPT_ENCODING, "gzip") {
            let mut response = typed(self.media, self.gzip.clone());
            let gzip = HeaderValue::from_static("gzip");
            response.headers_mut().insert(header::CONTENT_ENCODING, gzip);
            response
        } else {
            typed(self.media, self.plain.clone())
        };
        let to = response.headers_mut();
        to.insert(header::ETAG, self.tag.clone());
        // The browser must revalidate, because the files change when the node is upgraded.
        to.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        to.append(header::VARY, HeaderValue::from_static("accept-encoding"));
        response
    }
}

/// Returns the routes for the console's files, and redirects from `/docs` to the API reference.
pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let reference = || async { Redirect::to("/#/api") };
    Router::new()
        .route("/console/{*file}", get(file))
        .route("/docs", get(reference))
        .route("/docs/", get(reference))
}

async fn file(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, Error> {
    let found = FILES.iter().find(|(each, _)| *each == name);
    let missing = || Error::new(ErrorKind::NotFound, format!("the console has no file {name}"));
    found.map(|(_, page)| page.answer(&headers)).ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path as FilePath;

    /// Collects the files under a folder of `page/` recursively, by the paths that their URLs use.
    fn names(folder: &FilePath, to: &mut Vec<String>) {
        let root = FilePath::new(env!("CARGO_MANIFEST_DIR")).join("src/http/console/page");
        for entry in std::fs::read_dir(root.join(folder)).unwrap() {
            let entry = entry.unwrap();
            let name = folder.join(entry.file_name());
            if entry.file_type().unwrap().is_dir() {
                names(&name, to);
            } else {
                to.push(name.to_str().unwrap().to_owned());
            }
        }
    }

    #[test]
    fn every_console_asset_is_served() {
        let mut there = Vec::new();
        names(FilePath::new(""), &mut there);
        let is_served =
            |name: &String| [".js", ".css", ".svg"].iter().any(|end| name.ends_with(end));
        there.retain(is_served);
        there.sort();
        let mut served: Vec<&str> = SOURCES.iter().map(|(name, _)| *name).collect();
        served.sort_unstable();
        assert_eq!(served, there);
        assert!(FIRST.iter().all(|name| served.contains(name)));
    }

    #[test]
    fn the_initial_console_page_load_is_small() {
        let first = FIRST.iter().chain(["style.css", "icon.svg"].iter());
        let file = |name: &&str| FILES.iter().find(|(each, _)| each == name).unwrap().1.gzip.len();
        let bytes = first.map(file).sum::<usize>() + Console::default().index.gzip.len();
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
        let tag = console.index.tag.clone();
        let mut again = browser;
        again.insert(header::IF_NONE_MATCH, tag);
        assert_eq!(console.index(&again).unwrap().status(), StatusCode::NOT_MODIFIED);
    }
}
