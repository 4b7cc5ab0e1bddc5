//! Locates the cluster secret. A node uses the first of these sources that exists:
//!
//! | source | created by |
//! |---|---|
//! | the `--cluster-secret-file` file | the operator |
//! | `cluster.secret` in the data directory | this node, as a copy of the secret that it first started with |
//! | `.ottla/cluster.secret` in the home directory | the first node that this user started on this machine |
//!
//! By default, all nodes that one user runs on one machine therefore share a secret that no other user has. Nodes on
//! several machines must be given the same file.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use raft::ClusterSecret;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The name of the secret file.
const FILE: &str = "cluster.secret";
/// The subdirectory of the home directory that holds the default secret.
const DIRECTORY: &str = ".ottla";
/// The minimum length of a secret. A shorter one could be guessed.
const BYTES_MIN: usize = 16;
/// The maximum size of a secret file. A larger file is probably the wrong one.
const BYTES_MAX: u64 = 4096;

/// The cluster secret, and whether it still has to be saved in the data directory.
#[derive(Debug)]
pub(super) struct ResolvedClusterSecret {
    pub(super) secret: ClusterSecret,
    /// The secret to save, if the data directory does not have it yet.
    pub(super) unkept: Option<UnsavedSecret>,
}

/// A secret that has not been saved in the data directory yet.
#[derive(Debug)]
pub(super) struct UnsavedSecret {
    text: Vec<u8>,
    path: PathBuf,
}

impl UnsavedSecret {
    /// Saves the secret in the data directory, where later starts will find it.
    pub(super) fn keep(&self) -> io::Result<()> {
        let directory = self.path.parent().unwrap_or_else(|| Path::new("."));
        let file = private_file(directory, &self.text)?;
        file.persist(&self.path).map(drop).map_err(|error| named(&self.path, &error.error))
    }
}

/// Returns whether a data directory contains a secret.
pub(super) fn is_kept(data: &Path) -> bool {
    data.join(FILE).exists()
}

impl UnsavedSecret {
    /// Saves the secret, but only logs a failure, so that a full disk does not prevent startup. The next start reads
    /// the secret from its original source again.
    pub(super) fn keep_if_possible(&self) {
        if let Err(error) = self.keep() {
            tracing::warn!("cannot save the cluster secret in the data directory: {error}");
        }
    }
}

/// Returns an empty secret, for a node whose peers authenticate with certificates.
pub(super) fn none() -> ResolvedClusterSecret {
    ResolvedClusterSecret { secret: ClusterSecret::new(&[]), unkept: None }
}

/// Finds the secret for a node with this data directory, and generates one for the current user if there is none.
pub(super) fn find(given: Option<&Path>, data: &Path) -> io::Result<ResolvedClusterSecret> {
    find_with(given, data, std::env::home_dir().as_deref())
}

fn find_with(
    given: Option<&Path>,
    data: &Path,
    home: Option<&Path>,
) -> io::Result<ResolvedClusterSecret> {
    let path = data.join(FILE);
    let kept = if path.exists() { Some(read(&path)?) } else { None };
    let text = match (given, &kept) {
        (Some(given), _) => read(given)?,
        (None, Some(kept)) => kept.clone(),
        (None, None) => of_this_user(home)?,
    };
    let secret = ClusterSecret::new(&text);
    let unkept = (kept.as_ref() != Some(&text)).then_some(UnsavedSecret { text, path });
    Ok(ResolvedClusterSecret { secret, unkept })
}

fn of_this_user(home: Option<&Path>) -> io::Result<Vec<u8>> {
    let Some(home) = home else {
        let message = "there is no home directory for the cluster secret: specify a file with \
                       --cluster-secret-file";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    };
    let directory = home.join(DIRECTORY);
    let path = directory.join(FILE);
    if !path.exists() {
        fs::create_dir_all(&directory).map_err(|error| unmade(&path, &error))?;
        let random: [u8; 32] = rand::random();
        let text = BASE64.encode(random);
        let file = private_file(&directory, text.as_bytes())?;
        match file.persist_noclobber(&path) {
            Ok(_) => {}
            // Another node created the file first, and all nodes use that secret.
            Err(error) if error.error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(unmade(&path, &error.error)),
        }
    }
    read(&path)
}

