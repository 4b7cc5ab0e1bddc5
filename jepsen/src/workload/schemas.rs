//! The clients of the `schemas` workload, and its final lookups.
//!
//! No version is deleted permanently, so every acknowledged id must resolve, and no version number
//! may be reused.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::pace::{OperationSchedule, seeded_rng};
use crate::client::{Client, Failure};
use crate::cluster::name_of;
use crate::history::schema::{Registration, SchemaRequest, SchemaStep};
use crate::recorder::Recorder;
use crate::timeouts::ScaledDeadline;

const CLIENTS: u64 = 6;
const SUBJECTS: u32 = 3;
/// The time between the registrations of a client. All clients start together, so that their
/// requests race.
const INTERVAL: Duration = Duration::from_millis(400);
/// How long a healthy node may take to answer one final lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_mins(1);
/// The first random stream of these clients, which is beyond those of all other clients.
const RNG_STREAM_FIRST: u64 = 1 << 42;

/// The task of one client.
struct ClientTask {
    http: Client,
    recorder: Arc<Recorder>,
    rng: ChaCha8Rng,
    /// The number of the newest schema of any client.
    newest: Arc<AtomicU64>,
}

/// Starts the clients in `tasks`.
pub(super) fn start(
    seed: u64,
    http: &Client,
    source: Option<IpAddr>,
    recorder: &Arc<Recorder>,
    tasks: &mut JoinSet<()>,
    stop: &watch::Sender<bool>,
) -> io::Result<()> {
    let newest = Arc::new(AtomicU64::new(0));
    let next = Instant::now();
    for client in 0..CLIENTS {
        let task = ClientTask {
            http: http.with_new_connections(source)?,
            recorder: Arc::clone(recorder),
            rng: seeded_rng(seed, RNG_STREAM_FIRST + client),
            newest: Arc::clone(&newest),
        };
        tasks.spawn(task.run(OperationSchedule {
            interval: INTERVAL,
            next,
            stop: stop.subscribe(),
        }));
    }
    Ok(())
}

/// Looks up every acknowledged id on every node, and records the answers.
pub async fn resolve_schemas(http: &Client, recorder: &Recorder) -> Result<(), String> {
    for node in http.nodes() {
        for id in recorder.schema_ids() {
            let mut deadline = ScaledDeadline::after(LOOKUP_TIMEOUT);
            let answer = deadline
                .until(async || http.schema_by_id(node, id).await.map_err(Failure::into_message));
            let schema = answer.await.map_err(|reason| {
                format!("cannot look up schema {id} on {}: {reason}", name_of(node))
            })?;
            recorder.record_schema_step(Some(node), SchemaStep::LookedUp(id, schema));
        }
    }
    recorder.record_schema_step(None, SchemaStep::Final);
    Ok(())
}

impl ClientTask {
    async fn run(mut self, mut pace: OperationSchedule) {
        let mut nodes = self.http.nodes();
        while pace.next().await {
            nodes.shuffle(&mut self.rng);
            let (Some(&node), Some(&other)) = (nodes.first(), nodes.last()) else { return };
            if let Some(registration) = Box::pin(self.register(node)).await {
                Box::pin(self.look_up(other, registration.id)).await;
                if self.rng.random_ratio(1, 8) {
                    Box::pin(self.delete(other, registration)).await;
                }
            } else if let Some(&id) = self.recorder.schema_ids().choose(&mut self.rng) {
                // The node must not report a registered id as unknown, even if it is isolated or
                // still loading.
                Box::pin(self.look_up(node, id)).await;
            }
        }
    }

    async fn register(&mut self, node: u8) -> Option<Registration> {
        let newest = self.newest.load(Ordering::Relaxed);
        let number = match self.rng.random_range(0..5) {
            // Another client's registration of this schema is probably in flight.
            0 => newest,
            1 => self.rng.random_range(0..=newest),
            _ => self.newest.fetch_add(1, Ordering::Relaxed) + 1,
        };
        let subject = format!("subject-{}", self.rng.random_range(0..SUBJECTS));
        let result = self.http.register_schema(node, subject, schema_text(number)).await;
        self.record(node, SchemaRequest::Register, result.clone().map(SchemaStep::Registered));
        result.ok()
    }

    async fn look_up(&self, node: u8, id: u32) {
        let result = self.http.schema_by_id(node, id).await;
        self.record(node, SchemaRequest::LookUp, result.map(|text| SchemaStep::LookedUp(id, text)));
    }

    async fn delete(&self, node: u8, Registration { subject, version, .. }: Registration) {
        let result = self.http.soft_delete_version(node, &subject, version).await;
        self.record(
            node,
            SchemaRequest::Delete,
            result.map(|()| SchemaStep::Deleted(subject, version)),
        );
    }

    fn record(&self, node: u8, request: SchemaRequest, result: Result<SchemaStep, Failure>) {
        let step =
            result.unwrap_or_else(|failure| SchemaStep::Failed(request, failure.into_message()));
        self.recorder.record_schema_step(Some(node), step);
    }
}

/// Returns an Avro schema. Its only field has a default, so the schemas are compatible in any
/// order.
fn schema_text(number: u64) -> String {
    let field = format!(r#"{{"name":"f{number}","type":"int","default":0}}"#);
    format!(r#"{{"type":"record","name":"Event","fields":[{field}]}}"#)
}
