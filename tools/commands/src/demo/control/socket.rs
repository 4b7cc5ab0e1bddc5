//! The files through which commands find a demo.
//!
//! The sockets of a user's demos are in one private directory, because the path of a data directory
//! may exceed the length limit of a socket address, and a terminal elsewhere does not know it. The
//! lock file in the data directory contains the socket's path.

use cli::exit::Exit;
use cli::failure::Failure;
use rustix::process::geteuid;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};

const LOCK_FILE: &str = "demo.lock";
/// The maximum length of the socket directory's path. The rest of the 104 bytes that macOS allows
/// is for the file name.
const DIRECTORY_BYTES_MAX: usize = 78;

/// The exclusive use of a data directory, which ends on drop.
#[derive(Debug)]
pub(crate) struct DataLock {
    file: File,
    socket: Option<PathBuf>,
}

impl DataLock {
    /// Creates and locks `data`. Returns `None` if another demo uses it.
    pub(crate) fn acquire(data: &Path) -> Result<Option<Self>, Failure> {
        let path = data.join(LOCK_FILE);
        storage::private::create_root(data).map_err(|error| Failure::file(data, &error))?;
        let file = storage::private::file_options().create(true).append(true).open(&path);
        let file = file.map_err(|error| Failure::file(&path, &error))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Self { file, socket: None })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(Failure::file(&path, &error)),
        }
    }

    /// Opens the control socket of the demo whose first node serves HTTP at `first_http`.
    pub(crate) async fn listen(&mut self, first_http: &str) -> Result<UnixListener, Failure> {
        let directory = directory();
        let to_failure = |error| Failure::file(&directory, &error);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(to_failure)?;
        if !is_private(&directory) {
            let message =
                format!("{} is not a private directory of this user", directory.display());
            return Err(Failure::new(Exit::Failed, message));
        }
        remove_stale().await;
        let path = directory.join(format!("{}{:08x}", prefix(first_http), rand::random::<u32>()));
        // Add the `.sock` extension only once the socket listens. Before that, another demo would
        // remove it as stale.
        let listener = UnixListener::bind(&path).map_err(to_failure)?;
        let socket = self.socket.insert(path.with_extension("sock"));
        fs::rename(&path, &socket).map_err(to_failure)?;
        self.file.set_len(0).map_err(to_failure)?;
        self.file.write_all(socket.as_os_str().as_bytes()).map_err(to_failure)?;
        Ok(listener)
    }
}

impl Drop for DataLock {
    fn drop(&mut self) {
        if let Some(socket) = &self.socket {
            // If this fails, the next demo removes the socket.
            fs::remove_file(socket).ok();
        }
    }
}

/// Returns the socket of the demo that last ran in `data`.
pub(super) fn of_data(data: &Path) -> Option<PathBuf> {
    let socket = PathBuf::from(protocol::text::read(data.join(LOCK_FILE)).ok()?);
    is_private(socket.parent()?).then_some(socket)
}

/// Returns the sockets of this user's demos, or only of those whose first node has `first_http`.
pub(crate) fn list(first_http: Option<&str>) -> Vec<PathBuf> {
    let directory = directory();
    let prefix = first_http.map_or_default(prefix);
    let entries = fs::read_dir(&directory).ok().filter(|_| is_private(&directory));
    let entries = entries.into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().as_bytes().starts_with(prefix.as_bytes()))
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|it| it == "sock"))
        .collect()
}

/// Returns the start of a socket's name. It contains the port, so that a command finds the demo on
/// the default port without waiting for any other.
fn prefix(first_http: &str) -> String {
    format!("{}-", first_http.rsplit(':').next().unwrap_or_default())
}

/// Removes the sockets of demos that were killed.
async fn remove_stale() {
    for socket in list(None) {
        let connected = UnixStream::connect(&socket).await;
        if connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            // Ignore an error, because another demo may have just removed the socket.
            fs::remove_file(socket).ok();
        }
    }
}

/// Returns the socket directory. Each network namespace has its own, because the addresses of a
/// demo lead elsewhere in another one.
fn directory() -> PathBuf {
    let network = fs::metadata("/proc/self/ns/net").map_or(0, |metadata| metadata.ino());
    let name = format!("ottla-demos-{}-{network:x}", geteuid().as_raw());
    let preferred = std::env::temp_dir().join(&name);
    let fits = preferred.is_absolute() && preferred.as_os_str().len() <= DIRECTORY_BYTES_MAX;
    if fits { preferred } else { Path::new("/tmp").join(name) }
}

fn is_private(directory: &Path) -> bool {
    fs::symlink_metadata(directory).is_ok_and(|metadata| {
        metadata.is_dir()
            && metadata.uid() == geteuid().as_raw()
            && metadata.mode() & 0o777 == 0o700
    })
}
