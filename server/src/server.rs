//! One node, started and stopped in order. Also the way to run a broker inside another program.
//!
//! ```text
//!   start  listeners → store → broker (peers, metadata, tasks) → HTTP, Kafka
//!   stop   not ready, leaderships handed over, still serving for a while → HTTP lets its requests finish
//!          → calls of other nodes are answered → store flushes and closes
//! ```

mod contact;
mod listening;
mod secret;
mod secured;

use crate::broker::{
    AccessOptions, Broker, BrokerLimits, BrokerOptions, LoginPolicy, connections_max,
};
use crate::config::{Config, Engine, KafkaListener, LiveConfig};
use crate::http::{self, Access, Console, HttpOptions, Limits, OtherMetrics};
use crate::kafka::{self, KafkaMetrics, KafkaOptions};
use crate::metadata::Listeners;
use crate::metadata::identity::{self, Identity};
use crate::security::Tls;
use crate::tasks::{Tasks, blocking};
pub use listening::{Endpoints, free_port};
use listening::{
    advertised, advertised_peer, check_exposure, kafka_listeners, warn_if_unreachable,
    write_addresses,
};
use raft::transport::Endpoint;
use raft::{ClusterSecret, NodeId, Timing};
use secured::Secured;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage::disk::RealDisk;
use storage::{EngineKind, Fault, SpaceOptions, Store, StoreOptions, fault};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// How often the disk is asked whether it still works.
const DISK_EVERY: Duration = Duration::from_millis(250);
/// How long the HTTP interface may take to close, beyond the grace of the requests in flight.
const HTTP_PATIENCE: Duration = Duration::from_secs(5);
/// How long a node alone may take to be ready, and how often it is asked.
const READY_PATIENCE: Duration = Duration::from_secs(10);
const READY_EVERY: Duration = Duration::from_millis(5);

/// Why a node cannot go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// In one sentence.
    pub why: String,
    /// What sort of trouble it is.
    pub cause: Cause,
}

/// What a node cannot live with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A fault of the node's disk.
    Disk(Fault),
    /// Its cluster does not take it, and will not after a restart either.
    Refused,
    /// Something else, which the words say.
    Other,
}

/// A node that runs.
#[derive(Clone)]
pub struct Server {
    broker: Broker,
    store: Store,
    http: SocketAddr,
    peer: SocketAddr,
    kafka: Vec<SocketAddr>,
    /// Its settings, some of which can change.
    live: LiveConfig,
    /// Has the certificates read again.
    reload: Arc<Notify>,
    /// The interfaces to clients.
    tasks: Tasks,
}

