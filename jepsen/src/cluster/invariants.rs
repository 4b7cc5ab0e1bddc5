//! Finds the invariants and assertions that have failed in the nodes.
//!
//! Such a failure stops only one replica or request, and the next fault may restart its node before
//! any client notices. Only the log of the node then shows it.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;

/// The beginnings of the panic messages.
const MESSAGES: [&str; 2] = ["invariant violated", "assertion"];
/// A part of the line with which a node reports a difference, which may have ended since.
const ALARM: &str = "replicas differ: ";

/// The logs of the nodes, each with the length that earlier runs have left.
pub(crate) struct NodeLogs(Vec<(PathBuf, u64)>);

impl NodeLogs {
    pub(crate) fn from_now(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let with_length = |path| {
            let length = fs::metadata(&path).map_or(0, |file| file.len());
            (path, length)
        };
        Self(paths.into_iter().map(with_length).collect())
    }

    /// Returns the first failed check of each node.
    pub(crate) fn failed_checks(&self) -> io::Result<Vec<String>> {
        let mut failures = Vec::new();
        for (path, start) in &self.0 {
            let mut log = BufReader::new(File::open(path)?);
            log.seek(SeekFrom::Start(*start))?;
            for line in log.split(b'\n') {
                let line = String::from_utf8_lossy(&line?).into_owned();
                if MESSAGES.iter().any(|message| line.starts_with(message)) || line.contains(ALARM)
                {
                    failures.push(format!("{}: {line}", path.display()));
                    break;
                }
            }
        }
        Ok(failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn only_a_violation_of_this_run_is_reported() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(file, "invariant violated: earlier").unwrap();
        let logs = NodeLogs::from_now([file.path().to_owned()]);
        writeln!(file, "INFO started").unwrap();
        assert!(logs.failed_checks().unwrap().is_empty());
        writeln!(file, "thread 'worker' panicked at machine.rs:1:1:\ninvariant violated: now")
            .unwrap();
        assert!(logs.failed_checks().unwrap().concat().ends_with("invariant violated: now"));
    }
}
