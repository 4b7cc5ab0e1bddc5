//! Finds records and secrets that every user of this machine can read.
//!
//! A file is exposed if its mode lets others read it and they can enter every directory above it.
//! Access for a group is not reported: operators grant it on purpose, and Kubernetes does so for an
//! `fsGroup`. Only Ottla's own files count, because a directory may also hold others.

use cli::program::shell_quote;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The maximum number of files that are examined below one top-level directory.
const FILES_MAX: usize = 1_000_000;
const OTHERS_READ: u32 = 0o004;
const OTHERS_SEARCH: u32 = 0o001;
/// The entries of a data directory that hold records or secrets. Their copies add an extension.
const DATA_NAMES: &[&str] = &[
    "cluster.secret",
    "entries",
    "events",
    "indexes",
    "journal",
    "recovered.jsonl",
    "segments",
    "spare",
    "state",
    "trash",
];

/// What Ottla keeps at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Data,
    Audit,
    Tier,
    Backups,
}

impl Content {
    /// Describes the path for a message.
    pub(crate) fn describe(self, path: &Path) -> String {
        let noun = match self {
            Self::Data => "the data in",
            Self::Audit => "the audit log",
            Self::Tier => "the tiered records in",
            Self::Backups => "the backups in",
        };
        format!("{noun} {}", path.display())
    }

    /// Returns whether a top-level entry, or a neighbour of the audit file, is part of the content.
    fn includes(self, path: &Path, name: &str) -> bool {
        let extends = |base: &str, separators: &[char]| {
            name.strip_prefix(base)
                .is_some_and(|suffix| suffix.is_empty() || suffix.starts_with(separators))
        };
        match self {
            Self::Data => DATA_NAMES.iter().any(|base| extends(base, &['.'])),
            // logrotate appends a date with a hyphen.
            Self::Audit => {
                path.file_name().is_some_and(|base| extends(&base.to_string_lossy(), &['.', '-']))
            }
            Self::Tier => Uuid::try_parse(name).is_ok(),
            Self::Backups => matches!(name, "records" | "snapshots"),
        }
    }

    /// Returns the shell command that ends the exposure of the content, or `None` if there is none.
    pub(crate) fn remedy(self, path: &Path) -> io::Result<Option<String>> {
        let path = std::path::absolute(path)?;
        let root = path.parent().filter(|_| self == Self::Audit).unwrap_or(&path);
        // Skip device paths such as `/dev/stdout`, which would resolve to a file of this process.
        if root == Path::new("/dev") || root == Path::new("/dev/fd") {
            return Ok(None);
        }
        let Some(root) = resolve(root)? else { return Ok(None) };
        let entries = match fs::read_dir(&root) {
            Err(_) if !is_open(&root)? => return Ok(None),
            entries => entries?,
        };
        let mut open = Vec::new();
        let mut is_exposed = false;
        for entry in entries {
            let entry = entry?;
            // An entry may be a link to another disk, which the root does not protect.
            if self.includes(&path, &entry.file_name().to_string_lossy())
                && let Some(target) = resolve(&entry.path())?
                && is_open(&target)?
            {
                is_exposed = is_exposed || has_readable_file(&target)?;
                open.push(target);
            }
        }
        Ok(is_exposed.then(|| self.command(root, open)))
    }

    fn command(self, root: PathBuf, mut open: Vec<PathBuf>) -> String {
        // Suggest changing the root only if it has the same owner as the entries. The node's user
        // cannot change a volume root that belongs to another user.
        let owner = |path: &Path| fs::metadata(path).map(|metadata| metadata.uid()).ok();
        let is_covered = |path: &PathBuf| path.starts_with(&root) && owner(path) == owner(&root);
        if self == Self::Data && open.iter().all(is_covered) {
            open = vec![root];
        }
        open.sort_unstable();
        let paths: Vec<_> = open.iter().map(|it| shell_quote(it.display().to_string())).collect();
        // Keep the group's access, except to the data directory, because other nodes, a log
        // collector or a backup tool may depend on it.
        let classes = if self == Self::Data { "go" } else { "o" };
        format!("chmod {classes}-rwx {}", paths.join(" "))
    }
}

/// Returns the path without links, or `None` if it is missing or even this user cannot reach it.
fn resolve(path: &Path) -> io::Result<Option<PathBuf>> {
    match fs::canonicalize(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        resolved => if_present(resolved),
    }
}

