//! Objects as files in a directory that several machines share.
//!
//! A file system that is not mounted looks like an empty directory. Writing there would put objects
//! on the local disk, and reading would report them as lost. So only an object directly in a
//! top-level directory creates that directory, nothing removes it, and requests for deeper paths
//! fail while it is absent.

use crate::error::{Error, ErrorKind};
use crate::modes;
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeSet;
use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use uuid::Uuid;

/// The maximum number of threads that wait for the file system. A hung mount must leave threads for
/// the local disk.
const THREADS_MAX: usize = 32;
/// The extension of a file that is still being written.
const STAGING_EXTENSION: &str = "partial";
/// The time without a write after which a staging file counts as abandoned. Removing a live one
/// only fails its upload.
const STAGING_AGE_MAX: SignedDuration = SignedDuration::from_hours(1);
/// How often a write creates its directories again, because another process removed them while they
/// were empty.
const CREATE_RETRIES_MAX: usize = 4;
const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// A shared directory.
#[derive(Debug)]
pub(super) struct Directory {
    root: PathBuf,
    threads: Arc<Semaphore>,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Runs an operation on a blocking thread. It continues if the caller stops waiting.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        path: &str,
        operation: impl FnOnce(&Entry) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let entry = Entry::new(&self.root, Path::new(path))?;
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let finished = spawn_blocking(move || {
            let _permit = permit;
            operation(&entry)
        });
        finished.await.map_err(io::Error::other).flatten().map_err(|error| {
            Error::new(ErrorKind::Unavailable, format!("{}: {error}", self.root.display()))
        })
    }
}

/// A file or a directory below the root. Its methods block.
pub(super) struct Entry {
    root: PathBuf,
    path: PathBuf,
    /// The directory whose presence shows that the file system is mounted.
    anchor: PathBuf,
}

