//! Objects in a bucket of an S3-compatible service.

use crate::error::{Error, ErrorKind};
use crate::profile::Environment;
use crate::s3;
use crate::storage::{HINTS, IMDS_ADDRESS, xml_element};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    BackoffConfig, GetOptions, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig,
};
use parking_lot::Mutex;
use std::fmt;
use std::future::poll_fn;
use std::iter::successors;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::Instant;

/// The retries after throttling, a server error or a broken connection. They are short, because a
/// reader waits for them.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_millis(500),
        base: 2.0,
    },
    max_retries: 3,
    retry_timeout: Duration::from_secs(10),
};
/// The minimum time between two attempts to replace missing or rejected credentials.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The errors about credentials that S3 sends with status 400. The others have status 403.
const TOKEN_ERRORS: [&str; 3] = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired"];

type Client = Arc<dyn ObjectStore>;

/// A prefix in a bucket.
pub(super) struct Service(Arc<Shared>);

struct Shared {
    bucket: String,
    prefix: Path,
    env: Environment,
    /// The current client, or the reason why none could be configured.
    client: Mutex<Result<Client, String>>,
    renewed_at: Mutex<Option<Instant>>,
}

impl fmt::Debug for Service {
    // Print only the location, because the stored environment contains secrets.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "s3://{}/{}", self.0.bucket, self.0.prefix)
    }
}

impl Service {
    pub(super) fn open(bucket: &str, prefix: &str, env: Environment) -> Result<Self, Error> {
        // The messages do not quote the location, in case it was written as
        // `s3://KEY:SECRET@BUCKET`.
        let invalid = |message| Error::new(ErrorKind::InvalidInput, message);
        if bucket.is_empty()
            || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        {
            return Err(invalid(
                "expected s3://BUCKET/PREFIX, where BUCKET has only letters, digits, `-`, `.` and `_`",
            ));
        }
        let prefix = Path::parse(prefix).ok().filter(|_| !prefix.contains('?'));
        let prefix = prefix.ok_or_else(|| {
            invalid("the prefix must not have a query, or a part that is empty, `.` or `..`")
        })?;
        let client = match connect(bucket, &prefix, &env) {
            Err(error) if error.kind == ErrorKind::InvalidInput => return Err(error),
            // Other errors are not fatal, because credentials may appear later, for example once an
            // agent has written them.
            client => Mutex::new(client.map_err(|error| error.message_and_hint())),
        };
        let bucket = bucket.to_owned();
        Ok(Self(Arc::new(Shared { bucket, prefix, env, client, renewed_at: Mutex::default() })))
    }

    pub(super) async fn put(&self, path: &str, chunks: Vec<Bytes>) -> Result<(), Error> {
        let payload: &PutPayload = &chunks.into_iter().collect();
        self.send(|client| async move {
            // Signing hashes the whole object within one poll, which blocks the thread.
            poll_blocking(client.put(&Path::from(path), payload.clone())).await.map(drop)
        })
        .await
    }

    pub(super) async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>, Error> {
        let options = &GetOptions { range: Some(range.into()), ..GetOptions::default() };
        self.send(|client| async move {
            let response = match client.get_opts(&Path::from(path), options.clone()).await {
                // Check the error code, because a missing bucket or a misconfigured proxy also
                // yields 404.
                Err(error) if has_code(&error, &["NoSuchKey"]) => return Ok(None),
                Err(error) if has_status(&error, "416") => return Ok(Some(Bytes::new())),
                response => response?,
            };
            // This fails if the body is shorter than announced.
            Ok(Some(response.bytes().await?))
        })
        .await
    }

    pub(super) async fn list(
        &self,
        directory: &str,
        count_max: usize,
    ) -> Result<Vec<(String, u64)>, Error> {
        self.send(|client| {
            let objects = client.list(Some(&Path::from(directory))).take(count_max);
            objects.map_ok(|object| (object.location.to_string(), object.size)).try_collect()
        })
        .await
    }

    /// S3 lists keys in the order of their bytes.
    pub(super) async fn list_after(
        &self,
        directory: &str,
        after: &str,
        count_max: usize,
    ) -> Result<Vec<(String, u64)>, Error> {
        if after.is_empty() {
            return self.list(directory, count_max).await;
        }
        self.send(|client| {
            let objects = client.list_with_offset(Some(&Path::from(directory)), &Path::from(after));
            objects.take(count_max).map_ok(|it| (it.location.to_string(), it.size)).try_collect()
        })
        .await
    }

