//! Locates the cluster secret. A node uses the first of these sources that exists:
//!
//! | source | created by |
//! |---|---|
//! | the `--cluster-secret-file` file | the operator |
//! | `cluster.secret` in the data directory | this node, as a copy of the secret that it first started with |
//! | `.ottla/cluster.secret` in the home directory | the first node that this user started on this machine |
//!
//! By default, all nodes that one user runs on one machine therefore share a secret that no other
//! user has. Nodes on several machines must be given the same file.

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
    pub(super) unsaved: Option<UnsavedSecret>,
    /// What to tell the operator if peers reject the secret, because its file seems to have been
    /// changed by an editor.
    pub(super) suspicion: Option<String>,
}

/// A secret that has not been saved in the data directory yet.
#[derive(Debug)]
pub(super) struct UnsavedSecret {
    text: Vec<u8>,
    path: PathBuf,
}

impl UnsavedSecret {
    /// Saves the secret in the data directory, where later starts will find it.
    pub(super) fn save(&self) -> io::Result<()> {
        let directory = self.path.parent().unwrap_or_else(|| Path::new("."));
        let file = private_file(directory, &self.text)?;
        file.persist(&self.path).map(drop).map_err(|error| with_path(&self.path, &error.error))
    }
}

/// Returns whether a data directory contains a secret.
pub(super) fn is_saved(data: &Path) -> bool {
    data.join(FILE).exists()
}

impl UnsavedSecret {
    /// Saves the secret, but only logs a failure, so that a full disk does not prevent startup. The
    /// next start reads the secret from its original source again.
    pub(super) fn save_or_warn(&self) {
        if let Err(error) = self.save() {
            tracing::warn!("cannot save the cluster secret in the data directory: {error}");
        }
    }
}

/// Returns an empty secret, for a node whose peers authenticate with certificates.
pub(super) fn none() -> ResolvedClusterSecret {
    ResolvedClusterSecret { secret: ClusterSecret::new(&[]), unsaved: None, suspicion: None }
}

/// Finds the secret for a node with this data directory, and generates one for the current user if
/// there is none.
pub(super) fn find(explicit: Option<&Path>, data: &Path) -> io::Result<ResolvedClusterSecret> {
    find_with(explicit, data, std::env::home_dir().as_deref())
}

fn find_with(
    explicit: Option<&Path>,
    data: &Path,
    home: Option<&Path>,
) -> io::Result<ResolvedClusterSecret> {
    let path = data.join(FILE);
    let saved = if path.exists() { Some(read(&path)?) } else { None };
    let text = match (explicit, &saved) {
        (Some(explicit), _) => read(explicit)?,
        (None, Some(saved)) => saved.clone(),
        (None, None) => user_secret(home)?,
    };
    let suspicion = editor_trace(&text).map(|trace| {
        format!(
            "the cluster secret in {} {trace}, which is part of the secret: give every node an exact copy of one \
             file with --cluster-secret-file",
            explicit.unwrap_or(&path).display()
        )
    });
    if let Some(suspicion) = &suspicion {
        tracing::warn!("{suspicion}");
    }
    let secret = ClusterSecret::new(&text);
    let unsaved = (saved.as_ref() != Some(&text)).then_some(UnsavedSecret { text, path });
    Ok(ResolvedClusterSecret { secret, unsaved, suspicion })
}

/// Describes the invisible bytes that an editor may have added to a secret.
fn editor_trace(text: &[u8]) -> Option<&'static str> {
    if protocol::text::has_byte_order_mark(text) {
        Some("starts with a byte order mark")
    } else if [0, 1].iter().any(|at| text.iter().skip(*at).step_by(2).all(|byte| *byte == 0)) {
        Some("is encoded as UTF-16")
    } else if text.is_ascii() && text.contains(&b'\r') {
        Some("has a carriage return between its lines")
    } else {
        None
    }
}

fn user_secret(home: Option<&Path>) -> io::Result<Vec<u8>> {
    let Some(home) = home else {
        let message = "there is no home directory for the cluster secret: specify a file with \
                       --cluster-secret-file";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    };
    let directory = home.join(DIRECTORY);
    let path = directory.join(FILE);
    if !path.exists() {
        storage::private::create_root(&directory).map_err(|error| write_error(&path, &error))?;
        let random: [u8; 32] = rand::random();
        let text = BASE64.encode(random);
        let file = private_file(&directory, text.as_bytes())?;
        match file.persist_noclobber(&path) {
            Ok(_) => {}
            // Another node created the file first, and all nodes use that secret.
            Err(error) if error.error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(write_error(&path, &error.error)),
        }
    }
    read(&path)
}

/// Writes a temporary file that only its owner can read, for the caller to rename into place.
fn private_file(directory: &Path, text: &[u8]) -> io::Result<tempfile::NamedTempFile> {
    let result = tempfile::NamedTempFile::new_in(directory).and_then(|mut file| {
        file.write_all(text)?;
        file.write_all(b"\n")?;
        file.as_file().sync_all()?;
        Ok(file)
    });
    result.map_err(|error| write_error(&directory.join(FILE), &error))
}

