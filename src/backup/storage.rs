//! Where backups are: a directory, or a bucket of an S3-compatible service.

use crate::exit::Exit;
use crate::failure::Failure;
use bytes::Bytes;
use clap::Args;
use futures::TryStreamExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, Error, ObjectMeta, ObjectStore, ObjectStoreExt};
use std::fs;
use std::sync::Arc;

/// Where a machine of AWS gets keys for its role. Others have nothing there.
const ROLE_SERVICE: &str = "169.254.169.254";

/// The place that a command names.
#[derive(Debug, Args)]
pub(super) struct Place {
    /// A directory, or a bucket; the variables AWS_… have its keys, region and endpoint
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX")]
    place: String,
}

/// An open place. Clones are the same.
#[derive(Debug, Clone)]
pub(super) struct Storage {
    store: Arc<dyn ObjectStore>,
    name: String,
}

/// A file that is there.
#[derive(Debug)]
pub(super) struct Listed {
    /// Where it is.
    pub(super) path: String,
    /// When it was written, in milliseconds since 1970.
    pub(super) written_ms: i64,
}

impl Place {
    /// Opens it; a directory is made if it is `new`.
    pub(super) fn open(&self, new: bool) -> Result<Storage, Failure> {
        let name = self.place.clone();
        let store = match self.place.strip_prefix("s3://") {
            Some(rest) => self.bucket(rest)?,
            None if self.place.contains("://") => {
                let message = format!("{name}: a directory or s3://BUCKET/PREFIX is taken");
                return Err(Failure::new(Exit::Usage, message));
            }
            None => {
                let path = std::path::Path::new(&name);
                if new {
                    fs::create_dir_all(path).map_err(|error| Failure::file(path, &error))?;
                }
                let path = fs::canonicalize(path).map_err(|error| Failure::file(path, &error))?;
                let store = LocalFileSystem::new_with_prefix(path);
                // What a backup says that it has must be there after a power cut.
                Arc::new(store.map_err(|error| failure(&name, &error))?.with_fsync(true))
            }
        };
        Ok(Storage { store, name })
    }

    fn bucket(&self, rest: &str) -> Result<Arc<dyn ObjectStore>, Failure> {
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        client::prepare_tls();
        let builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
        let mut store = builder.clone().build();
        if store.is_err()
            && let Err(why) = client::check_root_certificates()
        {
            let endpoint = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint]
                .iter()
                .find_map(|key| builder.get_config_value(key));
            if !endpoint.is_some_and(|url| url.to_ascii_lowercase().starts_with("http://")) {
                return Err(Failure::new(Exit::Failed, format!("{}: {why}", self.place)));
            }
            let without_roots = AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates);
            store = builder.with_config(without_roots, "true").build();
        }
        let store = store.map_err(|error| failure(&self.place, &error))?;
        Ok(match prefix.trim_matches('/') {
            "" => Arc::new(store),
            prefix => Arc::new(PrefixStore::new(store, prefix)),
        })
    }
}

impl Storage {
    /// What the user called it.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Writes a file whole, or not at all.
    pub(super) async fn write(&self, path: &str, pieces: Vec<Bytes>) -> Result<(), Failure> {
        let written = self.store.put(&Path::from(path), pieces.into_iter().collect()).await;
        written.map(drop).map_err(|error| self.failed(path, &error))
    }

    /// Reads a whole file.
    pub(super) async fn read(&self, path: &str) -> Result<Bytes, Failure> {
        let read = async { self.store.get(&Path::from(path)).await?.bytes().await };
        read.await.map_err(|error| self.failed(path, &error))
    }

    /// The files below a directory, sorted by path.
    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Listed>, Failure> {
        let path = Path::from(directory);
        let found = self.store.list(Some(&path)).try_collect::<Vec<_>>().await;
        let found = found.map_err(|error| self.failed(directory, &error))?;
        let listed = |file: ObjectMeta| Listed {
            path: file.location.to_string(),
            written_ms: file.last_modified.timestamp_millis(),
        };
        let mut files: Vec<Listed> = found.into_iter().map(listed).collect();
        files.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        Ok(files)
    }

    /// Removes a file; one that is gone is no failure.
    pub(super) async fn remove(&self, path: &str) -> Result<(), Failure> {
        match self.store.delete(&Path::from(path)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failed(path, &error)),
        }
    }

    fn failed(&self, path: &str, error: &Error) -> Failure {
        failure(&format!("{}/{path}", self.name.trim_end_matches('/')), error)
    }
}

fn failure(what: &str, error: &Error) -> Failure {
    let text = error.to_string();
    if text.contains(ROLE_SERVICE) {
        let message = format!(
            "{what}: there are no keys for it, and this machine has no role that gives some"
        );
        return Failure::new(Exit::Failed, message).hint(
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; AWS_REGION, and AWS_ENDPOINT where the service is not AWS",
        );
    }
    let told = between(&text, "Code").zip(between(&text, "Message"));
    let is_missing = matches!(error, Error::NotFound { .. })
        || told.is_some_and(|(code, _)| code == "NoSuchBucket");
    let exit = if is_missing { Exit::NotFound } else { Exit::Failed };
    let why = told.map_or_else(|| text.clone(), |(code, message)| format!("{code}: {message}"));
    Failure::new(exit, format!("{what}: {why}"))
}

/// What a service says of an error in an element of its answer; the library repeats all of it.
fn between<'a>(text: &'a str, element: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{element}>"))?;
    Some(rest.split_once(&format!("</{element}>"))?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_a_service_is_told_in_a_line() {
        let answer = "Server returned non-2xx status code: 404 Not Found: <?xml version=\"1.0\"?>\n\
                      <Error><Code>NoSuchBucket</Code><Message>There is none.</Message></Error>";
        let error = Error::Generic { store: "S3", source: answer.into() };
        let failure = failure("s3://logs", &error);
        assert_eq!(failure.message, "s3://logs: NoSuchBucket: There is none.");
        assert_eq!(failure.exit, Exit::NotFound);
    }

    #[test]
    fn who_has_no_keys_is_told_which_variables_have_them() {
        let answer = "Error performing PUT http://169.254.169.254/latest/api/token in 1.0s";
        let error = Error::Generic { store: "S3", source: answer.into() };
        let failure = failure("s3://logs", &error);
        assert!(!failure.message.contains("169.254"), "{}", failure.message);
        assert!(failure.hint.unwrap().contains("AWS_ACCESS_KEY_ID"));
    }
}
