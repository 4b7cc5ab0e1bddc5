//! Reads and writes the files of a security directory, so that a crash leaves none half written.

use crate::security::certificate::IssuedCertificate;
use crate::security::x509::Certificate;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The extension that is added to the name of a file while it is written.
const UNFINISHED: &str = "unfinished";
/// The file that a command locks while it changes the directory.
const LOCK_FILE: &str = ".lock";
const PRIVATE_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;

/// Waits until no other command changes `dir`, and excludes them until the result is dropped.
pub(super) fn lock(dir: &Path) -> io::Result<File> {
    let path = dir.join(LOCK_FILE);
    let locked = create(&path, PRIVATE_MODE).and_then(|file| file.lock().map(|()| file));
    locked.map_err(|error| with_path(&path, &error))
}

pub(super) fn create_private_dir(path: &Path) -> io::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| with_path(path, &error))
}

/// Atomically writes a file that only its owner can read.
pub(super) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    stage(path, text, PRIVATE_MODE)?;
    commit(path)
}

/// Atomically writes a file that holds no secret.
pub(super) fn write_public(path: &Path, text: &str) -> io::Result<()> {
    stage(path, text, PUBLIC_MODE)?;
    commit(path)
}

/// Writes a certificate, and its key beside it. Neither is replaced until both are on disk.
pub(super) fn write_pair(certificate: &Path, issued: &IssuedCertificate) -> io::Result<()> {
    let key = certificate.with_extension("key");
    stage(&key, &issued.key, PRIVATE_MODE)?;
    stage(certificate, &issued.certificate, PRIVATE_MODE)?;
    commit(&key)?;
    commit(certificate)
}

/// Completes a [`write_pair`] that was interrupted after it had replaced the key.
pub(super) fn repair_pair(certificate: &Path) -> io::Result<()> {
    let key = certificate.with_extension("key");
    if staged(certificate).is_file() && !staged(&key).exists() {
        commit(certificate)?;
    }
    Ok(())
}

fn staged(path: &Path) -> PathBuf {
    path.with_added_extension(UNFINISHED)
}

fn create(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path)
}

fn stage(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let write = || {
        let mut file = create(&staged(path), mode)?;
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        writeln!(file, "{}", text.trim_end())?;
        file.sync_all()
    };
    write().map_err(|error| with_path(path, &error))
}

fn commit(path: &Path) -> io::Result<()> {
    let rename = || {
        fs::rename(staged(path), path)?;
        File::open(path.with_file_name("."))?.sync_all()
    };
    rename().map_err(|error| with_path(path, &error))
}

pub(super) fn read(path: &Path) -> io::Result<String> {
    protocol::text::read_pem(path).map_err(|error| with_path(path, &error))
}

pub(super) fn read_optional(path: &Path) -> io::Result<Option<String>> {
    match read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads a file that holds at least one certificate.
pub(super) fn read_certificates(path: &Path) -> io::Result<Vec<Certificate>> {
    Certificate::all_in(&path.to_string_lossy(), read(path)?.as_bytes()).map_err(io::Error::other)
}

/// Reads the first certificate of a file.
pub(super) fn read_certificate(path: &Path) -> io::Result<Certificate> {
    Ok(read_certificates(path)?.swap_remove(0))
}

/// Returns the sorted entries of a directory, or none if it does not exist.
pub(super) fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths: Vec<PathBuf> = match fs::read_dir(dir) {
        Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(with_path(dir, &error)),
    };
    paths.sort();
    Ok(paths)
}

/// Returns the certificate files in a directory.
pub(super) fn certificate_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = entries(dir)?;
    paths.retain(|path| path.extension().is_some_and(|it| it == "crt"));
    Ok(paths)
}

pub(super) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