/// Reads a secret without surrounding whitespace, which editors and `echo` add.
///
/// The bytes are not decoded. A secret may be binary, and every version of Ottla must derive the
/// same secret from a file, or an upgraded node could not authenticate with its peers. A byte order
/// mark is therefore part of the secret.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidInput, message);
    let bytes = fs::metadata(path).map_err(|error| with_path(path, &error))?.len();
    if bytes > BYTES_MAX {
        let message = format!(
            "{}: the secret has {bytes} bytes; at most {BYTES_MAX} are allowed",
            path.display()
        );
        return Err(invalid(message));
    }
    let text = protocol::text::read_bytes(path).map_err(|error| with_path(path, &error))?;
    let text = text.trim_ascii().to_vec();
    if text.len() < BYTES_MIN {
        let length = text.len();
        let message = format!(
            "{}: the secret has {length} bytes; at least {BYTES_MIN} are required",
            path.display()
        );
        return Err(invalid(message));
    }
    Ok(text)
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cluster secret {}: {error}", path.display()))
}

fn write_error(path: &Path, error: &io::Error) -> io::Error {
    let message = format!(
        "cluster secret {} cannot be written: {error}; specify an existing file with \
         --cluster-secret-file",
        path.display()
    );
    io::Error::new(error.kind(), message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn unsaved_text(resolved: &ResolvedClusterSecret) -> Vec<u8> {
        resolved.unsaved.as_ref().map_or_default(|unsaved| unsaved.text.clone())
    }

    #[test]
    fn nodes_of_one_os_user_share_a_secret_readable_only_by_that_user() {
        let home = tempfile::tempdir().unwrap();
        let one = tempfile::tempdir().unwrap();
        let two = tempfile::tempdir().unwrap();
        let first = find_with(None, one.path(), Some(home.path())).unwrap();
        let second = find_with(None, two.path(), Some(home.path())).unwrap();
        assert_eq!(unsaved_text(&first).len(), 44);
        assert_eq!(unsaved_text(&first), unsaved_text(&second));
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(home.path().join(".ottla/cluster.secret")), 0o600);

        first.unsaved.unwrap().save().unwrap();
        assert_eq!(mode(one.path().join("cluster.secret")), 0o600);
        let again = find_with(None, one.path(), None).unwrap();
        assert!(again.unsaved.is_none(), "the data directory has it");
    }

    #[test]
    fn an_explicit_secret_file_overrides_the_stored_secret() {
        let data = tempfile::tempdir().unwrap();
        let secret_file = data.path().join("given");
        fs::write(&secret_file, "  a secret of some length\n\n").unwrap();
        let resolved = find_with(Some(&secret_file), data.path(), None).unwrap();
        assert_eq!(unsaved_text(&resolved), b"a secret of some length");
        resolved.unsaved.unwrap().save().unwrap();
        assert!(find_with(Some(&secret_file), data.path(), None).unwrap().unsaved.is_none());
        fs::write(&secret_file, "another secret of some length").unwrap();
        assert!(find_with(Some(&secret_file), data.path(), None).unwrap().unsaved.is_some());
    }

    #[test]
    fn a_secret_keeps_its_byte_order_mark_line_endings_and_binary_content() {
        let data = tempfile::tempdir().unwrap();
        let secret_file = data.path().join("given");
        for secret in [
            &b"\xef\xbb\xbfa secret of some length"[..],
            b"two lines\r\nof one secret",
            b"\xff\xfe\x00\x80 sixteen random bytes",
        ] {
            fs::write(&secret_file, [secret, b"\r\n"].concat()).unwrap();
            let resolved = find_with(Some(&secret_file), data.path(), None).unwrap();
            assert_eq!(unsaved_text(&resolved), secret);
        }
    }

    #[test]
    fn the_bytes_that_an_editor_adds_to_a_secret_are_named() {
        for (text, expected) in [
            (&b"\xef\xbb\xbfsecret"[..], Some("starts with a byte order mark")),
            (b"\xff\xfes\0e\0", Some("starts with a byte order mark")),
            (b"s\0e\0c\0", Some("is encoded as UTF-16")),
            (b"two\r\nlines", Some("has a carriage return between its lines")),
            (b"two\nlines", None),
            (b"\x80\r\x01 binary", None),
        ] {
            assert_eq!(editor_trace(text), expected, "{text:?}");
        }
    }

    #[test]
    fn an_invalid_secret_file_is_named_in_the_error() {
        let data = tempfile::tempdir().unwrap();
        let secret_file = data.path().join("given");
        let error = || find_with(Some(&secret_file), data.path(), None).unwrap_err().to_string();
        assert!(error().contains("given"), "{}", error());
        fs::write(&secret_file, "short").unwrap();
        assert!(error().contains("5 bytes; at least 16"), "{}", error());
        fs::write(&secret_file, vec![b'x'; 5000]).unwrap();
        assert!(error().contains("at most 4096"), "{}", error());
        let no_home_error = find_with(None, data.path(), None).unwrap_err().to_string();
        assert!(no_home_error.contains("--cluster-secret-file"), "{no_home_error}");
    }
}
