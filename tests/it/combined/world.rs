//! The clusters and clients of one seed.

use super::Feature;
use super::copier::Copier;
use super::model::{At, Model, Page};
use super::rewrites::Coverage;
use super::writers::Writers;
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::kafka::fetch_sessions::SessionReader;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The topics that the queue and the copier read. `table` is compacted if the seed has compaction.
pub const INPUTS: [&str; 2] = ["events", "table"];
/// The topic that the copier writes. Other transactions write to it too.
pub const OUTPUT: At = ("output", 0);
/// The topic that is repacked and loses objects. See [`super::archive`].
pub const ARCHIVE: At = ("archive", 0);
pub const TOPICS: [&str; 4] = [OUTPUT.0, INPUTS[0], INPUTS[1], ARCHIVE.0];
/// The smallest size of a segment.
pub const SEGMENT_BYTES: u64 = 65_536;
/// The number of steps that a failure prints.
const STEPS_SHOWN: usize = 60;
/// How long the cluster may take to agree with the model.
const AGREEMENT_TIMEOUT: Duration = Duration::from_mins(1);

pub struct World {
    pub rng: StdRng,
    /// The choices of consumers. They depend on timing, which must not change the other choices.
    pub reader_rng: Mutex<StdRng>,
    pub coverage: Coverage,
    pub source: Site,
    /// The target of restores, and the location of the backups.
    pub restored: Option<(Site, TempDir)>,
    pub mirrored: Option<Site>,
    /// The target of a mirror that reads the Kafka protocol.
    pub migrated: Option<Site>,
    /// The location of the source and of the mirror. The other targets have none.
    pub tier: TempDir,
    pub model: Model,
    pub writers: Writers,
    pub copier: Copier,
    /// One fetch session per node, which lasts until a node restarts.
    pub sessions: Vec<SessionReader>,
    /// The cluster events that were on disk at the last check.
    pub events: Vec<protocol::api::EventView>,
    /// The first contents of the sealed segments on the first node.
    pub sealed_files: BTreeMap<PathBuf, Vec<u8>>,
    /// The last field, so that a failure prints it after the logs of the nodes.
    history: History,
}

struct History {
    seed: u64,
    features: BTreeSet<Feature>,
    steps: Vec<String>,
    started_at: Instant,
}

impl World {
    pub(super) async fn start(
        seed: u64,
        mut rng: StdRng,
        features: BTreeSet<Feature>,
        coverage: Coverage,
    ) -> Self {
        let nodes = if features.contains(&Feature::Moves) { 4 } else { 3 };
        let segment_bytes = format!("--segment-bytes={SEGMENT_BYTES}");
        let tier = tempfile::tempdir().unwrap();
        let location = format!("--tier-location={}", tier.path().display());
        let mut flags = vec![segment_bytes.as_str(), &location, "--rack=rack-{id}"];
        flags.push("--scrub-every-ms=20000");
        // Concurrent reads then have to wait for each other, and long ones are cut short.
        flags.extend(["--memory-limit-bytes=256MiB", "--read-memory-bytes=16KiB"]);
        if features.contains(&Feature::Pacing) {
            flags.push("--force-pacing");
        }
        let source = Site::start(nodes, &flags).await;
        let mut world = Self {
            source,
            restored: None,
            mirrored: None,
            migrated: None,
            tier,
            reader_rng: Mutex::new(StdRng::seed_from_u64(seed)),
            coverage,
            model: Model::default(),
            writers: Writers::new(),
            copier: Copier::new(rng.random()),
            sessions: Vec::new(),
            events: Vec::new(),
            sealed_files: BTreeMap::new(),
            rng,
            history: History { seed, features, steps: Vec::new(), started_at: Instant::now() },
        };
        if world.has(Feature::Backups) {
            world.restored = Some((Site::start(1, &[]).await, tempfile::tempdir().unwrap()));
        }
        if world.has(Feature::Mirrors) {
            world.mirrored = Some(Site::start(1, &[&location]).await);
        }
        if world.has(Feature::Migrations) {
            world.migrated = Some(Site::start(1, &[]).await);
        }
        if world.has(Feature::Schemas) {
            world.register_schema().await;
        }
        for topic in TOPICS {
            world.create(topic).await;
        }
        if world.has(Feature::Queues) {
            world.declare_queue().await;
        }
        world
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.history.features.contains(&feature)
    }

