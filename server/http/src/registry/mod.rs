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

use crate::routes::{Routes, routes};

/// The routes whose next segment is a subject.
const SUBJECT_ROUTES: [&str; 4] = ["/subjects/", "/config/", "/mode/", "/compatibility/subjects/"];

/// Returns a path of the registry without the default context and a trailing slash, if it has them.
pub(super) fn normalize_path(path: &str) -> Option<String> {
    let mut routes = SUBJECT_ROUTES.iter().chain(&["/schemas/", "/contexts/"]);
    let (route, rest) = routes.find_map(|route| Some((route, path.strip_prefix(route)?)))?;
    let without_colon =
        |text| [":", "%3A", "%3a"].iter().find_map(|colon| str::strip_prefix(text, colon));
    let subject =
        without_colon(rest).and_then(|context| context.strip_prefix('.')).and_then(without_colon);
    let plain = format!("{route}{}", subject.unwrap_or(rest));
    Some(plain.strip_suffix('/').unwrap_or(&plain).to_owned()).filter(|plain| plain != path)
}

/// Returns all routes of the schema registry.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(subjects::list))
        .merge(routes!(subjects::find, subjects::delete))
        .merge(routes!(subjects::versions, subjects::register))
        .merge(routes!(subjects::version, subjects::delete_version))
        .merge(routes!(subjects::text))
        .merge(routes!(subjects::referrers))
        .merge(routes!(schemas::list))
        .merge(routes!(schemas::types))
        .merge(routes!(schemas::contexts))
        .merge(routes!(schemas::by_id))
        .merge(routes!(schemas::by_guid))
        .merge(routes!(schemas::text))
        .merge(routes!(schemas::subjects))
        .merge(routes!(schemas::versions))
        .merge(routes!(compatibility::with_subject))
        .merge(routes!(compatibility::with_version))
        .merge(routes!(
            settings::global_config,
            settings::set_global_config,
            settings::reset_global_config
        ))
        .merge(routes!(settings::config, settings::set_config, settings::reset_config))
        .merge(routes!(
            settings::global_mode,
            settings::set_global_mode,
            settings::reset_global_mode
        ))
        .merge(routes!(settings::mode, settings::set_mode, settings::reset_mode))
}
