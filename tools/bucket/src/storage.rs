//! Reads, writes and lists the files of a directory or a bucket.

use super::error::{Error, ErrorKind};
use super::wait::BeginWait;
use super::{modes, s3};
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

/// The address of the EC2 instance metadata service, which provides the credentials of an
/// instance's IAM role.
pub(super) const IMDS_ADDRESS: &str = "169.254.169.254";
/// The timeout for a delete request, and for each result of a listing.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(4);
/// The duration after which `object_store` no longer retries a request, and the number of
/// additional attempts for a transfer that fails after that long.
const SLOW_TRANSFER: (Duration, usize) = (Duration::from_mins(3), 2);

/// The next step for each symptom in the error of an S3 request.
pub(super) const HINTS: &[(&str, &str)] = &[
    (
        "InvalidContentType",
        "the endpoint does not use TLS: use http:// in AWS_ENDPOINT_URL, and set AWS_ALLOW_HTTP=true",
    ),
    (
        "invalid peer certificate",
        "check the endpoint's host name, or set SSL_CERT_FILE to the certificate of its CA",
    ),
    (
        "Connection refused",
        "check that the service is running at the address in AWS_ENDPOINT_URL or in the profile",
    ),
    (
        "failed to lookup address",
        "check the host name in AWS_ENDPOINT_URL, and the region in AWS_REGION",
    ),
    ("InvalidObjectState", "retrieve the object from its archive storage class"),
    ("InvalidAccessKeyId", s3::CREDENTIALS_HINT),
    ("SignatureDoesNotMatch", s3::CREDENTIALS_HINT),
];

/// An open location.
#[derive(Debug, Clone)]
pub struct Storage {
    store: Arc<dyn ObjectStore>,
    name: String,
    /// The canonical path of the location, if it is a directory.
    root: Option<PathBuf>,
    /// The percent-encoded prefix, if it differs. Releases up to 0.5 wrote backups there.
    encoded: Option<Arc<dyn ObjectStore>>,
    /// The top-level directories that are taken from `encoded`.
    encoded_directories: &'static [&'static str],
}

/// A file in a listing.
#[derive(Debug, Clone, Copy)]
pub struct ListedFile {
    /// The size of the file.
    pub bytes: u64,
    /// The modification time, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// Files by path.
pub type Listing = BTreeMap<String, ListedFile>;

impl Storage {
    /// Opens a directory, or a location of the form `s3://BUCKET/PREFIX`, without sending a
    /// request.
    ///
    /// A missing directory is created if `create` is set. `begin_wait` is called when S3 keeps a
    /// request waiting.
    pub fn open(location: &str, create: bool, begin_wait: BeginWait) -> Result<Self, Error> {
        let name = location.to_owned();
        let bucket_and_prefix =
            name.strip_prefix("s3://").map(|rest| rest.split_once('/').unwrap_or((rest, "")));
        let mut encoded = None;
        let mut root = None;
        let store: Arc<dyn ObjectStore> =
            match bucket_and_prefix.filter(|(bucket, _)| !bucket.is_empty()) {
                Some((bucket, prefix)) => {
                    let add_location =
                        |it: Error| Error { message: format!("{name}: {}", it.message), ..it };
                    let store = s3::open(bucket, begin_wait).map_err(add_location)?;
                    let store: Arc<dyn ObjectStore> = Arc::new(store);
                    let below = |prefix: Path| -> Arc<dyn ObjectStore> {
                        Arc::new(PrefixStore::new(Arc::clone(&store), prefix))
                    };
                    let (literal, other) = prefixes(prefix);
                    encoded = other.map(below);
                    below(literal)
                }
                None if looks_like_url(&name) => {
                    let message = format!("{name}: expected a directory or s3://BUCKET/PREFIX");
                    return Err(Error::new(ErrorKind::InvalidInput, message)
                        .hint("if this is a directory, prefix it with ./"));
                }
                None => {
                    let path = std::path::Path::new(&name);
                    if create {
                        modes::create_root_and_parents(path)
                            .map_err(|error| Error::file(path, &error))?;
                    }
                    let path = fs::canonicalize(path).map_err(|error| Error::file(path, &error))?;
                    let store = LocalFileSystem::new_with_prefix(&path);
                    root = Some(path);
                    // Enable fsync, so that every file that a snapshot refers to survives a power
                    // failure.
                    Arc::new(store.map_err(|error| store_failure(&name, &error))?.with_fsync(true))
                }
            };
        Ok(Self { store, name, root, encoded, encoded_directories: &[] })
    }

    /// Returns the location under the percent-encoded form of its prefix, if that differs.
    pub fn encoded(&self) -> Option<Self> {
        Some(Self { store: self.encoded.clone()?, encoded: None, ..self.clone() })
    }

    /// Takes these top-level directories from the [encoded](Self::encoded) location.
    #[must_use]
    pub fn with_encoded(self, encoded_directories: &'static [&'static str]) -> Self {
        Self { encoded_directories, ..self }
    }

