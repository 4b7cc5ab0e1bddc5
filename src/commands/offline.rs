//! Direct access to a node's data directory, for commands that work without a running node.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use clap::Args;
use protocol::batch::RecordBatch;
use server::config::Engine;
use server::metadata::{Image, METADATA_GROUP};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::disk::{RealDisk, next_data_range};
use storage::{EngineKind, EntryKind, Index, Log, Offset, Store, StoreOptions};
use tempfile::TempDir;

/// The subdirectory that holds the catalogue of logs.
const STATE_DIR: &str = "state";
/// The maximum number of attempts to copy a directory that a running node is modifying.
const COPY_ATTEMPTS_MAX: u32 = 5;
/// The maximum number of payload bytes per read.
const READ_BYTES: usize = 4 << 20;

/// The flags that identify a data directory.
#[derive(Debug, Args)]
pub(crate) struct DataArgs {
    /// The data directory of a node
    #[arg(long = "data", value_name = "PATH")]
    pub(crate) dir: PathBuf,
    /// The storage engine that wrote the directory
    #[arg(long, value_enum, default_value = "segment")]
    engine: Engine,
}

impl DataArgs {
    /// Copies the directory and opens the copy. A running node may delete a file during the copy,
    /// so the whole copy is retried if it cannot be opened.
    pub(crate) fn open_copy(&self, output: &Output) -> Result<(TempDir, Store), Failure> {
        self.check()?;
        let to_failure = |error: io::Error| Failure::file(&self.dir, &error);
        let bar = output.spinner("copying the data");
        let mut attempts = 1;
        loop {
            let copy = tempfile::tempdir()?;
            // Copy the catalogue first, so that every log it lists either exists or has since been
            // deleted.
            copy_dir(&self.dir.join(STATE_DIR), &copy.path().join(STATE_DIR))
                .map_err(to_failure)?;
            copy_dir(&self.dir, copy.path()).map_err(to_failure)?;
            let opened = self.open_store(copy.path());
            match opened {
                Err(_) if attempts < COPY_ATTEMPTS_MAX => attempts += 1,
                opened => {
                    bar.finish_and_clear();
                    return Ok((copy, opened.map_err(to_failure)?));
                }
            }
        }
    }

    /// Opens the directory in place. Fails if its node is running.
    pub(crate) fn open(&self) -> Result<Store, Failure> {
        self.check()?;
        self.open_store(&self.dir).map_err(|error| {
            let failure = Failure::file(&self.dir, &error);
            if error.kind() == io::ErrorKind::ResourceBusy {
                return failure.hint("stop the node first");
            }
            failure
        })
    }

    fn check(&self) -> Result<(), Failure> {
        if self.dir.join(STATE_DIR).is_dir() {
            return Ok(());
        }
        let message = format!("{}: not the data directory of a node", self.dir.display());
        Err(Failure::new(Exit::NotFound, message))
    }

    fn open_store(&self, dir: &Path) -> io::Result<Store> {
        Store::open(StoreOptions {
            dir: dir.to_owned(),
            engine: match self.engine {
                Engine::Segment => EngineKind::Segment,
                Engine::Sled => EngineKind::Sled,
            },
            disk: Arc::new(RealDisk),
            segment_bytes: 64 << 20,
            tail_cache_bytes: READ_BYTES,
        })
    }
}

/// Calls `visit` with the kind and payload of each log entry after the index `after`. Payloads
/// carry their assigned offsets.
pub(crate) fn for_each_entry(
    log: &Log,
    after: Option<Index>,
    mut visit: impl FnMut(EntryKind, bytes::Bytes) -> io::Result<()>,
) -> io::Result<()> {
    let state = log.state();
    let Some(last) = state.last else { return Ok(()) };
    let first_kept = state.purged.map_or(Index::ZERO, |purged| purged.first_kept());
    let mut next = after.map_or(first_kept, |after| first_kept.max(after.next()));
    while next <= last.index {
        let entries = log.entries(next..last.index.next(), READ_BYTES)?;
        let Some(end) = entries.last() else { break };
        next = end.header.position.index.next();
        for entry in entries {
            visit(entry.header.kind, entry.payload)?;
        }
    }
    Ok(())
}

/// Calls `visit` with each batch that has records, in the order of their offsets, whether or not it
/// is committed.
pub(crate) fn for_each_batch(
    log: &Log,
    mut visit: impl FnMut(RecordBatch) -> io::Result<()>,
) -> io::Result<()> {
    let end = log.state().next_offset;
    let mut next = log.first_offset();
    loop {
        let payloads = log.read(next, end, READ_BYTES)?;
        if payloads.is_empty() {
            return Ok(());
        }
        for payload in payloads {
            let batch = RecordBatch::stored(payload).map_err(io::Error::other)?;
            next = Offset::new(u64::try_from(batch.next_offset()).map_err(io::Error::other)?);
            if batch.record_count() > 0 {
                visit(batch)?;
            }
        }
    }
}

/// Rebuilds the cluster metadata from the last checkpoint and the log entries on this disk. The
/// metadata provides the names of the logs.
pub(crate) fn load_image(store: &Store) -> io::Result<Image> {
    let log = store.log(METADATA_GROUP)?;
    let mut image = Image::default();
    let mut applied = None;
    if let Some((position, checkpoint)) = &log.last_checkpoint()? {
        image = Image::decode(&raft::machine_state(checkpoint)?)?;
        applied = Some(position.index);
    }
    for_each_entry(&log, applied, |kind, payload| {
        if kind == EntryKind::Command {
            // A command that the cluster rejected fails here too, and has no effect.
            image.apply_entry(&payload, |_| Ok(()))?.ok();
        }
        Ok(())
    })?;
    Ok(image)
}

/// Copies a directory and keeps its files sparse, because segment files are sized in advance.
fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = entry.path();
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&path, &copy)?;
        } else if !copy.exists() {
            match copy_file(&path, &copy) {
                // A running node may delete files during the copy.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                copied => copied?,
            }
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut from = File::open(from)?;
    let mut to = File::create(to)?;
    to.set_len(from.metadata()?.len())?;
    let mut position = 0;
    while let Some(data) = next_data_range(&from, position)? {
        from.seek(io::SeekFrom::Start(data.start))?;
        to.seek(io::SeekFrom::Start(data.start))?;
        io::copy(&mut (&mut from).take(data.end - data.start), &mut to)?;
        position = data.end;
    }
    to.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_the_same_bytes_and_holes() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        let mut file = File::create(&from).unwrap();
        file.write_all(b"head").unwrap();
        file.seek(io::SeekFrom::Start(40 << 20)).unwrap();
        file.write_all(b"tail").unwrap();
        file.set_len(64 << 20).unwrap();
        copy_file(&from, &to).unwrap();
        assert!(fs::read(&from).unwrap() == fs::read(&to).unwrap());
        let blocks =
            |path: &Path| std::os::unix::fs::MetadataExt::blocks(&fs::metadata(path).unwrap());
        assert!(blocks(&to) < 1 << 12, "{} blocks", blocks(&to));
    }
}