    pub fn seed(&self) -> u64 {
        self.history.seed
    }

    /// Adds a line to the history.
    pub fn note(&mut self, step: impl std::fmt::Display) {
        let seconds = self.history.started_at.elapsed().as_secs_f32();
        let line = format!("{seconds:6.1} s  {step}");
        if std::env::var_os("COMBINED_TRACE").is_some() {
            eprintln!("{line}");
        }
        self.history.steps.push(line);
    }

    pub fn any_node(&mut self) -> usize {
        self.rng.random_range(0..self.source.cluster.nodes.len())
    }

    pub fn any_partition(&mut self) -> At {
        *self.model.logs.keys().choose(&mut self.rng).unwrap()
    }

    pub fn any_input(&mut self) -> At {
        *self.model.logs.keys().filter(|at| is_input(**at)).choose(&mut self.rng).unwrap()
    }

    /// Sends a request such as `GET topics` to one node, and repeats it unchanged while its error
    /// is retriable.
    pub async fn send(
        &self,
        node: usize,
        line: &str,
        key: Option<&str>,
        body: &Value,
    ) -> (u16, Value) {
        let cluster = &self.source.cluster;
        let (method, path) = line.split_once(' ').unwrap();
        let url = cluster.url(node, &format!("/v1/{path}"));
        eventually(line, async || {
            let mut request = cluster.client.request(method.parse().unwrap(), &url);
            if let Some(key) = key {
                request = request.header("idempotency-key", key);
            }
            if !body.is_null() {
                request = request.json(body);
            }
            let response = request.send().await.ok()?;
            let status = response.status().as_u16();
            let body: Value = response.json().await.unwrap_or_default();
            (body["retriable"] != true).then_some((status, body))
        })
        .await
    }

    /// Sends a request that must succeed to any node.
    pub async fn call(&mut self, line: &str, body: Value) -> Value {
        let node = self.any_node();
        let (status, response) = self.send(node, line, None, &body).await;
        assert!(status < 300, "{line} {body}: {status} {response}");
        response
    }
}

pub fn is_input(at: At) -> bool {
    INPUTS.contains(&at.0)
}

/// Reads all committed records of a partition, or returns `None` if the site does not have it.
pub async fn read_whole_partition(site: &Site, at: At) -> Option<Page> {
    let (topic, partition) = at;
    let query = "offset=earliest&read=linearizable&max_records=10000&max_bytes=8000000";
    let line = format!("GET /v1/topics/{topic}/partitions/{partition}/records?{query}");
    eventually("one response has the whole partition", async || {
        let (status, mut page) = site.send(&line, Value::Null).await;
        if status == 404 {
            return Some(None);
        }
        let start = page["log_start_offset"].as_u64()?;
        let mut records = Vec::new();
        loop {
            records.extend(page["records"].as_array()?.iter().cloned());
            if page["next_offset"].as_u64() >= page["last_stable_offset"].as_u64() {
                return Some(Some(Page { start, records }));
            }
            let line = line.replace("earliest", &page["next_offset"].to_string());
            page = site.send(&line, Value::Null).await.1;
        }
    })
    .await
}

/// Repeats a check until it passes, because markers, compaction and counts follow a moment after a
/// response.
pub async fn agree(subject: &str, mut check: impl AsyncFnMut() -> Result<(), String>) {
    let started_at = Instant::now();
    while let Err(difference) = check().await {
        assert!(started_at.elapsed() < AGREEMENT_TIMEOUT, "{subject}: {difference}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

impl Drop for History {
    fn drop(&mut self) {
        let Self { seed, features, steps, started_at } = self;
        if std::thread::panicking() {
            eprintln!("{}", steps[steps.len().saturating_sub(STEPS_SHOWN)..].join("\n"));
            eprintln!("failed: COMBINED_SEEDS={seed}..{}, with {features:?}", *seed + 1);
        } else {
            eprintln!("seed {seed} passed in {:.0?}, with {features:?}", started_at.elapsed());
        }
    }
}