    fn store_of(&self, path: &str) -> &Arc<dyn ObjectStore> {
        let top = path.split_once('/').map_or(path, |(top, _)| top);
        let encoded = self.encoded.as_ref().filter(|_| self.encoded_directories.contains(&top));
        encoded.unwrap_or(&self.store)
    }

    /// Returns the location as the user wrote it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the path of the location if it is a directory.
    pub fn root_directory(&self) -> Option<&std::path::Path> {
        self.root.as_deref()
    }

    /// Creates the top-level directory of a file, whose mode `object_store` would leave to the
    /// umask.
    async fn create_top_level(&self, path: &str) -> Result<(), Error> {
        let Some((root, (top, _))) = self.root.as_ref().zip(path.split_once('/')) else {
            return Ok(());
        };
        let directory = root.join(top);
        let created = spawn_blocking(move || modes::create_top_level(&directory)).await;
        created
            .map_err(io::Error::other)
            .flatten()
            .map_err(|error| Error::file(&root.join(top), &error))
    }

    /// Writes a file atomically.
    pub async fn write(&self, path: &str, chunks: Vec<Bytes>) -> Result<(), Error> {
        self.create_top_level(path).await?;
        let location = Path::from(path);
        let put = || self.store_of(path).put(&location, chunks.iter().cloned().collect());
        self.transfer(path, put).await.map(drop)
    }

