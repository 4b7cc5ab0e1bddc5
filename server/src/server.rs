//! Starts and stops one node in the correct order. This is also the API for embedding a broker in
//! another program.
//!
//! ```text
//!   start  listeners → store → broker (peers, metadata, tasks) → HTTP, Kafka
//!   stop   report not ready → optionally wait until stopping is safe → transfer leaderships, keep
//!          serving for the drain time → finish HTTP requests → finish requests from other nodes →
//!          flush and close the store
//! ```

mod addresses;
mod connectivity;
mod node_security;
mod secret;

pub use addresses::{Endpoints, free_port};
use addresses::{
    advertised_address, advertised_peer, check_exposure, kafka_listeners, warn_if_unreachable,
    write_addresses,
};
use futures::future::BoxFuture;
use node_security::NodeSecurity;
use raft::transport::Endpoint;
use raft::{ClusterSecret, NodeId, Timing};
use server_admin::{Broker, BrokerLimits, BrokerOptions, NodeFingerprint, connections_max};
use server_broker::{AccessOptions, LoginPolicy, release_unused_directory};
use server_core::config::{Config, Engine, KafkaListener, LiveConfig};
use server_core::memory::MemoryBudgets;
use server_core::metadata::Listeners;
use server_core::metadata::identity::{self, Identity};
use server_core::security::{Tls, tls};
use server_core::tasks::{Tasks, blocking};
use server_core::tier::ObjectStore;
use server_http::{Console, HostPolicy, HttpOptions, Limits, OtherMetrics};
use server_kafka::{KafkaMetrics, KafkaOptions};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage::disk::RealDisk;
use storage::{EngineKind, Fault, SpaceOptions, Store, StoreOptions, fault};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval};
use {server_http as http, server_kafka as kafka};

/// The interval between checks for a failed disk or metadata group.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time that the HTTP interface may take to close, in addition to the grace period for
/// in-flight requests.
const HTTP_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a single-node cluster to become ready. Readiness is polled every
/// `READY_POLL_INTERVAL`.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A fatal failure of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// A one-sentence description of the failure.
    pub why: String,
    /// The category of the failure.
    pub cause: Cause,
}

/// The category of a fatal failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A fault of the node's disk.
    Disk(Fault),
    /// The cluster rejects the node, and a restart will not change that.
    Refused,
    /// Any other failure, described by the message.
    Other,
}

/// A running node.
#[derive(Clone)]
pub struct Server {
    broker: Broker,
    store: Store,
    http: SocketAddr,
    peer: SocketAddr,
    kafka: Vec<SocketAddr>,
    /// The node's configuration, including the dynamic settings.
    live: LiveConfig,
    /// Triggers a reload of the certificates.
    reload: Arc<Notify>,
    /// The tasks that serve clients.
    tasks: Tasks,
}

impl Server {
    /// Starts a node. It accepts requests immediately, and `/readyz` reports it as ready once it
    /// has joined its cluster.
    pub async fn start(config: Config) -> io::Result<Self> {
        Self::start_node(config, None).await
    }

