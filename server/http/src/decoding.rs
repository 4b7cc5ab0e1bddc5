//! The `decode` parameter of native reads, and the node's resources for `decode=schema`.

use super::codec::media::MediaType;
use crate::derives::ToSchema;
use protocol::TopicName;
use schema::{Frame, Lookup, Registry, SchemaId};
use serde::Deserialize;
use server_admin::Broker;
use server_broker::SchemaTopicOwner;
use server_core::error::{Error, ErrorKind};
use server_core::registry::Catalog;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// The maximum number of requests whose records a node decodes or encodes at the same time.
const CONCURRENT_MAX: usize = 2;
/// The maximum time that a response waits for others to be decoded.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read waits for the built-in registry when it meets an unknown id.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(3);

/// How keys and values are decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Decode {
    /// A value that is valid JSON is returned as JSON.
    Json,
    /// A key or value in the wire format of a schema registry is also returned as JSON.
    Schema,
    /// The same, in the JSON form of the REST Proxy. The format of a v2 consumer selects this, not
    /// the parameter.
    #[serde(skip)]
    RestProxy,
}

/// A node's schema registries, and its limit on concurrent decoding.
#[derive(Clone)]
pub(super) struct SchemaDecoder {
    broker: Broker,
    external: Option<Registry>,
    permits: Arc<Semaphore>,
}

/// Where the schemas of one response come from.
pub(super) enum SchemaSource {
    External(Registry),
    BuiltIn {
        broker: Broker,
        catalog: Box<Catalog>,
        /// The result of catching up, which a response does at most once.
        caught_up: Option<Result<(), Error>>,
    },
}

impl Decode {
    /// Rejects the parameter for the media types whose records have a fixed form.
    pub(super) fn check(decode: Option<Self>, media: MediaType) -> Result<(), Error> {
        let is_native =
            matches!(media, MediaType::Json | MediaType::Ndjson | MediaType::EventStream);
        if decode.is_none() || is_native {
            return Ok(());
        }
        let message = format!(
            "decode needs Accept: application/json, application/x-ndjson or text/event-stream, not {}",
            media.name()
        );
        Err(Error::new(ErrorKind::NotAcceptable, message))
    }
}

impl SchemaDecoder {
    pub(super) fn new(broker: Broker, external: Option<Registry>) -> Self {
        Self { broker, external, permits: Arc::new(Semaphore::new(CONCURRENT_MAX)) }
    }

    pub(super) fn has_external(&self) -> bool {
        self.external.is_some()
    }

    /// Returns whether the cluster has any schemas to decode with.
    pub(super) fn has_source(&self) -> bool {
        self.has_external() || self.broker.schemas().owner().is_some()
    }

    /// Returns the registry whose ids the records have. The flag for an external one may outlive a
    /// switch to the built-in one, because removing it needs a restart.
    pub(super) fn source(&self) -> SchemaSource {
        let schemas = self.broker.schemas();
        match &self.external {
            Some(registry) if schemas.owner() != Some(SchemaTopicOwner::BuiltIn) => {
                SchemaSource::External(registry.clone())
            }
            Some(_) | None => {
                let catalog = Box::new(schemas.cached());
                SchemaSource::BuiltIn { broker: self.broker.clone(), catalog, caught_up: None }
            }
        }
    }

    /// Waits for a permit to decode or encode records on a blocking thread.
    pub(super) async fn acquire(&self) -> Result<OwnedSemaphorePermit, Error> {
        let permit = timeout(QUEUE_TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| {
            let message = format!(
                "the limit of {CONCURRENT_MAX} requests being decoded or encoded has been reached"
            );
            Error::new(ErrorKind::Busy, message)
        })
    }
}

impl SchemaSource {
    /// Returns the schema of a key or value, or `None` if [`Self::fetch`] must be called first.
    /// This call blocks.
    pub(super) fn get(&self, frame: &Frame<'_>) -> Option<Lookup> {
        let (broker, catalog, caught_up) = match self {
            Self::External(registry) => return registry.cached(frame),
            Self::BuiltIn { broker, catalog, caught_up } => (broker, catalog, caught_up),
        };
        if let Some(stored) = catalog.schema(frame.id) {
            return Some(broker.schemas().decoder(catalog, stored));
        }
        Some(Err(match caught_up.as_ref()? {
            Ok(()) => schema::Error::new(format_args!("the registry has no schema {}", frame.id)),
            Err(error) => schema::Error::new(error),
        }))
    }

    /// Fails if the id of a `key` or `value` belongs to one of Confluent's contexts.
    pub(super) fn check_context(
        &self,
        topic: &TopicName,
        field: &str,
        id: SchemaId,
    ) -> Result<(), schema::Error> {
        match self {
            Self::BuiltIn { catalog, .. } if catalog.has_contexts() => catalog
                .check_context(&format!("{topic}-{field}"), id)
                .map_err(|error| schema::Error::new(Error::from(error).message)),
            Self::BuiltIn { .. } | Self::External(_) => Ok(()),
        }
    }

    /// Asks the registry for a schema. Returns the result unless [`Self::get`] is sure to have it
    /// afterwards.
    pub(super) async fn fetch(&mut self, frame: &Frame<'_>) -> Option<Lookup> {
        match self {
            Self::External(registry) => Some(registry.lookup(frame).await),
            Self::BuiltIn { broker, catalog, caught_up } => {
                let current = broker.schemas().current(Instant::now() + CATALOG_TIMEOUT).await;
                *caught_up = Some(current.map(|current| **catalog = current));
                None
            }
        }
    }

    /// Fails if the built-in registry could not be read.
    pub(super) fn check_available(&self) -> Result<(), Error> {
        match self {
            Self::BuiltIn { caught_up: Some(result), .. } => result.clone(),
            Self::BuiltIn { .. } | Self::External(_) => Ok(()),
        }
    }
}
