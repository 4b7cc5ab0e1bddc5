//! The history file. Each line is a checksum and a JSON value, so damage costs only the lines that
//! it touches. The file bypasses the store, whose I/O errors stop the node.

use super::record::Record;
use protocol::api::ActivitySample;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The number of bytes that are read from the file at most.
const FILE_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Line {
    Record(Record),
    /// The last record of its class that the limit evicted.
    Evicted(Record),
    /// A traffic sample, and its time by the cluster's clock.
    Sample(i64, ActivitySample),
    /// The time of a shutdown.
    Stopped(i64),
}

/// The contents of the file, with `None` for each stretch of lost lines.
#[derive(Debug, Default)]
pub(crate) struct Stored(pub(super) Vec<Option<Line>>);

/// Lines to append to the file, or to replace it with.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(super) lines: Vec<Line>,
    pub(super) is_rewrite: bool,
}

impl Batch {
    /// Returns whether the batch has more than samples, which are not worth a flush.
    pub(crate) fn has_events(&self) -> bool {
        self.lines.iter().any(|line| !matches!(line, Line::Sample(..)))
    }
}

#[derive(Debug, Clone)]
pub(crate) struct HistoryFile(PathBuf);

impl HistoryFile {
    pub(crate) fn in_dir(dir: &Path) -> Self {
        Self(dir.join("events"))
    }

    /// The empty file that marks a failed write. It usually fits on a full disk.
    fn marker(&self) -> PathBuf {
        self.0.with_extension("incomplete")
    }

    /// Reads the file. Its absence is a loss only if the node has run before.
    pub(crate) fn read(&self, has_run_before: bool) -> Stored {
        let mut bytes = Vec::new();
        let read =
            File::open(&self.0).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        let is_complete = match read {
            Ok(len) => len > 0,
            Err(error) => error.kind() == io::ErrorKind::NotFound && !has_run_before,
        };
        let mut lines = Vec::new();
        for line in bytes.split_inclusive(|byte| *byte == b'\n').map(decode) {
            if line.is_some() || lines.last() != Some(&None) {
                lines.push(line);
            }
        }
        if !is_complete || self.marker().exists() {
            lines.push(None);
        }
        Stored(lines)
    }

    /// Writes a batch. After an error, the next batch must be a rewrite. A rewrite needs a second
    /// copy, which must not take the last bytes of a full disk from the store.
    pub(crate) fn write(&self, batch: &Batch, is_disk_full: bool) -> io::Result<()> {
        let text: String = batch.lines.iter().map(encode).collect();
        let written = if batch.is_rewrite && is_disk_full {
            Err(io::Error::from(io::ErrorKind::StorageFull))
        } else if batch.is_rewrite {
            self.replace(&text)
        } else {
            File::options()
                .append(true)
                .open(&self.0)
                .and_then(|mut file| file.write_all(text.as_bytes()))
        };
        written.inspect_err(|_| {
            drop(File::options().append(true).create(true).mode(0o600).open(self.marker()));
        })
    }

    fn replace(&self, text: &str) -> io::Result<()> {
        let temporary = self.0.with_extension("new");
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(text.as_bytes())
            .and_then(|()| if self.0.exists() { file.sync_data() } else { Ok(()) })
            .and_then(|()| fs::rename(&temporary, &self.0))
            .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        drop(fs::remove_file(self.marker()));
        Ok(())
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_data()
    }
}

fn checksum(json: &str) -> u32 {
    Sha256::digest(json).iter().take(4).fold(0, |sum, byte| (sum << 8) | u32::from(*byte))
}

fn encode(line: &Line) -> String {
    let json = serde_json::to_string(line).expect("a line serializes to JSON");
    format!("{:08x} {json}\n", checksum(&json))
}

fn decode(bytes: &[u8]) -> Option<Line> {
    let (sum, json) = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split_once(' ')?;
    (u32::from_str_radix(sum, 16) == Ok(checksum(json))).then(|| serde_json::from_str(json).ok())?
}