    /// Writes a file unless it exists, and returns whether it was written.
    pub async fn create(&self, path: &str, content: Bytes) -> Result<bool, Error> {
        self.create_top_level(path).await?;
        let location = Path::from(path);
        let options = PutMode::Create.into();
        match self.store_of(path).put_opts(&location, content.clone().into(), options).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            // Some services and file systems do not support conditional writes, so fall back to a
            // plain write. If the error had another cause, that write fails too.
            Err(_unsupported) => self.write(path, vec![content]).await.map(|()| true),
        }
    }

    /// Reads a whole file.
    pub async fn read(&self, path: &str) -> Result<Bytes, Error> {
        let location = Path::from(path);
        self.transfer(path, || async { self.store_of(path).get(&location).await?.bytes().await })
            .await
    }

    async fn transfer<T, F>(&self, path: &str, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, object_store::Error>>,
    {
        let (threshold, mut attempts_left) = SLOW_TRANSFER;
        loop {
            let start = Instant::now();
            match attempt().await {
                Err(object_store::Error::Generic { .. })
                    if start.elapsed() > threshold && attempts_left > 0 =>
                {
                    attempts_left -= 1;
                }
                result => return result.map_err(|error| self.path_failure(path, &error)),
            }
        }
    }

    /// Lists the files below a directory.
    pub async fn list(&self, directory: &str) -> Result<Listing, Error> {
        let mut objects = self.store_of(directory).list(Some(&Path::from(directory)));
        let mut files = Listing::new();
        while let Some(file) = self.with_timeout(directory, objects.try_next()).await? {
            let ObjectMeta { location, size: bytes, last_modified, .. } = file;
            let modified_ms = last_modified.timestamp_millis();
            files.insert(location.to_string(), ListedFile { bytes, modified_ms });
        }
        Ok(files)
    }

    /// Returns the names of the directories and of the files that are directly in a directory.
    pub async fn children(&self, directory: &str) -> Result<Vec<String>, Error> {
        let location = Path::from(directory);
        let listing = self.store_of(directory).list_with_delimiter(Some(&location));
        let listing = self.with_timeout(directory, listing).await?;
        let files = listing.objects.iter().map(|it| &it.location);
        let paths = listing.common_prefixes.iter().chain(files);
        Ok(paths.filter_map(Path::filename).map(str::to_owned).collect())
    }

    /// Removes a file, if it exists.
    pub async fn remove(&self, path: &str) -> Result<(), Error> {
        let delete = async {
            match self.store_of(path).delete(&Path::from(path)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        };
        self.with_timeout(path, delete).await
    }

    /// Awaits a list or delete request, with a shorter timeout than a transfer has.
    async fn with_timeout<T>(
        &self,
        path: &str,
        request: impl Future<Output = Result<T, object_store::Error>>,
    ) -> Result<T, Error> {
        let result = timeout(RESPONSE_TIMEOUT, request).await.map_err(|_elapsed| {
            let name = &self.name;
            let seconds = RESPONSE_TIMEOUT.as_secs();
            Error::new(ErrorKind::Unavailable, format!("{name}: no response within {seconds} s"))
        })?;
        result.map_err(|error| self.path_failure(path, &error))
    }

    fn path_failure(&self, path: &str, error: &object_store::Error) -> Error {
        store_failure(&format!("{}/{path}", self.name.trim_end_matches('/')), error)
    }
}

/// Returns a prefix as brokers take it, which is literally, and its encoded form if that differs.
/// One that they refuse has only the encoded form.
fn prefixes(prefix: &str) -> (Path, Option<Path>) {
    let encoded = Path::from(prefix);
    match Path::parse(prefix.trim_matches('/')) {
        Ok(literal) if literal != encoded => (literal, Some(encoded)),
        Ok(_) | Err(_) => (encoded, None),
    }
}

/// Returns whether a name begins with a URL scheme, perhaps mistyped as in `s3:/bucket` or
/// `s3//bucket`.
pub(super) fn looks_like_url(name: &str) -> bool {
    let scheme = name.split_once(":/").map(|(scheme, _)| scheme);
    let name = name.trim_start().to_ascii_lowercase();
    scheme.is_some_and(|scheme| scheme.trim_start().chars().all(|c| c.is_ascii_alphanumeric()))
        || ["s3:", "s3//"].iter().any(|start| name.starts_with(start))
}

fn store_failure(location: &str, error: &object_store::Error) -> Error {
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let text = error.to_string();
    let cause = causes.last().map(ToString::to_string);
    if text.contains(IMDS_ADDRESS) {
        let message =
            format!("{location}: no S3 credentials were found, and this machine has no AWS role");
        return Error::new(ErrorKind::Other, message).hint(s3::CREDENTIALS_HINT);
    }
    let s3_error = xml_element(&text, "Code").zip(xml_element(&text, "Message"));
    let is_missing = matches!(error, object_store::Error::NotFound { .. })
        || s3_error.is_some_and(|(code, _)| code == "NoSuchBucket");
    let kind = match xml_element(&text, "Code") {
        _ if is_missing => ErrorKind::NotFound,
        Some("InvalidObjectState") => ErrorKind::Archived,
        Some("AccessDenied") => ErrorKind::Denied,
        _ => ErrorKind::Other,
    };
    let reason = match (s3_error, cause.filter(|cause| !text.contains(cause))) {
        (Some((code, message)), _) => format!("{code}: {message}"),
        (None, Some(cause)) => format!("{text}: {cause}"),
        (None, None) => text.clone(),
    };
    let failure = Error::new(kind, format!("{location}: {reason}"));
    if let Some((_, hint)) = HINTS.iter().find(|(symptom, _)| reason.contains(symptom)) {
        return failure.hint(*hint);
    }
    if !reason.contains("timed out") {
        return failure;
    }
    failure.hint(format!("AWS_TIMEOUT limits each request; the default is {}", s3::REQUEST_TIMEOUT))
}

/// Extracts an element from the XML error response that `object_store` includes in its error
/// message.
pub(super) fn xml_element<'a>(text: &'a str, element: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{element}>"))?;
    Some(rest.split_once(&format!("</{element}>"))?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_literal_and_has_an_encoded_fallback() {
        for (prefix, literal, encoded) in [
            ("", "", None),
            ("/a/b/", "a/b", None),
            ("a//b", "a/b", None),
            ("prod~eu", "prod~eu", Some("prod%7Eeu")),
            ("zürich/50%", "zürich/50%", Some("z%C3%BCrich/50%25")),
        ] {
            let (first, second) = prefixes(prefix);
            assert_eq!(first.to_string(), literal);
            assert_eq!(second.map(|it| it.to_string()).as_deref(), encoded);
        }
    }

    #[test]
    fn a_storage_service_error_is_formatted_on_one_line() {
        let response = "Server returned non-2xx status code: 404 Not Found: <?xml version=\"1.0\"?>\n\
                      <Error><Code>NoSuchBucket</Code><Message>There is none.</Message></Error>";
        let error = object_store::Error::Generic { store: "S3", source: response.into() };
        let failure = store_failure("s3://logs", &error);
        assert_eq!(failure.message, "s3://logs: NoSuchBucket: There is none.");
        assert_eq!(failure.kind, ErrorKind::NotFound);
    }

    #[test]
    fn a_missing_role_names_the_variables_for_credentials() {
        let response = "Error performing PUT http://169.254.169.254/latest/api/token in 1.0s";
        let error = object_store::Error::Generic { store: "S3", source: response.into() };
        let failure = store_failure("s3://logs", &error);
        assert!(!failure.message.contains("169.254"), "{}", failure.message);
        assert!(failure.hint.unwrap().contains("AWS_ACCESS_KEY_ID"));
    }

    #[test]
    fn a_mistyped_url_is_not_a_directory() {
        for name in ["s3:/b/p", "S3://b", "s3:b", "s3//b", "s3://", "gs://b", "https:/b", " s3://b"]
        {
            let failure =
                Storage::open(name, false, || unreachable!("no request is sent")).unwrap_err();
            assert_eq!(failure.kind, ErrorKind::InvalidInput, "{name}");
        }
        for name in ["s3", "s3/backups", "./s3:/b", "/mnt/a:/b", "12:30"] {
            assert!(!looks_like_url(name), "{name}");
        }
    }
}