    /// Like [`Server::start`], with the opened tier location of `config`.
    // The future is boxed, because each crate that awaits an `async fn` compiles all of it again.
    pub fn start_node(
        config: Config,
        tier: Option<Arc<dyn ObjectStore>>,
    ) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            config.check().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error.0))?;
            let endpoints = Endpoints::bind(&config).await?;
            let store = open_store(config.clone());
            let data = Some(config.data.clone());
            Box::pin(Self::start_in(data, config, endpoints, store, tier)).await
        })
    }

    /// Starts a node on the given endpoints and store, such as those of a simulation, instead of
    /// real ports and disks. `store` is awaited only after the listener and security settings have
    /// been validated.
    pub async fn start_on(
        config: Config,
        endpoints: Endpoints,
        store: impl Future<Output = io::Result<Store>>,
        tier: Option<Arc<dyn ObjectStore>>,
    ) -> io::Result<Self> {
        Box::pin(Self::start_in(None, config, endpoints, store, tier)).await
    }

    /// `data` is the directory of `store`, if that is a real one.
    async fn start_in(
        data: Option<PathBuf>,
        config: Config,
        endpoints: Endpoints,
        store: impl Future<Output = io::Result<Store>>,
        tier: Option<Arc<dyn ObjectStore>>,
    ) -> io::Result<Self> {
        let budgets = memory_budgets(&config)?;
        let Endpoints { http, peer, kafka } = endpoints;
        let http_address = http.local_addr()?;
        let peer_address = peer.local_addr()?;
        let kafka_listeners = kafka_listeners(&config, kafka)?;
        let kafka: Vec<SocketAddr> =
            kafka_listeners.iter().map(|listener| listener.bound).collect();
        let listening = kafka.iter().map(|address| ("kafka", *address));
        let listening =
            [("http", http_address), ("peer", peer_address)].into_iter().chain(listening);
        let security = NodeSecurity::read(&config)?;
        let registry = schema_registry(&config)?;
        let is_unsecured = security.login_policy() != LoginPolicy::Required;
        check_exposure(is_unsecured, config.insecure, listening)?;
        warn_if_unreachable(http_address, &kafka);
        let advertise_http =
            advertised_address("http", config.advertise_http.as_deref(), http_address)?;
        let configured_peer = advertised_peer(&config, peer_address)?;
        let advertise_peer = advertised_address("peer", configured_peer, peer_address)?;
        // Open the store before writing any file, because on a full disk this releases the reserved
        // space.
        let store = store.await?;
        if let Some(path) = &config.addresses_file {
            write_addresses(path, config.node_id, http_address, peer_address, &kafka)?;
        }
        if let Some(path) = &config.audit_file {
            server_broker::check_audit_file(path)?;
        }
        release_unused_directory(&store, NodeId(config.node_id))?;
        if Identity::read(store.state())?.is_none() {
            check_implicit_bootstrap(&config)?;
        }
        let predates_secret = !secret::is_saved(&config.data);
        let secret::ResolvedClusterSecret { secret, mut unsaved, suspicion } =
            if security.login_policy() == LoginPolicy::Required {
                secret::none()
            } else {
                secret::find(config.cluster_secret_file.as_deref(), &config.data)?
            };
        // If the cluster predates secrets, `contact` saves the secret once all peers have proved
        // that they share it.
        let awaits_peers = predates_secret && !identity::peers(store.state())?.is_empty();
        if !awaits_peers && let Some(secret) = unsaved.take() {
            secret.save_or_warn();
        }
        let advertise_kafka: Listeners = kafka_listeners
            .iter()
            .map(|listener| (listener.name.clone(), listener.advertised.clone()))
            .collect();
        let fingerprint =
            data.map(|data| NodeFingerprint::read(store.state(), &data, &advertise_peer));
        let fingerprint = fingerprint.transpose()?;
        let advertised = AdvertisedAddresses {
            http: advertise_http,
            peer: advertise_peer,
            kafka: advertise_kafka,
        };
        let live = LiveConfig::new(config.clone());
        let options = broker_options(&live, &budgets, store.clone(), advertised, secret, &security);
        let broker = Box::pin(Broker::start(options, peer)).await?;
        if let Some(fingerprint) = fingerprint {
            broker.tiering().set_fingerprint(fingerprint);
        }
        if let Some(tier) = tier {
            broker.tiering().set_store(tier);
        }
        if let Some(tls) = &security.tls {
            broker.health().set_tls(Arc::clone(tls));
        }
        let listeners = kafka_listeners.into_iter().map(|it| (it.name, it.listener)).collect();
        let tasks =
            serve_clients(&config, &broker, http, listeners, security.tls.as_ref(), registry);
        let reload = Arc::default();
        if let Some(tls) = security.tls {
            tasks.spawn(
                "certificate",
                node_security::reload_loop(broker.clone(), tls, Arc::clone(&reload)),
            );
        }
        tasks.spawn("contact", connectivity::watch(broker.clone(), unsaved, suspicion));
        tracing::info!(
            node = config.node_id,
            http = %http_address,
            peer = %peer_address,
            ?kafka,
            engine = %engine_kind(config.engine),
            data = %config.data.display(),
            memory = %budgets.limit,
            "started"
        );
        let http = http_address;
        let peer = peer_address;
        Ok(Self { broker, store, http, peer, kafka, live, reload, tasks })
    }

    /// Starts a single-node cluster on free loopback ports and waits until it is ready. Intended
    /// for trying Ottla and for testing applications that use it.
    pub async fn start_alone(data: &Path) -> io::Result<Self> {
        let any_port = || "127.0.0.1:0".to_owned();
        let config = Config {
            data: data.to_owned(),
            http: any_port(),
            peer: any_port(),
            kafka: vec![KafkaListener::new(&any_port())],
            ..Config::default()
        };
        let server = Self::start(config).await?;
        let deadline = Instant::now() + READY_TIMEOUT;
        let mut ticker = interval(READY_POLL_INTERVAL);
        loop {
            ticker.tick().await;
            match server.broker.cluster().ready() {
                Ok(()) => return Ok(server),
                Err(reasons) if Instant::now() >= deadline => {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, reasons.join("; ")));
                }
                Err(_) => {}
            }
        }
    }

    /// Returns the broker that this server runs.
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Returns the node's current configuration.
    pub fn live(&self) -> &LiveConfig {
        &self.live
    }

    /// Reloads the `--secure` files now instead of at the next periodic check.
    pub fn reload_certificates(&self) {
        self.reload.notify_one();
    }

    /// Returns the bound address of the HTTP listener.
    pub fn http_address(&self) -> SocketAddr {
        self.http
    }

    /// Returns the bound addresses of the Kafka listeners.
    pub fn kafka_addresses(&self) -> &[SocketAddr] {
        &self.kafka
    }

    /// Returns the bound address of the peer listener.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer
    }

    /// Waits for a fatal failure: the node cannot persist its votes or metadata, or its cluster
    /// rejects it. A failure of any other log stops only that replica.
    pub async fn failure(&self) -> Failure {
        let mut ticker = interval(FAILURE_POLL_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let disk_failure = async {
            loop {
                ticker.tick().await;
                if let Some((fault, reason)) = self.store.failure() {
                    let reason = format!("the state of this node cannot be persisted: {reason}");
                    return Failure { why: reason, cause: Cause::Disk(fault) };
                }
                if let Some((fault, reason)) = self.broker.membership().metadata_failure() {
                    let mut reason = format!("the metadata cannot be persisted: {reason}");
                    if fault == Some(Fault::Damaged) {
                        reason
                            .push_str("; restart the node to repair this log, and check its disk");
                    }
                    return Failure { why: reason, cause: fault.map_or(Cause::Other, Cause::Disk) };
                }
            }
        };
        tokio::select! {
            failure = disk_failure => failure,
            reason = self.broker.cluster().standing().await_rejection() => Failure { why: reason, cause: Cause::Refused },
        }
    }

    /// Shuts the node down without losing requests, in the order described in the module
    /// documentation.
    pub async fn shutdown(self) -> io::Result<()> {
        let safe_stop_wait = self.live.current().safe_stop_wait;
        let is_halted = self.broker.cluster().standing().is_halted();
        if !safe_stop_wait.is_zero() && !is_halted {
            Box::pin(self.broker.health().await_safe_stop(safe_stop_wait)).await;
        }
        if !is_halted {
            self.broker.drain(self.live.current().drain).await;
        }
        let grace = Limits::DEFAULT.shutdown_grace + HTTP_CLOSE_TIMEOUT;
        self.tasks.close(grace).await;
        self.broker.shutdown().await;
        let store = self.store;
        blocking(move || store.close()).await.map_err(io::Error::other)?
    }
}

