//! Validates `--tier-location`, and opens it as the object store of a node.

use bucket::{ErrorKind, Objects};
use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use server_core::tier::{ObjectStore, StoreError, StoreResult};
use std::fs;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// How long a starting node waits for each access to a shared directory, whose mount may hang.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);

/// Validates the location of a node with the given data directory. Sends no request, and changes
/// nothing.
pub async fn check(location: Option<&str>, data: &Path) -> Result<Option<Objects>, String> {
    // Templates for containers leave a variable empty to mean that it is not set.
    let Some(location) = location.filter(|it| !it.is_empty()) else { return Ok(None) };
    let objects = Objects::open(location, bucket::environment())
        .map_err(|error| format!("tier-location: {}", error.message_and_hint()))?;
    if let Some(root) = objects.root_directory() {
        let data_dir = resolve(data);
        if access(root, resolve).await.as_deref().unwrap_or(root).starts_with(data_dir) {
            return Err(format!(
                "tier-location {location} is inside the data directory {}, and would be lost with it; use a \
                 directory that all nodes share",
                data.display()
            ));
        }
    }
    Ok(Some(objects))
}

/// Validates and opens the location. A directory is created, but not its parents, which may be on
/// an absent mount.
pub async fn open(
    location: Option<&str>,
    data: &Path,
) -> Result<Option<Arc<dyn ObjectStore>>, String> {
    let Some(objects) = check(location, data).await? else { return Ok(None) };
    if let Some(root) = objects.root_directory()
        && let Some(Err(error)) = access(root, bucket::create_root).await
    {
        tracing::warn!(%error, directory = %root.display(), "cannot create the tier location");
    }
    Ok(Some(Arc::new(TierStore(objects))))
}

/// Runs a blocking operation on a shared directory. Returns `None` if it takes too long.
async fn access<T: Send + 'static>(root: &Path, operation: fn(&Path) -> T) -> Option<T> {
    let root = root.to_owned();
    timeout(DIRECTORY_TIMEOUT, spawn_blocking(move || operation(&root))).await.ok()?.ok()
}

/// Returns the absolute path without symbolic links. The path need not exist.
fn resolve(path: &Path) -> PathBuf {
    let mut resolved = std::env::current_dir().unwrap_or_default();
    for part in path.components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
            resolved = fs::canonicalize(&resolved).unwrap_or(resolved);
        }
    }
    resolved
}

#[derive(Debug)]
struct TierStore(Objects);

impl ObjectStore for TierStore {
    fn put<'a>(&'a self, path: &'a str, chunks: Vec<Bytes>) -> StoreResult<'a, ()> {
        self.0.put(path, chunks).map_err(store_error).boxed()
    }

    fn get<'a>(&'a self, path: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        self.0.get(path, range).map_err(store_error).boxed()
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        count_max: usize,
    ) -> StoreResult<'a, Vec<(String, u64)>> {
        self.0.list(directory, count_max).map_err(store_error).boxed()
    }

    fn list_after<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        count_max: usize,
    ) -> StoreResult<'a, Vec<(String, u64)>> {
        self.0.list_after(directory, after, count_max).map_err(store_error).boxed()
    }

    fn directories<'a>(&'a self, directory: &'a str) -> StoreResult<'a, Vec<String>> {
        self.0.directories(directory).map_err(store_error).boxed()
    }

    fn delete<'a>(&'a self, path: &'a str) -> StoreResult<'a, ()> {
        self.0.delete(path).map_err(store_error).boxed()
    }
}

fn store_error(error: bucket::Error) -> StoreError {
    if error.kind == ErrorKind::NotFound {
        StoreError::NotFound
    } else {
        StoreError::Unavailable(error.message)
    }
}
