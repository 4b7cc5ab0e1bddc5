//! Log formats that keep untrusted text on its own line and free of terminal controls.

use super::log_queue::QueuedStderr;
use server_core::security::terminal::{escape_bytes, escape_json, escape_line};
use std::io::{self, Write};
use tracing::Metadata;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::format::debug_fn;
use tracing_subscriber::fmt::{FormatFields, MakeWriter};

/// The prefixes of the server's modules: the documented path, and the path in the private crate,
/// which is the target of their events.
const MODULE_PREFIXES: [(&str, &str); 6] = [
    ("server::metrics", "server_http::node_metrics"),
    ("server::broker", "server_broker"),
    ("server::broker", "server_admin"),
    ("server::http", "server_http"),
    ("server::kafka", "server_kafka"),
    ("server::", "server_core::"),
];

/// Returns the targets under which a module of `server`, such as `server::broker`, may log.
pub fn private_targets(module: &str) -> impl Iterator<Item = String> {
    MODULE_PREFIXES.iter().filter_map(move |(public, private)| {
        Some(format!("{private}{}", module.strip_prefix(public)?))
    })
}

/// Returns the documented path of the module that logs under `target`, if the two differ.
fn public_module(target: &str) -> Option<String> {
    MODULE_PREFIXES
        .iter()
        .find_map(|(public, private)| Some(format!("{public}{}", target.strip_prefix(private)?)))
}

/// Formats the message and the fields of a text log line.
pub fn escaped_fields() -> impl for<'writer> FormatFields<'writer> + Send + Sync + 'static {
    let field = debug_fn(|writer, field, value| {
        let text = format!("{value:?}");
        match field.name() {
            "message" => writer.write_str(&escape_line(&text)),
            // The bridge from the `log` crate adds the source location as fields.
            name if name.starts_with("log.") => Ok(()),
            name => write!(writer, "{name}={}", escape_line(&text)),
        }
    });
    field.delimited(" ")
}

/// Writes JSON log lines to standard error, and adds the field `module` beside their `target`.
pub struct JsonStderr;

impl MakeWriter<'_> for JsonStderr {
    type Writer = JsonLine;

    fn make_writer(&self) -> JsonLine {
        JsonLine { module: String::new() }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> JsonLine {
        let target = event.target();
        JsonLine { module: public_module(target).unwrap_or_else(|| target.to_owned()) }
    }
}

/// The writer of one event. Each write must be a whole line, as it is with `tracing_subscriber`.
pub struct JsonLine {
    module: String,
}

impl Write for JsonLine {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut text = escape_bytes(line, escape_json);
        if let Some(fields) = text.strip_suffix("}\n") {
            text = format!("{fields},\"module\":{}}}\n", serde_json::json!(self.module));
        }
        QueuedStderr.write_all(text.as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        QueuedStderr.flush()
    }
}