    pub(super) async fn directories(&self, directory: &str) -> Result<Vec<String>, Error> {
        self.send(|client| async move {
            let listing = client.list_with_delimiter(Some(&Path::from(directory))).await?;
            Ok(listing
                .common_prefixes
                .iter()
                .filter_map(Path::filename)
                .map(str::to_owned)
                .collect())
        })
        .await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), Error> {
        self.send(|client| async move {
            match client.delete(&Path::from(path)).await {
                Err(error) if has_code(&error, &["NoSuchKey"]) => Ok(()),
                deleted => deleted,
            }
        })
        .await
    }

    /// Sends a request. If the credentials are missing or rejected, renews them and sends it once
    /// more.
    async fn send<T, F>(&self, request: impl Fn(Client) -> F) -> Result<T, Error>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let failure =
            |reason: String| Error::new(ErrorKind::Unavailable, format!("{self:?}: {reason}"));
        let mut is_renewed = false;
        loop {
            let client = self.0.client.lock().clone();
            let reason = match client {
                Ok(client) => match request(client).await {
                    Err(error) if is_about_credentials(&error) => describe(&error),
                    result => return result.map_err(|error| failure(describe(&error))),
                },
                Err(reason) => reason,
            };
            if is_renewed || !self.renew().await {
                return Err(failure(reason));
            }
            is_renewed = true;
        }
    }

    /// Reads the profile again and forgets the cached credentials. Returns false if that was done
    /// recently.
    async fn renew(&self) -> bool {
        {
            let mut renewed_at = self.0.renewed_at.lock();
            if renewed_at.is_some_and(|at| at.elapsed() < RENEWAL_INTERVAL) {
                return false;
            }
            *renewed_at = Some(Instant::now());
        }
        let shared = Arc::clone(&self.0);
        let renewal = spawn_blocking(move || {
            let client = connect(&shared.bucket, &shared.prefix, &shared.env);
            *shared.client.lock() = client.map_err(|error| error.message_and_hint());
        });
        renewal.await.is_ok()
    }
}

fn connect(bucket: &str, prefix: &Path, env: &Environment) -> Result<Client, Error> {
    let store = s3::build(s3::configure(env)?.with_bucket_name(bucket).with_retry(RETRIES))?;
    Ok(Arc::new(PrefixStore::new(store, prefix.clone())))
}

/// Awaits a future whose polls take long, while another thread takes over the other tasks of this
/// one.
async fn poll_blocking<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return future.await;
    }
    poll_fn(|context| block_in_place(|| future.as_mut().poll(context))).await
}

/// Returns the status, such as `404 Not Found`, from an error message. `object_store` does not
/// export it otherwise.
fn status(message: &str) -> Option<&str> {
    message.split_once("status code: ")?.1.split(':').next()
}

fn has_status(error: &object_store::Error, number: &str) -> bool {
    status(&error.to_string()).is_some_and(|status| status.starts_with(number))
}

fn has_code(error: &object_store::Error, codes: &[&str]) -> bool {
    xml_element(&error.to_string(), "Code").is_some_and(|code| codes.contains(&code))
}

fn is_about_credentials(error: &object_store::Error) -> bool {
    let message = error.to_string();
    has_status(error, "401")
        || has_status(error, "403")
        || has_code(error, &TOKEN_ERRORS)
        || [IMDS_ADDRESS, "credential_process"].iter().any(|source| message.contains(source))
}

/// Describes a failure without the URL and the response body, which can have keys and tokens.
fn describe(error: &object_store::Error) -> String {
    let message = error.to_string();
    if message.contains(IMDS_ADDRESS) {
        return format!("no S3 credentials were found; {}", s3::CREDENTIALS_HINT);
    }
    let reason = match (status(&message), xml_element(&message, "Code")) {
        (Some(status), Some(code)) => format!("{code} ({status})"),
        (Some(text), None) | (None, Some(text)) => text.to_owned(),
        (None, None) => {
            let causes = successors(std::error::Error::source(error), |cause| cause.source());
            causes.last().unwrap_or(error).to_string()
        }
    };
    match HINTS.iter().find(|(symptom, _)| reason.contains(symptom)) {
        Some((_, hint)) => format!("{reason}; {hint}"),
        None => reason,
    }
}
