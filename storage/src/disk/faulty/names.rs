//! The directory entries of the faulty disk, and the journal of changes to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) type FileId = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Dir,
    File(FileId),
}

impl Node {
    pub(super) fn file(&self) -> Option<FileId> {
        match self {
            Self::Dir => None,
            Self::File(id) => Some(*id),
        }
    }
}

/// A change to the directory entries, which a directory sync makes durable.
pub(super) enum NameChange {
    Add(PathBuf, Node),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

impl NameChange {
    pub(super) fn touches(&self, dir: &Path) -> bool {
        match self {
            Self::Add(path, _) | Self::Remove(path) => path.parent() == Some(dir),
            Self::Rename(from, to) => from.parent() == Some(dir) || to.parent() == Some(dir),
        }
    }

    /// Returns the file or directory that this change creates, if any.
    pub(super) fn added(&self) -> Option<&Node> {
        match self {
            Self::Add(_, node) => Some(node),
            Self::Rename(..) | Self::Remove(_) => None,
        }
    }

    pub(super) fn apply(&self, names: &mut BTreeMap<PathBuf, Node>) {
        match self {
            Self::Add(path, node) => {
                names.insert(path.clone(), *node);
            }
            Self::Remove(path) => {
                names.remove(path);
            }
            Self::Rename(from, to) => {
                let moved: Vec<PathBuf> =
                    names.keys().filter(|path| path.starts_with(from)).cloned().collect();
                for path in moved {
                    let node = names.remove(&path).expect("it was just listed");
                    let inside =
                        path.strip_prefix(from).expect("the path is under the renamed one");
                    // Joining an empty path would leave a trailing slash.
                    let goal =
                        if inside.as_os_str().is_empty() { to.clone() } else { to.join(inside) };
                    names.insert(goal, node);
                }
            }
        }
    }
}