/// Writes a temporary file that only its owner can read, for the caller to rename into place.
fn private_file(directory: &Path, text: &[u8]) -> io::Result<tempfile::NamedTempFile> {
    let written = tempfile::NamedTempFile::new_in(directory).and_then(|mut file| {
        file.write_all(text)?;
        file.write_all(b"\n")?;
        file.as_file().sync_all()?;
        Ok(file)
    });
    written.map_err(|error| unmade(&directory.join(FILE), &error))
}

/// Reads a secret without surrounding whitespace, which editors and `echo` add.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let refuse = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
    let bytes = fs::metadata(path).map_err(|error| named(path, &error))?.len();
    if bytes > BYTES_MAX {
        let why = format!(
            "{}: the secret has {bytes} bytes; at most {BYTES_MAX} are allowed",
            path.display()
        );
        return Err(refuse(why));
    }
    let text = fs::read(path).map_err(|error| named(path, &error))?.trim_ascii().to_vec();
    if text.len() < BYTES_MIN {
        let have = text.len();
        let why = format!(
            "{}: the secret has {have} bytes; at least {BYTES_MIN} are required",
            path.display()
        );
        return Err(refuse(why));
    }
    Ok(text)
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cluster secret {}: {error}", path.display()))
}

fn unmade(path: &Path, error: &io::Error) -> io::Error {
    let why = format!(
        "cluster secret {} cannot be written: {error}; specify an existing file with \
         --cluster-secret-file",
        path.display()
    );
    io::Error::new(error.kind(), why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn text(found: &ResolvedClusterSecret) -> Vec<u8> {
        found.unkept.as_ref().map(|unkept| unkept.text.clone()).unwrap_or_default()
    }

    #[test]
    fn nodes_of_one_os_user_share_a_secret_readable_only_by_that_user() {
        let home = tempfile::tempdir().unwrap();
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let first = find_with(None, one.path(), Some(home.path())).unwrap();
        let second = find_with(None, two.path(), Some(home.path())).unwrap();
        assert_eq!(text(&first).len(), 44);
        assert_eq!(text(&first), text(&second));
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(home.path().join(".ottla/cluster.secret")), 0o600);

        first.unkept.unwrap().keep().unwrap();
        assert_eq!(mode(one.path().join("cluster.secret")), 0o600);
        let again = find_with(None, one.path(), None).unwrap();
        assert!(again.unkept.is_none(), "the data directory has it");
    }

    #[test]
    fn an_explicit_secret_file_overrides_the_stored_secret() {
        let data = tempfile::tempdir().unwrap();
        let given = data.path().join("given");
        fs::write(&given, "  a secret of some length\n\n").unwrap();
        let found = find_with(Some(&given), data.path(), None).unwrap();
        assert_eq!(text(&found), b"a secret of some length");
        found.unkept.unwrap().keep().unwrap();
        assert!(find_with(Some(&given), data.path(), None).unwrap().unkept.is_none());
        fs::write(&given, "another secret of some length").unwrap();
        assert!(find_with(Some(&given), data.path(), None).unwrap().unkept.is_some());
    }

    #[test]
    fn an_invalid_secret_file_is_named_in_the_error() {
        let data = tempfile::tempdir().unwrap();
        let given = data.path().join("given");
        let refusal = || find_with(Some(&given), data.path(), None).unwrap_err().to_string();
        assert!(refusal().contains("given"), "{}", refusal());
        fs::write(&given, "short").unwrap();
        assert!(refusal().contains("5 bytes; at least 16"), "{}", refusal());
        fs::write(&given, vec![b'x'; 5000]).unwrap();
        assert!(refusal().contains("at most 4096"), "{}", refusal());
        let homeless = find_with(None, data.path(), None).unwrap_err().to_string();
        assert!(homeless.contains("--cluster-secret-file"), "{homeless}");
    }
}
