//! The built-in schema registry. `server_core::registry` has its state and its rules.
//!
//! ```text
//!   write      sends changes to the leader of `_schemas`, which appends them
//!   rollbacks  the events after which ids skip ahead
//!   compiled   the cache of schemas that are ready to decode and encode records
//! ```
//!
//! The topic setting `schema.registry.builtin` says who writes `_schemas`. Without it the topic
//! belongs to another registry, such as Karapace, and this one only reads. Backups and mirrors copy
//! the setting with the topic.

mod compiled;
mod rollbacks;
mod write;

pub(super) use write::ChangeSchemas;

use super::cluster::Cluster;
use super::replicas::Replicas;
use super::routing::Router;
use compiled::CompiledSchemas;
use schema::Lookup;
use server_core::error::{Error, ErrorKind};
use server_core::registry::limits::CATALOG_BYTES_MAX;
use server_core::registry::{Catalog, RegistryError, StoredSchema, topic_name};
use server_core::tasks::blocking;
use std::sync::Arc;
use storage::{MemoryPart, planted};
use thread_safe::ThreadSafe;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// The maximum number of requests for which a node parses or lists schemas at the same time.
const EVALUATIONS_MAX: usize = 4;

/// The schema registry, on any node.
#[derive(ThreadSafe)]
pub struct Schemas {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    compiled: CompiledSchemas,
    evaluations: Arc<Semaphore>,
    /// Lets the leader of the topic decide one change at a time, in the order of their arrival.
    write_turn: Semaphore,
}

/// The registry that writes the topic `_schemas`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaTopicOwner {
    BuiltIn,
    Other,
}

impl Schemas {
    pub fn new(router: Arc<Router>, replicas: Arc<Replicas>, cluster: Arc<Cluster>) -> Self {
        Self {
            router,
            replicas,
            cluster,
            compiled: CompiledSchemas::default(),
            evaluations: Arc::new(Semaphore::new(EVALUATIONS_MAX)),
            write_turn: Semaphore::new(1),
        }
    }

    /// Returns who writes the topic, or `None` if there is no topic that this registry could read.
    pub fn owner(&self) -> Option<SchemaTopicOwner> {
        let image = self.router.image();
        let topic = image.topic(&topic_name()).ok()?;
        let is_built_in = topic.settings.is_registry();
        Some(if is_built_in { SchemaTopicOwner::BuiltIn } else { SchemaTopicOwner::Other })
    }

    /// Returns this node's catalog without contacting another node. It may lack any change, so it
    /// must never be used to report that something does not exist.
    pub fn cached(&self) -> Catalog {
        self.replicas.cached_catalog()
    }

    /// Returns a catalog with every change that was acknowledged before the call.
    pub async fn current(&self, deadline: Instant) -> Result<Catalog, Error> {
        if planted!(SchemaReadStale) {
            return Ok(self.cached());
        }
        Ok(Box::pin(self.replicas.current_catalog(deadline)).await?.0)
    }

    /// Runs work that parses or lists schemas on a blocking thread.
    pub async fn evaluate<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let permit = timeout_at(deadline, Arc::clone(&self.evaluations).acquire_owned()).await;
        let permit = permit.map_err(|_elapsed| {
            let message =
                format!("this node is at its limit of {EVALUATIONS_MAX} schemas being checked");
            Error::new(ErrorKind::Busy, message)
        })?;
        let running = blocking(move || {
            let _permit = permit;
            work()
        });
        running.await.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?
    }

    /// Returns a schema of `catalog` in the form that decodes records. This call blocks.
    pub fn decoder(&self, catalog: &Catalog, schema: &Arc<StoredSchema>) -> Lookup {
        self.compiled.decoder(catalog, schema)
    }

    /// Returns a schema of `catalog` in the form that encodes records, whose patterns count towards
    /// the limit of the cache. This call blocks.
    pub fn encoder(&self, catalog: &Catalog, schema: &Arc<StoredSchema>) -> Lookup {
        self.compiled.encoder(catalog, schema)
    }

    pub fn memory(&self) -> MemoryPart {
        MemoryPart::new("schemas", self.cached().bytes(), CATALOG_BYTES_MAX)
    }
}
