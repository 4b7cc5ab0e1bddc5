//! Generates the reference pages from the code, and fails if a committed page differs.
//!
//! To update the pages, run `UPDATE_REFERENCE=1 cargo test --workspace --test it docs::reference`.

mod cli;
mod http_api;
mod metrics;

use super::root;
use protocol::{ErrorKind, WriteOutcome};
use server_core::metadata::settings::TABLE;

const NOTICE: &str = "<!-- Generated. To update: UPDATE_REFERENCE=1 cargo test --workspace --test it docs::reference -->";

/// Compares a generated page with the committed one, or writes it if `UPDATE_REFERENCE` is set.
fn assert_page_is_current(name: &str, sections: &[String]) {
    let path = root().join("docs/reference").join(name);
    let sections = sections.iter().map(|it| it.trim_end()).filter(|section| !section.is_empty());
    let page = sections.chain([NOTICE]).collect::<Vec<_>>().join("\n\n") + "\n";
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    let difference = page.lines().zip(committed.lines()).find(|(new, old)| new != old);
    assert!(page == committed, "{name} is out of date: {difference:#?}\n{NOTICE}");
}

/// Escapes the characters that Markdown would interpret, except in code spans, and joins the lines.
fn escape(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = text.split('`').enumerate().map(|(number, part)| match number % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Formats a code span, or nothing for empty text.
fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

/// Formats a table, or nothing if it has no rows.
fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|cell| escape(&cell).replace('|', "\\|")).join(" | "))
    };
    let rows: String = rows.into_iter().map(line).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("| {} |\n{}|\n{rows}", header.join(" | "), "|---".repeat(N))
}

#[test]
fn topic_settings_are_current() {
    let introduction = "# Topic settings\n\n\
        Set them with `ottla topic create`, `ottla topic alter`, the HTTP API or a Kafka admin client. The cluster's\n\
        `new-topic-settings` [replace these defaults](../concepts/topics.md#topic-settings).";
    let rows = TABLE.iter().map(|setting| {
        [code(setting.name), code(setting.default), setting.documentation.to_owned()]
    });
    let table = table(["setting", "default", "description"], rows);
    assert_page_is_current("topic-settings.md", &[introduction.to_owned(), table]);
}

#[test]
fn error_codes_are_current() {
    let introduction = "# Error codes\n\n\
        An HTTP error response has the `error_code` and the status below, and a Kafka client receives the Kafka error.\n\
        A *retriable* request can succeed if it is sent again later. Where the *write* column says \"unknown\", the records\n\
        may have been appended; retry with an idempotency key or an idempotent producer to avoid duplicates. See\n\
        [Guarantees](../concepts/guarantees.md).";
    let mut kinds = ErrorKind::ALL.to_vec();
    kinds.sort_by_key(|kind| (kind.row().status, kind.row().code));
    let rows = kinds.into_iter().map(|kind| {
        let row = kind.row();
        let write = if row.outcome == WriteOutcome::Unknown { "unknown" } else { "not appended" };
        [
            row.code.to_string(),
            row.status.to_string(),
            code(if row.kafka == "NONE" { "" } else { row.kafka }),
            if row.retriable { "yes" } else { "no" }.to_owned(),
            write.to_owned(),
            kind.description().to_owned(),
        ]
    });
    let header = ["`error_code`", "status", "Kafka error", "retriable", "write", "meaning"];
    assert_page_is_current("error-codes.md", &[introduction.to_owned(), table(header, rows)]);
}
