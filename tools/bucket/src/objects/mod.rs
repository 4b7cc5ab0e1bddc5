//! Immutable objects in a bucket or a shared directory, for a server that runs for years.
//!
//! Opening never waits for the location, and a failed request is retried only briefly. The caller
//! limits the duration of each request. An error has the kind [`ErrorKind::NotFound`] only if the
//! location is present and the object is not, because the caller takes that for lost data. The
//! message of a failed request has no secrets.

mod directory;
mod service;

use crate::error::{Error, ErrorKind};
use crate::profile::Environment;
use crate::storage::looks_like_url;
use bytes::Bytes;
use directory::Directory;
use service::Service;
use std::ops::Range;
use std::path::Path;

/// An open location. Paths are relative to it, with `/` between their parts.
#[derive(Debug)]
pub struct Objects(Backend);

#[derive(Debug)]
enum Backend {
    Directory(Directory),
    Service(Service),
}

impl Objects {
    /// Opens a directory or `s3://BUCKET/PREFIX`. Fails only if the location or the endpoint in
    /// `env` is malformed.
    pub fn open(location: &str, env: Environment) -> Result<Self, Error> {
        if let Some(rest) = location.strip_prefix("s3://") {
            let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            return Ok(Self(Backend::Service(Service::open(bucket, prefix, env)?)));
        }
        if location.trim().is_empty() || looks_like_url(location) {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                "expected a directory or s3://BUCKET/PREFIX",
            ));
        }
        let root = std::path::absolute(location)
            .map_err(|error| Error::file(Path::new(location), &error))?;
        Ok(Self(Backend::Directory(Directory::new(root))))
    }

    /// Returns the absolute path of the location if it is a directory.
    pub fn root_directory(&self) -> Option<&Path> {
        match &self.0 {
            Backend::Directory(files) => Some(files.root()),
            Backend::Service(_) => None,
        }
    }

    /// Writes an object atomically and durably. The first object below a top-level directory must
    /// be directly in it.
    pub async fn put(&self, path: &str, chunks: Vec<Bytes>) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(files) => files.run(path, move |it| it.write(&chunks)).await,
            Backend::Service(service) => service.put(path, chunks).await,
        }
    }

    /// Reads a range of bytes. Returns fewer, or none, if the object ends before the range does.
    pub async fn get(&self, path: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let bytes = match &self.0 {
            _ if range.is_empty() => Some(Bytes::new()),
            Backend::Directory(files) => files.run(path, move |it| it.read(range)).await?,
            Backend::Service(service) => service.get(path, range).await?,
        };
        bytes.ok_or_else(|| Error::new(ErrorKind::NotFound, "the object does not exist"))
    }

    /// Returns the path and the size of up to `count_max` objects below a directory, at any depth
    /// and in any order.
    pub async fn list(
        &self,
        directory: &str,
        count_max: usize,
    ) -> Result<Vec<(String, u64)>, Error> {
        match &self.0 {
            Backend::Directory(files) => files.run(directory, move |it| it.list(count_max)).await,
            Backend::Service(service) => service.list(directory, count_max).await,
        }
    }

    /// Returns the first `count_max` objects directly in a directory whose paths sort after
    /// `after`, in that order.
    pub async fn list_after(
        &self,
        directory: &str,
        after: &str,
        count_max: usize,
    ) -> Result<Vec<(String, u64)>, Error> {
        match &self.0 {
            Backend::Directory(files) => {
                let after = after.to_owned();
                files.run(directory, move |it| it.list_after(&after, count_max)).await
            }
            Backend::Service(service) => service.list_after(directory, after, count_max).await,
        }
    }

    /// Returns the names of the directories that are directly in a directory.
    pub async fn directories(&self, directory: &str) -> Result<Vec<String>, Error> {
        match &self.0 {
            Backend::Directory(files) => files.run(directory, directory::Entry::directories).await,
            Backend::Service(service) => service.directories(directory).await,
        }
    }

    /// Removes an object, if it exists.
    pub async fn delete(&self, path: &str) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(files) => files.run(path, directory::Entry::delete).await,
            Backend::Service(service) => service.delete(path).await,
        }
    }
}
