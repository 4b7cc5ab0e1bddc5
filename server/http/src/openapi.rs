//! The OpenAPI description. A node serves the stored `openapi.json`, which a unit test generates
//! from the annotations of the handlers.

#[cfg(test)]
mod generate;
#[cfg(test)]
mod headers;
mod native;
#[cfg(test)]
mod schemas;

pub(super) use native::native_only;

/// The description, indented so that its changes can be reviewed.
pub(super) static STORED: &str = include_str!("../openapi.json");

/// Returns the description without its indentation. No string in JSON spans lines.
pub(super) fn compact() -> String {
    STORED.lines().map(str::trim_start).collect()
}