impl Entry {
    fn new(root: &Path, relative: &Path) -> Result<Self, Error> {
        let parts: Vec<_> = relative.components().collect();
        if !parts.iter().all(|part| matches!(part, Component::Normal(_))) {
            let message = format!("{} is not a path inside the location", relative.display());
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        let anchor = match parts.as_slice() {
            [top, _, _, ..] => root.join(top),
            _ => root.to_owned(),
        };
        Ok(Self { root: root.to_owned(), path: root.join(relative), anchor })
    }

    /// Converts the error for a missing path to `None`, unless the whole location is missing.
    fn if_present<T>(&self, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) if self.anchor.is_dir() => Ok(None),
            Err(_) => Err(io::Error::other("the directory is missing, empty or not mounted")),
            Ok(value) => Ok(Some(value)),
        }
    }

    /// Returns the directories between this entry and the anchor, innermost first.
    fn parents(&self) -> Vec<&Path> {
        self.path.ancestors().take_while(|it| *it != self.anchor).skip(1).collect()
    }

    pub(super) fn write(&self, chunks: &[Bytes]) -> io::Result<()> {
        let staging = self.path.with_file_name(format!("{}.{STAGING_EXTENSION}", Uuid::new_v4()));
        let file = self.create_staging(&staging)?;
        let written = write_synced(file, chunks).and_then(|()| fs::rename(&staging, &self.path));
        if written.is_err() {
            // If this fails too, a later listing removes the file.
            drop(fs::remove_file(&staging));
            return written;
        }
        // Sync existing directories too, because the write that created one may not have synced it
        // yet.
        let mut directories = self.parents().into_iter().chain([self.anchor.as_path()]);
        directories.try_for_each(|directory| File::open(directory)?.sync_all())
    }

    fn create_staging(&self, staging: &Path) -> io::Result<File> {
        let create = || {
            for directory in self.parents().into_iter().rev() {
                let created = if directory.parent() == Some(&self.root) {
                    modes::create_top_level(directory)
                } else {
                    fs::create_dir(directory)
                };
                match created {
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                    created => created?,
                }
            }
            File::create_new(staging)
        };
        for _ in 0..CREATE_RETRIES_MAX {
            if let Some(file) = self.if_present(create())? {
                return Ok(file);
            }
        }
        create()
    }

    pub(super) fn read(&self, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let Some(mut file) = self.if_present(File::open(&self.path))? else { return Ok(None) };
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let end = range.end.min(metadata.len());
        let start = file.seek(SeekFrom::Start(range.start.min(end)))?;
        let mut bytes = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
        file.read_exact(&mut bytes)?;
        Ok(Some(bytes.into()))
    }

    /// Lists the files, and removes the staging files and the empty directories that killed
    /// processes have left.
    pub(super) fn list(&self, count_max: usize) -> io::Result<Vec<(String, u64)>> {
        let mut found = Vec::new();
        let mut pending = vec![self.path.clone()];
        while let Some(directory) = pending.pop() {
            for child in self.children(&directory)? {
                if found.len() >= count_max {
                    return Ok(found);
                }
                let child = child?;
                let Some(metadata) = self.if_present(child.metadata())? else { continue };
                let path = child.path();
                if metadata.is_dir() {
                    pending.push(path);
                } else if path.extension().is_none_or(|it| it != STAGING_EXTENSION) {
                    let name = path.strip_prefix(&self.root).ok().and_then(Path::to_str);
                    found.extend(name.map(|name| (name.to_owned(), metadata.len())));
                } else if is_abandoned(&metadata) {
                    // If the removal fails, the next listing tries again.
                    drop(fs::remove_file(path));
                }
            }
            self.remove_empty(directory.ancestors());
        }
        Ok(found)
    }

    /// Lists the first files after a path, and removes abandoned staging files.
    pub(super) fn list_after(
        &self,
        after: &str,
        count_max: usize,
    ) -> io::Result<Vec<(String, u64)>> {
        let mut names = BTreeSet::new();
        for child in self.children(&self.path)? {
            let path = child?.path();
            if path.extension().is_some_and(|it| it == STAGING_EXTENSION) {
                if fs::metadata(&path).is_ok_and(|metadata| is_abandoned(&metadata)) {
                    // If the removal fails, the next listing tries again.
                    drop(fs::remove_file(path));
                }
                continue;
            }
            let name = path.strip_prefix(&self.root).ok().and_then(Path::to_str);
            names.extend(name.filter(|name| *name > after).map(str::to_owned));
            if names.len() > count_max {
                names.pop_last();
            }
        }
        let mut found = Vec::with_capacity(names.len());
        for name in names {
            let metadata = self.if_present(fs::metadata(self.root.join(&name)))?;
            found.extend(metadata.map(|metadata| (name, metadata.len())));
        }
        Ok(found)
    }

    pub(super) fn directories(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for child in self.children(&self.path)? {
            let child = child?;
            if self.if_present(child.file_type())?.is_some_and(|kind| kind.is_dir()) {
                names.extend(child.file_name().into_string());
            }
        }
        Ok(names)
    }

    pub(super) fn delete(&self) -> io::Result<()> {
        self.if_present(fs::remove_file(&self.path))?;
        self.remove_empty(self.path.ancestors().skip(1));
        Ok(())
    }

    fn children(&self, directory: &Path) -> io::Result<impl Iterator<Item = io::Result<DirEntry>>> {
        Ok(self.if_present(fs::read_dir(directory))?.into_iter().flatten())
    }

    /// Removes nested directories, up to the first one that is not empty or is at the top level.
    fn remove_empty<'a>(&self, innermost_first: impl Iterator<Item = &'a Path>) {
        for directory in innermost_first {
            let depth = directory
                .strip_prefix(&self.root)
                .map_or(0, |relative| relative.components().count());
            if depth <= 1 || fs::remove_dir(directory).is_err() {
                return;
            }
        }
    }
}

fn write_synced(file: File, chunks: &[Bytes]) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file);
    chunks.iter().try_for_each(|chunk| writer.write_all(chunk))?;
    writer.into_inner()?.sync_all()
}

fn is_abandoned(staging: &Metadata) -> bool {
    let modified = staging.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
    modified.is_some_and(|time| Timestamp::now().duration_since(time) > STAGING_AGE_MAX)
}