/// The addresses at which clients and peers reach this node.
struct AdvertisedAddresses {
    http: String,
    peer: String,
    kafka: Listeners,
}

/// Builds the broker's options from the configuration, the advertised addresses and the cluster
/// secret.
fn broker_options(
    live: &LiveConfig,
    budgets: &MemoryBudgets,
    store: Store,
    advertised: AdvertisedAddresses,
    secret: ClusterSecret,
    security: &NodeSecurity,
) -> BrokerOptions {
    let AdvertisedAddresses { http, peer, kafka: listeners } = advertised;
    let config = live.current();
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
        tls: security.peer_tls(),
        founding: security.bootstrap.clone(),
        access: AccessOptions {
            logins: security.login_policy(),
            provider: security.provider.clone(),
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
            produce_bytes_max: budgets.produce,
            proposal_bytes_max: budgets.proposals,
            replicas_max: budgets.replicas_max,
        },
    }
}

/// Allows only node 1 to bootstrap a cluster implicitly. For any other id, the operator probably
/// forgot `--join`.
fn check_implicit_bootstrap(config: &Config) -> io::Result<()> {
    let has_no_peers = config.initial.is_empty() && config.join.is_empty();
    if !has_no_peers || config.node_id == Config::default().node_id {
        return Ok(());
    }
    let id = config.node_id;
    let message = format!(
        "node {id} would bootstrap a new cluster: pass --join HOST:PORT to join an existing one, or \
         --initial {id}=HOST:PORT to bootstrap one"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

fn memory_budgets(config: &Config) -> io::Result<MemoryBudgets> {
    MemoryBudgets::of(config).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

async fn open_store(config: Config) -> io::Result<Store> {
    let budgets = memory_budgets(&config)?;
    let options = StoreOptions {
        dir: config.data.clone(),
        engine: engine_kind(config.engine),
        disk: Arc::new(RealDisk),
        segment_bytes: config.segment_bytes,
        tail_cache_bytes: budgets.tail_cache,
    };
    let space = SpaceOptions {
        low: config.disk_low_bytes,
        least: config.disk_full_bytes,
        reserve: config.disk_reserve_bytes,
    };
    let cores = server_core::tasks::cores();
    let opened = blocking(move || Store::open_within(options, space, budgets.store, cores)).await;
    opened.map_err(io::Error::other)?.map_err(|error| {
        fault::with_message(&error, format!("data {}: {error}", config.data.display()))
    })
}

fn engine_kind(engine: Engine) -> EngineKind {
    match engine {
        Engine::Segment => EngineKind::Segment,
        Engine::Sled => EngineKind::Sled,
    }
}

/// Serves HTTP and Kafka clients until the returned tasks are closed.
fn serve_clients(
    config: &Config,
    broker: &Broker,
    http: Endpoint,
    listeners: Vec<(String, Endpoint)>,
    tls: Option<&Arc<Tls>>,
    registry: Option<schema::Registry>,
) -> Tasks {
    let tasks = Tasks::new();
    let stopping = tasks.stopping().clone();
    let memory = broker.replicas().node_memory();
    let budgets = &memory.budgets;
    let kafka_metrics = KafkaMetrics::within(memory);
    let options = HttpOptions {
        limits: http_limits(config, budgets),
        access: HostPolicy::of(config),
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
    let serving = http::serve(http, broker.clone(), options, registry, stopping);
    tasks.spawn_to_end("http", async move {
        if let Err(error) = serving.await {
            tracing::error!(%error, "the HTTP server failed");
        }
    });
    let options = KafkaOptions {
        auto_create_topics: config.auto_create_topics,
        connections_max: budgets.kafka_connections_max.min(connections_max()),
        request_bytes_max: budgets.request,
        tls: tls.cloned(),
    };
    let stopping = tasks.stopping().clone();
    let serving = kafka::serve(listeners, broker.clone(), options, kafka_metrics, stopping);
    tasks.spawn_to_end("kafka", serving);
    tasks
}

/// Creates the client of the configured schema registry, which does not have to be running yet.
fn schema_registry(config: &Config) -> io::Result<Option<schema::Registry>> {
    let Some(url) = &config.schema_registry else { return Ok(None) };
    // Another part of the program may have installed a provider already, which works equally well.
    drop(Arc::unwrap_or_clone(tls::provider()).install_default());
    let credentials = config.schema_registry_credentials.as_deref();
    let registry = schema::Registry::new(url, credentials, config.schema_registry_ca.as_deref());
    registry.map(Some).map_err(|error| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("schema-registry: {error}"))
    })
}

fn http_limits(config: &Config, budgets: &MemoryBudgets) -> Limits {
    let most = Limits::DEFAULT;
    let bodies_bytes_per_address_max =
        most.bodies_bytes_per_address_max.min(budgets.incoming / 4 * 3);
    let connections_max = budgets.http_connections_max.min(connections_max());
    Limits {
        body_bytes_max: budgets.request,
        requests_max: config.http_requests_max,
        reads_max: config.http_requests_max,
        connections_max,
        connections_per_address_max: connections_max - connections_max / 4,
        bodies_bytes_max: most.bodies_bytes_max.min(budgets.incoming),
        bodies_bytes_per_address_max,
        // A parsed document takes up to sixteen times its size.
        document_bytes_max: most.document_bytes_max.min(bodies_bytes_per_address_max / 16),
        inflations_max: most.inflations_max.max(server_core::tasks::cores() / 2),
        answers_bytes_max: most.answers_bytes_max.min(budgets.outgoing),
        ..most
    }
}
