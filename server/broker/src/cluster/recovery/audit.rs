//! The record of the recoveries that a node has handled.

use jiff::Timestamp;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::Path;
use storage::private;

/// The audit file of recoveries, in the data directory.
pub(super) const RECOVERIES_FILE: &str = "recovered.jsonl";

/// Appends a pending recovery to the audit file: the lost brokers, and the state of the surviving
/// replicas.
pub fn record_recovery(dir: &Path, lost: &[u64], state: &Value) -> io::Result<()> {
    let line = json!({ "at": Timestamp::now().to_string(), "lost": lost, "had": state });
    let mut file =
        private::file_options().create(true).append(true).open(dir.join(RECOVERIES_FILE))?;
    writeln!(file, "{line}")?;
    file.sync_all()
}
