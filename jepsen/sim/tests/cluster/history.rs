//! Checks the client history of a round or a drill.

use jepsen::check::{Summary, Verdict, check};
use jepsen::history::Reader;
use jepsen::index::Index;
use simulation::Trace;
use std::fmt::Write;
use std::fs::{self, File};
use std::io::BufReader;

/// The file that the current history is written to.
pub const HISTORY: &str = "history.ndjson";
/// The maximum number of examples shown per anomaly.
const SHOWN_MAX: usize = 5;

/// Checks the current history with the harness's checker, and panics if it is invalid.
pub fn check_history(trace: &Trace) -> Summary {
    let bytes = fs::read(HISTORY).unwrap();
    trace.record(format_args!(
        "a history of {} bytes, {:08x}",
        bytes.len(),
        crc32c::crc32c(&bytes)
    ));
    let reader = Reader::open(BufReader::new(File::open(HISTORY).unwrap())).unwrap();
    let index = Index::read(reader).unwrap();
    let summary = check(&index);
    if summary.verdict == Verdict::Invalid {
        let saved = std::env::temp_dir().join(format!("history-{}.ndjson", index.header.seed));
        fs::copy(HISTORY, &saved).unwrap();
        let names: Vec<_> = summary.anomalies.keys().map(|name| name.word()).collect();
        let mut text = format!("the clients saw {}, in {}", names.join(", "), saved.display());
        for (name, count) in &summary.anomalies {
            write!(text, "\n  {}: {count} ({})", name.word(), name.meaning()).unwrap();
            let shown = summary.shown.iter().filter(|anomaly| anomaly.name == *name);
            for anomaly in shown.take(SHOWN_MAX) {
                write!(text, "\n    {} (events {:?})", anomaly.what, anomaly.events).unwrap();
            }
        }
        panic!("{text}");
    }
    summary
}