impl Server {
    /// Starts a node. It serves at once, and says so on `/readyz` once it has joined its cluster.
    pub async fn start(config: Config) -> io::Result<Self> {
        config.check().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error.0))?;
        let endpoints = Endpoints::bind(&config).await?;
        let store = open_store(config.clone());
        Box::pin(Self::start_on(config, endpoints, store)).await
    }

    /// The same where the connections come from elsewhere than this machine's ports, or the disk is another one than this
    /// machine's: in a simulation. The store is opened once nothing else speaks against the settings.
    pub async fn start_on(
        config: Config,
        endpoints: Endpoints,
        store: impl Future<Output = io::Result<Store>>,
    ) -> io::Result<Self> {
        let Endpoints { http, peer, kafka } = endpoints;
        let (http_address, peer_address) = (http.local_addr()?, peer.local_addr()?);
        let kafka_listeners = kafka_listeners(&config, kafka)?;
        let kafka: Vec<SocketAddr> =
            kafka_listeners.iter().map(|listener| listener.bound).collect();
        let listening = kafka.iter().map(|address| ("kafka", *address));
        let listening =
            [("http", http_address), ("peer", peer_address)].into_iter().chain(listening);
        let secured = Secured::read(&config)?;
        let is_open = secured.logins() != LoginPolicy::Required;
        check_exposure(is_open, config.insecure, listening)?;
        warn_if_unreachable(http_address, &kafka);
        let advertise_http = advertised("http", config.advertise_http.as_deref(), http_address)?;
        let said_peer = advertised_peer(&config, peer_address)?;
        let advertise_peer = advertised("peer", said_peer, peer_address)?;
        // First: on a full disk this gives the reserve back.
        let store = store.await?;
        if let Some(path) = &config.addresses_file {
            write_addresses(path, config.node_id, (http_address, peer_address), &kafka)?;
        }
        if Identity::read(store.state())?.is_none() {
            check_alone(&config)?;
        }
        let is_older = !secret::is_kept(&config.data);
        let secret::Found { secret, mut unkept } = if secured.logins() == LoginPolicy::Required {
            secret::none()
        } else {
            secret::find(config.cluster_secret_file.as_deref(), &config.data)?
        };
        // Peers that were known before there was a secret may be of a version that has none.
        let takes_unproven = is_older && !identity::peers(store.state())?.is_empty();
        if !takes_unproven && let Some(secret) = unkept.take() {
            secret.keep_if_possible();
        }
        let advertise_kafka: Listeners = kafka_listeners
            .iter()
            .map(|listener| (listener.name.clone(), listener.advertised.clone()))
            .collect();
        let reached_at = (advertise_http, advertise_peer, advertise_kafka);
        let live = LiveConfig::new(config.clone());
        let options =
            broker_options(&live, store.clone(), reached_at, (secret, takes_unproven), &secured);
        let broker = Box::pin(Broker::start(options, peer)).await?;
        let listeners = kafka_listeners.into_iter().map(|it| (it.name, it.listener)).collect();
        let tasks = serve_clients(&config, &broker, http, listeners, secured.tls.as_ref());
        let reload = Arc::default();
        if let Some(tls) = secured.tls {
            tasks.spawn("certificate", secured::keep_fresh(tls, Arc::clone(&reload)));
        }
        tasks.spawn("contact", contact::watch(broker.clone(), unkept));
        tracing::info!(
            node = config.node_id,
            http = %http_address,
            peer = %peer_address,
            ?kafka,
            engine = %engine_kind(config.engine),
            data = %config.data.display(),
            "started"
        );
        let (http, peer) = (http_address, peer_address);
        Ok(Self { broker, store, http, peer, kafka, live, reload, tasks })
    }

    /// Starts a cluster of this node alone, on free ports of the loopback, and waits until it can be
    /// used: for tests of what stands on Ottla, and to try it.
    pub async fn start_alone(data: &Path) -> io::Result<Self> {
        let any = || "127.0.0.1:0".to_owned();
        let config = Config {
            data: data.to_owned(),
            http: any(),
            peer: any(),
            kafka: vec![KafkaListener::new(&any())],
            ..Config::default()
        };
        let server = Self::start(config).await?;
        let deadline = Instant::now() + READY_PATIENCE;
        let mut looks = interval(READY_EVERY);
        loop {
            looks.tick().await;
            match server.broker.cluster().ready() {
                Ok(()) => return Ok(server),
                Err(reasons) if Instant::now() >= deadline => {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, reasons.join("; ")));
                }
                Err(_) => {}
            }
        }
    }

    /// The broker that this server runs.
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Its settings as they are now.
    pub fn live(&self) -> &LiveConfig {
        &self.live
    }

    /// Has the files of `--secure` read again now, and not at the next look at them.
    pub fn reload_certificates(&self) {
        self.reload.notify_one();
    }

    /// Where HTTP is bound.
    pub fn http_address(&self) -> SocketAddr {
        self.http
    }

    /// Where clients of Kafka's protocol are listened to.
    pub fn kafka_addresses(&self) -> &[SocketAddr] {
        &self.kafka
    }

    /// Where peers are listened to.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer
    }

    /// Waits until the node cannot go on, and says why.
    pub async fn failed(&self) -> String {
        self.failure().await.why
    }

    /// Waits until the node cannot go on: its votes or its metadata cannot be kept, or its cluster refuses it.
    /// Other logs stop alone.
    pub async fn failure(&self) -> Failure {
        let mut looks = interval(DISK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let disk_gone = async {
            loop {
                looks.tick().await;
                if let Some((fault, why)) = self.store.failure() {
                    let why = format!("the state of this node cannot be kept: {why}");
                    return Failure { why, cause: Cause::Disk(fault) };
                }
                if let Some((fault, why)) = self.broker.cluster().metadata_failure() {
                    let why = format!("the metadata cannot be kept: {why}");
                    return Failure { why, cause: fault.map_or(Cause::Other, Cause::Disk) };
                }
            }
        };
        tokio::select! {
            failure = disk_gone => failure,
            why = self.broker.cluster().refused() => Failure { why, cause: Cause::Refused },
        }
    }

    /// Stops in an order in which no request is lost: see above.
    pub async fn shutdown(self) -> io::Result<()> {
        self.broker.drain(self.live.now().drain).await;
        let grace = Limits::DEFAULT.shutdown_grace + HTTP_PATIENCE;
        self.tasks.close(grace).await;
        self.broker.shutdown().await;
        let store = self.store;
        blocking(move || store.close()).await.map_err(io::Error::other)?
    }
}

