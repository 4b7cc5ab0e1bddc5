//! The API of Confluent's Schema Registry.
//!
//! ```text
//!   subjects       /subjects…        registers, finds and deletes versions
//!   schemas        /schemas…         reads by id
//!   compatibility  /compatibility…   checks a schema without registering it
//!   settings       /config…, /mode…
//!   request        the parts of a request that all handlers need, and their responses
//!   documents      the JSON bodies
//! ```
//!
//! Unlike the native API, this one ignores unknown fields and parameters, because every client
//! release adds some.

mod compatibility;
mod documents;
mod request;
mod schemas;
mod settings;
mod subjects;

use super::boxed::routes;
use super::state::HttpState;
use utoipa_axum::router::OpenApiRouter;

/// The routes whose next segment is a subject.
const SUBJECT_ROUTES: [&str; 4] = ["/subjects/", "/config/", "/mode/", "/compatibility/subjects/"];

/// Returns a path of the registry without the default context and a trailing slash, if it has them.
pub(super) fn normalize_path(path: &str) -> Option<String> {
    let mut routes = SUBJECT_ROUTES.iter().chain(&["/schemas/", "/contexts/"]);
    let (route, rest) = routes.find_map(|route| Some((route, path.strip_prefix(route)?)))?;
    let without_colon =
        |text| [":", "%3A", "%3a"].iter().find_map(|colon| str::strip_prefix(text, colon));
    let subject = without_colon(rest).and_then(|it| it.strip_prefix('.')).and_then(without_colon);
    let plain = format!("{route}{}", subject.unwrap_or(rest));
    Some(plain.strip_suffix('/').unwrap_or(&plain).to_owned()).filter(|plain| plain != path)
}

/// Returns all routes of the schema registry.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(subjects::list))
        .routes(routes!(subjects::find, subjects::delete))
        .routes(routes!(subjects::versions, subjects::register))
        .routes(routes!(subjects::version, subjects::delete_version))
        .routes(routes!(subjects::text))
        .routes(routes!(subjects::referrers))
        .routes(routes!(schemas::list))
        .routes(routes!(schemas::types))
        .routes(routes!(schemas::contexts))
        .routes(routes!(schemas::by_id))
        .routes(routes!(schemas::by_guid))
        .routes(routes!(schemas::text))
        .routes(routes!(schemas::subjects))
        .routes(routes!(schemas::versions))
        .routes(routes!(compatibility::with_subject))
        .routes(routes!(compatibility::with_version))
        .routes(routes!(
            settings::global_config,
            settings::set_global_config,
            settings::reset_global_config
        ))
        .routes(routes!(settings::config, settings::set_config, settings::reset_config))
        .routes(routes!(
            settings::global_mode,
            settings::set_global_mode,
            settings::reset_global_mode
        ))
        .routes(routes!(settings::mode, settings::set_mode, settings::reset_mode))
}