/// A running node deletes files at any time.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns whether others can enter this directory or read this file, once they have reached it.
/// They need not be able to list a directory, because the names in it are predictable.
fn admits_others(path: &Path) -> io::Result<bool> {
    Ok(if_present(fs::symlink_metadata(path))?.is_some_and(|metadata| {
        (metadata.is_dir() && metadata.mode() & OTHERS_SEARCH != 0)
            || (metadata.is_file() && metadata.mode() & OTHERS_READ != 0)
    }))
}

/// Returns whether a path without links and all directories above it admit others.
fn is_open(path: &Path) -> io::Result<bool> {
    path.ancestors().try_fold(true, |is_open, path| Ok(is_open && admits_others(path)?))
}

/// Returns whether an open path is a file, or leads others to one that they can read.
fn has_readable_file(path: &Path) -> io::Result<bool> {
    let mut pending = vec![path.to_owned()];
    let mut examined = 0;
    while let Some(path) = pending.pop() {
        if path.is_file() {
            return Ok(true);
        }
        for entry in if_present(fs::read_dir(path))?.into_iter().flatten() {
            examined += 1;
            if examined > FILES_MAX {
                return Err(io::Error::other(format!("there are more than {FILES_MAX} files")));
            }
            let path = entry?.path();
            if admits_others(&path)? {
                pending.push(path);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::Content::{Audit, Backups, Data, Tier};
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::process::Command;
    use tempfile::TempDir;

    /// Creates a file in a new directory. The modes apply to that directory and each component.
    fn tree(file: &str, modes: &[u32]) -> TempDir {
        // Use `/tmp`, because a private `TMPDIR` would hide the tree from other users.
        let dir = tempfile::tempdir_in(fs::canonicalize("/tmp").unwrap()).unwrap();
        let file = dir.path().join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, "record").unwrap();
        for (path, mode) in file.ancestors().zip(modes.iter().rev()) {
            assert!(path.starts_with(&dir));
            fs::set_permissions(path, fs::Permissions::from_mode(*mode)).unwrap();
        }
        dir
    }

    #[test]
    fn a_file_is_exposed_only_if_every_step_admits_others() {
        for (modes, is_exposed) in [
            ([0o755, 0o755, 0o755, 0o644], true),
            ([0o711, 0o755, 0o755, 0o604], true),
            ([0o755, 0o711, 0o711, 0o644], true),
            ([0o750, 0o755, 0o755, 0o644], false),
            ([0o755, 0o700, 0o755, 0o644], false),
            ([0o755, 0o777, 0o700, 0o666], false),
            ([0o755, 0o755, 0o744, 0o644], false),
            ([0o755, 0o755, 0o755, 0o600], false),
            ([0o755, 0o777, 0o770, 0o664], false),
        ] {
            let dir = tree("data/state/db", &modes);
            let remedy = Data.remedy(&dir.path().join("data")).unwrap();
            assert_eq!(remedy.is_some(), is_exposed, "{:?}", modes.map(|it| format!("{it:o}")));
        }
    }

    #[test]
    fn only_ottlas_files_are_reported_and_the_command_protects_them() {
        for (content, path, file, is_exposed) in [
            (Data, "it's $a b", "it's $a b/journal", true),
            (Data, "d", "d/entries.damaged/db", true),
            (Data, "d", "d/ottla.toml", false),
            (Data, "planned", "d/journal", false),
            (Audit, "audit.log", "audit.log", true),
            (Audit, "audit.log", "audit.log.4", true),
            (Audit, "audit.log", "audit.log-20260101.gz", true),
            (Audit, "audit.log", "syslog", false),
            (Tier, "t", "t/67e55044-10b1-426f-9247-bb680e5fe0c8/marker", true),
            (Tier, "t", "t/other/marker", false),
            (Backups, "b", "b/records/t/0.log", true),
            (Backups, "b", "b/README", false),
        ] {
            let dir = tree(file, &vec![0o755; file.split('/').count() + 1]);
            let path = dir.path().join(path);
            let remedy = content.remedy(&path).unwrap();
            assert_eq!(remedy.is_some(), is_exposed, "{file}");
            if let Some(command) = remedy {
                assert!(Command::new("sh").args(["-c", &command]).status().unwrap().success());
                assert_eq!(content.remedy(&path).unwrap(), None, "{command}");
            }
        }
    }

    #[test]
    fn a_private_directory_does_not_protect_the_target_of_a_link() {
        let data = tree("lock", &[0o700, 0o600]);
        let disk = tree("db", &[0o755, 0o644]);
        symlink(&disk, data.path().join("state")).unwrap();
        let expected = format!("chmod go-rwx {}", disk.path().display());
        assert_eq!(Data.remedy(data.path()).unwrap(), Some(expected));
    }
}
