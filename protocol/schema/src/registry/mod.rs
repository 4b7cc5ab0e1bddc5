//! A client of a schema registry, with a cache of compiled schemas.
//!
//! One lookup runs at a time, so concurrent readers of a topic cause one request per schema.
//! [`cache`] decides when a lookup fails without a request.

mod cache;
mod client;

use crate::compile::Schema;
use crate::error::Error;
use crate::frame::Frame;
use cache::{Cache, Outcome};
use client::{Client, FetchError};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

pub use client::check_url;

/// The maximum time that a lookup waits for earlier lookups.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// A schema, or the reason why it is not available.
pub type Lookup = Result<Arc<Schema>, Error>;

/// A handle to a registry. Clones share the cache.
#[derive(Clone)]
pub struct Registry {
    client: Arc<Client>,
    cache: Arc<Mutex<Cache>>,
    /// Held while a schema is fetched and compiled.
    lookup_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Registry {
    /// Creates a client without contacting the registry. The file `credentials` holds
    /// `USER:PASSWORD` for basic authentication. The PEM file `ca` replaces the system's root
    /// certificates.
    ///
    /// # Panics
    /// If the program has not installed a default crypto provider for `rustls`.
    pub fn new(url: &str, credentials: Option<&Path>, ca: Option<&Path>) -> Result<Self, Error> {
        Ok(Self {
            client: Arc::new(Client::new(url, credentials, ca)?),
            cache: Arc::new(Mutex::new(Cache::new(Instant::now()))),
            lookup_lock: Arc::default(),
        })
    }

    /// Returns the result of [`Self::lookup`] if it needs no request.
    pub fn cached(&self, frame: &Frame<'_>) -> Option<Lookup> {
        self.cache.lock().get(frame.id, frame.is_likely(), Instant::now())
    }

    /// Returns the schema of a key or value, from the cache or from the registry.
    pub async fn lookup(&self, frame: &Frame<'_>) -> Lookup {
        if let Some(cached) = self.cached(frame) {
            return cached;
        }
        let Ok(guard) = timeout(QUEUE_TIMEOUT, Arc::clone(&self.lookup_lock).lock_owned()).await
        else {
            return self.cached(frame).unwrap_or_else(|| {
                Err(Error::new("the schema registry is still answering earlier lookups; try again"))
            });
        };
        if let Some(cached) = self.cached(frame) {
            return cached;
        }
        let id = frame.id;
        let is_likely = frame.is_likely();
        let started = Instant::now();
        let fetched = self.client.fetch(id).await;
        let cache = Arc::clone(&self.cache);
        // The task owns the lock, so that a cancelled caller cannot cause concurrent compilations.
        let compiling = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            let outcome = match fetched {
                Ok(source) => {
                    match Schema::compile(source.format, &source.text, &source.references) {
                        Ok(schema) => Outcome::Found(Arc::new(schema), source.bytes),
                        Err(error) => Outcome::Invalid(error),
                    }
                }
                Err(FetchError::Rejected(error)) => Outcome::Rejected(error),
                Err(FetchError::Unreachable(error)) => {
                    Outcome::Unreachable(error, started.elapsed())
                }
            };
            cache.lock().insert(id, is_likely, outcome, Instant::now())
        });
        compiling.await.map_err(Error::new)?
    }
}
