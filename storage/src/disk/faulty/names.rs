//! The directory entries of the faulty disk, and the journal of changes to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) type FileId = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DirEntryKind {
    Dir,
    File(FileId),
}

impl DirEntryKind {
    pub(super) fn file(&self) -> Option<FileId> {
        match self {
            Self::Dir => None,
            Self::File(id) => Some(*id),
        }
    }
}

/// A change to the directory entries, which a directory sync makes durable.
pub(super) enum DirEntryChange {
    Add(PathBuf, DirEntryKind),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

impl DirEntryChange {
    pub(super) fn touches(&self, dir: &Path) -> bool {
        match self {
            Self::Add(path, _) | Self::Remove(path) => path.parent() == Some(dir),
            Self::Rename(from, to) => from.parent() == Some(dir) || to.parent() == Some(dir),
        }
    }

    /// Returns the file or directory that this change creates, if any.
    pub(super) fn added(&self) -> Option<&DirEntryKind> {
        match self {
            Self::Add(_, node) => Some(node),
            Self::Rename(..) | Self::Remove(_) => None,
        }
    }

    pub(super) fn apply(&self, entries: &mut BTreeMap<PathBuf, DirEntryKind>) {
        match self {
            Self::Add(path, node) => {
                entries.insert(path.clone(), *node);
            }
            Self::Remove(path) => {
                entries.remove(path);
            }
            Self::Rename(from, to) => {
                let moved: Vec<PathBuf> =
                    entries.keys().filter(|path| path.starts_with(from)).cloned().collect();
                for path in moved {
                    let node = entries.remove(&path).expect("it was just listed");
                    let relative =
                        path.strip_prefix(from).expect("the path is under the renamed one");
                    // Joining an empty path would leave a trailing slash.
                    let target = if relative.as_os_str().is_empty() {
                        to.clone()
                    } else {
                        to.join(relative)
                    };
                    entries.insert(target, node);
                }
            }
        }
    }
}
