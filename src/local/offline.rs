//! Direct access to a node's data directory, for commands that work without a running node.

use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::temporary::private_dir;
use protocol::batch::RecordBatch;
use server_core::config::Engine;
use server_core::metadata::{Image, METADATA_GROUP};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use storage::disk::{RealDisk, next_data_range};
use storage::{EngineKind, EntryKind, Finding, GroupId, Index, Log, Offset, Store, StoreOptions};
use tempfile::TempDir;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};

/// The subdirectory that holds the catalogue of logs.
const STATE_DIR: &str = "state";
/// The start of the name of a temporary copy.
const COPY_PREFIX: &str = "ottla-copy-";
/// The maximum number of attempts to copy a directory that a running node is modifying.
const COPY_ATTEMPTS_MAX: u32 = 5;
/// The maximum number of payload bytes per read.
const READ_BYTES: usize = 4 << 20;

/// The flags that identify a data directory.
#[derive(Debug, Args)]
pub(crate) struct DataArgs {
    /// The data directory of a node
    #[arg(long = "data", env = "OTTLA_DATA", value_name = "PATH")]
    pub(crate) dir: PathBuf,
    /// The storage engine that wrote the directory
    #[arg(long, env = "OTTLA_ENGINE", value_enum, default_value = "segment")]
    engine: Engine,
}

/// A temporary copy of a data directory, which may be damaged.
pub(crate) struct DirectoryCopy {
    pub(crate) store: Store,
    /// The damage outside the logs.
    pub(crate) findings: Vec<Finding>,
    dir: TempDir,
    /// Log lines would name temporary files, and the commands report the same damage themselves.
    _silence: DefaultGuard,
}

/// Makes the paths in a message relative to the data directory.
fn without_dir(message: &str, dir: &TempDir) -> String {
    message.replace(&format!("{}/", dir.path().display()), "")
}

impl DirectoryCopy {
    /// Describes an error without the temporary path.
    pub(crate) fn describe(&self, error: &io::Error) -> String {
        without_dir(&error.to_string(), &self.dir)
    }

    /// Describes the damage that may have cost any log some entries.
    pub(crate) fn losses(&self) -> Vec<String> {
        let losses = self.findings.iter().filter(|finding| finding.may_hide_loss);
        losses.map(|finding| finding.message.clone()).collect()
    }

    /// Opens a log, unless that could take intact entries after a gap for a torn tail.
    pub(crate) fn log(&self, group: GroupId) -> Option<io::Result<Log>> {
        self.losses().is_empty().then(|| self.store.log(group))
    }

    /// Returns the metadata up to its first missing entry, and whether that is all of it. Later
    /// commands could give a log the name of another.
    pub(crate) fn readable_image(&self) -> (Image, bool) {
        if self.losses().is_empty()
            && let Ok(image) = load_image(&self.store)
        {
            return (image, true);
        }
        let checkpoint = self.store.salvage_checkpoint(METADATA_GROUP).ok().flatten();
        let start = checkpoint.and_then(|(position, bytes)| {
            Some((Image::decode(&raft::machine_state(&bytes).ok()?).ok()?, position.index.next()))
        });
        let (mut image, mut next) = start.unwrap_or_default();
        // Ignore an error here. The callers report the damage when they read this log like any
        // other.
        drop(self.store.visit_intact(METADATA_GROUP, next..Index::new(u64::MAX), |entry| {
            if entry.header.position.index == next {
                next = next.next();
                apply(&mut image, entry.header.kind, &entry.payload)?;
            }
            Ok(())
        }));
        (image, false)
    }
}

impl DataArgs {
    /// Copies the directory and opens the copy. The writes of a running node can make a copy look
    /// damaged, so such a copy is taken again.
    pub(crate) fn open_copy(&self, output: &Output) -> Result<DirectoryCopy, Failure> {
        self.check()?;
        let to_failure = |error: io::Error| Failure::file(&self.dir, &error);
        let bar = output.spinner("copying the data");
        let mut attempts = 1;
        loop {
            let copy = private_dir(COPY_PREFIX).map_err(|error| {
                Failure::from(error)
                    .hint("set TMPDIR to a writable directory with room for a copy of the data")
            })?;
            let before = self.modification_times();
            // Copy the catalogue first, so that every log it lists either exists or has since been
            // deleted.
            if self.dir.join(STATE_DIR).exists() {
                copy_dir(&self.dir.join(STATE_DIR), &copy.path().join(STATE_DIR))
                    .map_err(to_failure)?;
            }
            copy_dir(&self.dir, copy.path()).map_err(to_failure)?;
            let has_changed = self.modification_times() != before;
            let opened = Store::open_for_salvage(self.options(copy.path())).map(|store| {
                let mut findings = store.findings().to_vec();
                findings.retain(|finding| finding.may_hide_loss || !has_changed);
                for finding in &mut findings {
                    finding.message = without_dir(&finding.message, &copy);
                }
                DirectoryCopy {
                    store,
                    findings,
                    dir: copy,
                    _silence: set_default(NoSubscriber::new()),
                }
            });
            let is_final = opened.as_ref().is_ok_and(|it| !has_changed || it.findings.is_empty());
            if is_final || attempts == COPY_ATTEMPTS_MAX {
                bar.finish_and_clear();
                return opened.map_err(to_failure);
            }
            attempts += 1;
        }
    }

