//! Log formats that keep untrusted text on its own line and free of terminal controls.

use server::security::terminal::{escape_bytes, escape_json, escape_line};
use std::io::{self, Write};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;

/// Formats the message and the fields of a text log line.
pub(crate) fn escaped_fields() -> impl for<'writer> FormatFields<'writer> + Send + Sync + 'static {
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

/// Writes JSON log lines to standard error. Each write must be a whole line, as it is with `tracing_subscriber`.
pub(crate) struct JsonStderr;

impl Write for JsonStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(escape_bytes(line, escape_json).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