/// What the broker is told: where clients and peers reach it, the cluster's secret and whether peers are
/// heard without it.
fn broker_options(
    live: &LiveConfig,
    store: Store,
    (http, peer, listeners): (String, String, Listeners),
    (secret, takes_unproven): (ClusterSecret, bool),
    secured: &Secured,
) -> BrokerOptions {
    let config = live.now();
    BrokerOptions {
        id: NodeId(config.node_id),
        store,
        timing: Timing {
            heartbeat: config.heartbeat,
            election_min: config.election_min,
            election_max: config.election_max,
        },
        http,
        peer,
        listeners,
        secret,
        takes_unproven,
        tls: secured.peers(),
        founding: secured.founding.clone(),
        access: AccessOptions {
            logins: secured.logins(),
            provider: secured.provider.clone(),
            audit_file: config.audit_file.clone(),
            audit_topic: config.audit_topic.clone(),
            public_metrics: config.public_metrics,
        },
        rack: config.rack.clone(),
        bootstrap: config.bootstrap(),
        live: live.clone(),
        coordinators: config.coordinators,
        rebalance_delay: config.rebalance_delay,
        feature_level: config.feature_level,
        limits: BrokerLimits {
            fetches_max: config.fetches_max,
            produce_bytes_max: config.produce_bytes_max,
            proposal_bytes_max: config.proposal_bytes_max,
            replicas_max: config.replicas_max,
        },
    }
}

/// A node that founds a cluster of its own is the first of it: others have forgotten to say whom they join.
fn check_alone(config: &Config) -> io::Result<()> {
    let alone = config.initial.is_empty() && config.join.is_empty();
    if !alone || config.node_id == Config::default().node_id {
        return Ok(());
    }
    let id = config.node_id;
    let message = format!(
        "node {id} would found a cluster of its own: say with --join HOST:PORT whose it joins, or with \
         --initial {id}=HOST:PORT that it founds one"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

async fn open_store(config: Config) -> io::Result<Store> {
    let options = StoreOptions {
        dir: config.data.clone(),
        engine: engine_kind(config.engine),
        disk: Arc::new(RealDisk),
        segment_bytes: config.segment_bytes,
        tail_cache_bytes: config.tail_cache_bytes,
    };
    let space = SpaceOptions {
        low: config.disk_low_bytes,
        least: config.disk_full_bytes,
        reserve: config.disk_reserve_bytes,
    };
    let opened = blocking(move || Store::open_with(options, space)).await;
    opened
        .map_err(io::Error::other)?
        .map_err(|error| fault::named(&error, format!("data {}: {error}", config.data.display())))
}

fn engine_kind(engine: Engine) -> EngineKind {
    match engine {
        Engine::Segment => EngineKind::Segment,
        Engine::Sled => EngineKind::Sled,
    }
}

/// Serves clients by HTTP and by Kafka's protocol until the tasks are ended.
fn serve_clients(
    config: &Config,
    broker: &Broker,
    http: Endpoint,
    listeners: Vec<(String, Endpoint)>,
    tls: Option<&Arc<Tls>>,
) -> Tasks {
    let tasks = Tasks::new();
    let stopping = tasks.stopping().clone();
    let kafka_metrics = KafkaMetrics::default();
    let options = HttpOptions {
        limits: http_limits(config),
        access: Access::of(config),
        console: Console::of(config),
        other_metrics: Some(OtherMetrics {
            metrics: Box::new(kafka_metrics.clone().registration()),
            memory: Box::new({
                let kafka_metrics = kafka_metrics.clone();
                move || kafka_metrics.memory()
            }),
        }),
        tls: tls.cloned(),
    };
    let serving = http::serve(http, broker.clone(), options, stopping);
    tasks.spawn_to_end("http", async move {
        if let Err(error) = serving.await {
            tracing::error!(%error, "the HTTP interface ended");
        }
    });
    let options = KafkaOptions {
        auto_create_topics: config.auto_create_topics,
        connections_max: config.kafka_connections_max.min(connections_max()),
        request_bytes_max: config.http_body_bytes_max,
        tls: tls.cloned(),
    };
    let stopping = tasks.stopping().clone();
    let serving = kafka::serve(listeners, broker.clone(), options, kafka_metrics, stopping);
    tasks.spawn_to_end("kafka", serving);
    tasks
}

fn http_limits(config: &Config) -> Limits {
    let connections_max = config.http_connections_max.min(connections_max());
    Limits {
        body_bytes_max: config.http_body_bytes_max,
        requests_max: config.http_requests_max,
        reads_max: config.http_requests_max,
        connections_max,
        connections_per_address_max: connections_max - connections_max / 4,
        ..Limits::DEFAULT
    }
}