    fn modification_times(&self) -> [Option<SystemTime>; 4] {
        ["state/db", "state/rows", "journal", "entries/db"]
            .map(|name| self.dir.join(name).metadata().and_then(|file| file.modified()).ok())
    }

    /// Opens the directory in place. Fails if its node is running.
    pub(crate) fn open(&self) -> Result<Store, Failure> {
        self.open_with(Store::open)
    }

    /// Opens the directory in place, even if acknowledged writes may be missing.
    pub(crate) fn open_accepting_loss(&self) -> Result<Store, Failure> {
        self.open_with(Store::open_accepting_loss)
    }

    fn open_with(&self, open: fn(StoreOptions) -> io::Result<Store>) -> Result<Store, Failure> {
        self.check()?;
        let opened = open(self.options(&self.dir));
        self.restore_ownership();
        opened.map_err(|error| {
            let failure = Failure::file(&self.dir, &error);
            if error.kind() == io::ErrorKind::ResourceBusy {
                return failure.hint("stop the node first");
            }
            failure
        })
    }

    /// Closes a store that was opened in place.
    pub(crate) fn close(&self, store: Store) -> io::Result<()> {
        let closed = store.close();
        drop(store);
        self.restore_ownership();
        closed
    }

    /// Repairs and recoveries create files, which the node's user must be able to write.
    fn restore_ownership(&self) {
        let Ok(owner) = self.dir.join("lock").metadata() else { return };
        for name in [
            STATE_DIR,
            "journal",
            "entries",
            "segments",
            "indexes",
            "spare",
            "trash",
            "recovered.jsonl",
        ] {
            drop(restore_owner(&self.dir.join(name), &owner));
        }
    }

    fn check(&self) -> Result<(), Failure> {
        let (own, other, other_engine) = match self.engine {
            Engine::Segment => ("segments", "entries", "sled"),
            Engine::Sled => ("entries", "segments", "segment"),
        };
        let has = |name| self.dir.join(name).is_dir();
        if has(other) && !has(own) {
            let message = format!("{} was created with engine {other_engine}", self.dir.display());
            return Err(
                Failure::new(Exit::Failed, message).hint(format!("pass --engine {other_engine}"))
            );
        }
        if has(STATE_DIR) || has(own) {
            return Ok(());
        }
        let message = format!("{}: not the data directory of a node", self.dir.display());
        Err(Failure::new(Exit::NotFound, message))
    }

    fn options(&self, dir: &Path) -> StoreOptions {
        StoreOptions {
            dir: dir.to_owned(),
            engine: match self.engine {
                Engine::Segment => EngineKind::Segment,
                Engine::Sled => EngineKind::Sled,
            },
            disk: Arc::new(RealDisk),
            segment_bytes: 64 << 20,
            tail_cache_bytes: READ_BYTES,
        }
    }
}

/// Gives the files under `path` the owner of another file, which only root may do. Skips links.
fn restore_owner(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
    let file = path.symlink_metadata()?;
    if file.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| restore_owner(&entry?.path(), owner))?;
    }
    if file.uid() == 0 && owner.uid() != 0 && (file.is_dir() || file.nlink() == 1) {
        lchown(path, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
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
        let end = entries.last().ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, format!("entry {next} is missing"))
        })?;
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
    for_each_entry(&log, applied, |kind, payload| apply(&mut image, kind, &payload))?;
    Ok(image)
}

fn apply(image: &mut Image, kind: EntryKind, payload: &[u8]) -> io::Result<()> {
    if kind == EntryKind::Command {
        // A command that the cluster rejected fails here too, and has no effect.
        image.apply_entry(payload, |_| Ok(()))?.ok();
    }
    Ok(())
}

/// Copies a directory and keeps its files sparse, because segment files are sized in advance.
fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    let mut entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    // Only root can read the `lost+found` of a volume. In a container, the volume may also be the
    // only place for the copy itself.
    entries.retain(|entry| {
        let name = entry.file_name();
        name != "lost+found" && !name.to_string_lossy().starts_with(COPY_PREFIX)
    });
    // Copy `db` last, because the database must not be older than the files that count its writes.
    entries.sort_by_key(|entry| (entry.file_name() == "db", entry.file_name()));
    for entry in entries {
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
        let blocks = |path: &Path| fs::metadata(path).unwrap().blocks();
        assert!(blocks(&to) < 1 << 12, "{} blocks", blocks(&to));
    }
}
