//! Ordered startup and shutdown of a broker.

use crate::census::Census;
use crate::controller::Controller;
use crate::health::Health;
use crate::maintenance::{
    Balancer, Compactor, Holds, KeyMemory, Mover, Reconciler, RetentionEnforcer, Scrubber,
    count_records, seal_early,
};
use crate::membership::Membership;
use crate::monitor::Monitor;
use crate::moves::Moves;
use crate::planner::voters::VOTERS_MAX;
use crate::repair::recover::finish_replacement;
use crate::repair::{Repairs, open_metadata};
use crate::tiering::Tiering;
use crate::{Broker, BrokerComponents};
use raft::transport::{Endpoint, PeerTls};
use raft::{ClusterSecret, GroupSpec, Node, NodeId, NodeOptions, Timing};
use server_broker::access::AccessOptions;
use server_broker::cluster::{Cluster, ClusterBootstrap, NodeStartupOptions};
use server_broker::copies::Copies;
use server_broker::data_path::DataPath;
use server_broker::peer_service::PeerService;
use server_broker::replicas::{Admission, Replicas};
use server_broker::routing::{Peers, Router};
use server_broker::standing::check_not_halted;
use server_core::config::{Bootstrap, InitialMember, LiveConfig};
use server_core::memory::{MemoryBudgets, NodeMemory};
use server_core::metadata::settings::Tuning;
use server_core::metadata::{Listeners, METADATA_GROUP, Registration, Software, identity};
use server_core::tasks::{Tasks, boxed};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::Store;
use tokio::time::{Instant, sleep_until};

/// The interval at which a draining node transfers leaderships that it has regained.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for the broker's tasks to stop.
const TASKS_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The resource limits of one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerLimits {
    /// The maximum number of concurrent fetches, including those that wait for records.
    pub fetches_max: usize,
    /// The maximum total size of in-flight produce requests, in bytes.
    pub produce_bytes_max: usize,
    /// The maximum size of the payloads that are waiting to be committed, in bytes.
    pub proposal_bytes_max: usize,
    /// The maximum number of replicas per broker, which this node enforces while it is the
    /// controller.
    pub replicas_max: usize,
}

/// The startup options of a broker.
pub struct BrokerOptions {
    /// The id of the node.
    pub id: NodeId,
    /// The log store of the node.
    pub store: Store,
    /// The heartbeats and election timeouts.
    pub timing: Timing,
    /// The advertised address of the HTTP interface.
    pub http: String,
    /// The advertised address for peer connections.
    pub peer: String,
    /// The shared secret with which the cluster's nodes authenticate each other.
    pub secret: ClusterSecret,
    /// The TLS configuration for peer connections, if they are encrypted.
    pub tls: Option<Arc<dyn PeerTls>>,
    /// The initial state to use if this node bootstraps the cluster.
    pub founding: ClusterBootstrap,
    /// The authentication and audit options.
    pub access: AccessOptions,
    /// The advertised addresses for Kafka clients.
    pub listeners: Listeners,
    /// The rack that the node is in.
    pub rack: Option<String>,
    /// How the node bootstraps or joins a cluster on its first start.
    pub bootstrap: Bootstrap,
    /// The resource limits of the broker.
    pub limits: BrokerLimits,
    /// The settings that can change at run time.
    pub live: LiveConfig,
    /// The number of coordinators to create when the first consumer group is used.
    pub coordinators: u32,
    /// How long a changed consumer group waits for further changes before it is rebalanced.
    pub rebalance_delay: Duration,
    /// The highest feature level that this node supports.
    pub feature_level: u32,
}

impl Broker {
    /// Starts the broker: loads its identity and peers, opens the metadata, and starts the
    /// background tasks. The broker can serve requests once
    /// [`Cluster::ready`](server_broker::cluster::Cluster::ready) succeeds.
    pub async fn start(options: BrokerOptions, listener: impl Into<Endpoint>) -> io::Result<Self> {
        let BrokerOptions { id, store, timing, http, peer, rack, bootstrap, limits, .. } = options;
        let budgets = MemoryBudgets::of(&options.live.current())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let (initial_members, join) = resolve_bootstrap(id, bootstrap);
        let member_ids = initial_members.iter().map(|member| NodeId(member.id)).collect();
        let identity = identity::Identity::open(store.state(), id, member_ids)?;
        options.founding.check_cluster(identity.cluster)?;
        finish_replacement(&store)?;
        let known_peers = identity::peers(store.state())?;
        if identity.founders.is_empty() && join.is_empty() && known_peers.is_empty() {
            return Err(missing_join_address());
        }
        let disk = identity.disk;
        let cluster = identity.cluster;
        let voters = identity.founders.clone();
        let peers = Arc::new(Peers::new(identity, known_peers.clone()));
        let service = Arc::new(PeerService::new(Arc::clone(&peers)));
        let node_options = NodeOptions {
            id,
            disk,
            cluster,
            address: peer.clone(),
            secret: options.secret,
            tls: options.tls,
            store: store.clone(),
            timing,
            proposal_bytes_max: limits.proposal_bytes_max,
            catch_up_bytes_per_second: options.live.current().move_bytes_per_second,
        };
        let handler: Arc<PeerService> = Arc::clone(&service);
        let node = Node::start_within(
            node_options,
            budgets.transport,
            server_core::tasks::cores(),
            listener.into(),
            handler,
        )?;
        if let Err(error) = node.load_generations() {
            node.shutdown().await;
            return Err(error);
        }
        check_not_halted(&node, &store, &initial_members).await?;
        set_peer_addresses(&node, &known_peers, &initial_members);
        let software = Software::current(options.feature_level);
        let others: Vec<NodeId> =
            known_peers.iter().map(|peer| peer.id).filter(|peer| *peer != id).collect();
        let spec = metadata_spec(&store, voters.clone());
        let (metadata, images) =
            match open_metadata((&node, &store), &spec, &software, &others).await {
                Ok(opened) => opened,
                Err(error) => {
                    node.shutdown().await;
                    return Err(error);
                }
            };
        let router = Arc::new(Router::new(node, images, peers));
        let admission = Admission::new(limits.fetches_max, limits.produce_bytes_max);
        let memory = NodeMemory::new(budgets);
        let copies = Copies::new(Arc::clone(&router), metadata.clone());
        let tasks = Tasks::new();
        let replicas =
            Arc::new(Replicas::new(Arc::clone(&router), store, admission, memory, copies, &tasks)?);
        let registration = Registration { id, http, peer, rack, disk };
        let listeners = options.listeners;
        let initial_state = options.founding;
        let startup = NodeStartupOptions {
            registration,
            software,
            listeners,
            initial_members: voters,
            join,
            initial_state,
        };
        let live = &options.live;
        let cluster = Arc::new(Cluster::new(router, replicas, metadata, startup, live.clone()));
        let data = DataPath::new(cluster, options.access, options.rebalance_delay, live, &tasks);
        let components =
            BrokerComponents::new(data, live, limits.replicas_max, options.coordinators, tasks);
        let components = Arc::new(components);
        service.open(Arc::<BrokerComponents>::downgrade(&components));
        components.spawn_tasks(&options.live);
        Ok(Self { components })
    }

    /// See [`Node::force_pacing`].
    pub fn force_pacing(&self) {
        self.components.data.router.node().force_pacing();
    }

    /// Marks the broker as not ready, and keeps transferring its leaderships away for at least
    /// `at_least`. Clients move to other brokers, but requests that still arrive are served.
    #[boxed]
    pub async fn drain(&self, at_least: Duration) {
        self.components.monitor.record_shutdown();
        self.components.data.cluster.standing().begin_shutdown();
        let deadline = Instant::now() + at_least;
        loop {
            Box::pin(self.components.data.cluster.liveness().refresh_conditions()).await;
            self.components.data.router.node().transfer_leaderships().await;
            if Instant::now() >= deadline {
                return;
            }
            // Repeat the transfers, because this broker can still win an election.
            sleep_until(deadline.min(Instant::now() + TRANSFER_INTERVAL)).await;
        }
    }

    /// Stops the broker's tasks, transfers its leaderships, and stops every Raft group. The store
    /// stays open.
    #[boxed]
    pub async fn shutdown(&self) {
        self.components.monitor.record_shutdown();
        self.components.data.cluster.standing().begin_shutdown();
        self.components.data.access.flush_audit().await;
        self.components.tasks.close(TASKS_STOP_TIMEOUT).await;
        self.components.data.router.node().shutdown().await;
    }
}

impl BrokerComponents {
    /// Creates the components that administer the data path.
    fn new(
        data: DataPath,
        live: &LiveConfig,
        replicas_max: usize,
        coordinators: u32,
        tasks: Tasks,
    ) -> Self {
        let DataPath { router, replicas, cluster, groups, .. } = &data;
        let census = Arc::new(Census::new(cluster, replicas_max));
        let controller = Arc::new(Controller::new(cluster, &census, coordinators));
        cluster.set_local_controller(Arc::<Controller>::downgrade(&controller));
        let health = Arc::new(Health::new(cluster, &census, &controller));
        let monitor = Arc::new(Monitor::new(
            Arc::clone(router),
            Arc::clone(replicas),
            Arc::clone(cluster),
            Arc::clone(&census),
            Arc::clone(&health),
            Arc::clone(groups),
            live.clone(),
        ));
        let tiering = Tiering::new(
            Arc::clone(router),
            Arc::clone(replicas),
            Arc::clone(cluster),
            Arc::clone(&census),
            Arc::clone(&controller),
            live.clone(),
        );
        let tiering = Arc::new(tiering);
        let repairs = Repairs::new(
            Arc::clone(router),
            Arc::clone(replicas),
            Arc::clone(cluster),
            Arc::clone(&census),
            Arc::clone(&controller),
            Arc::clone(&tiering),
            tasks.clone(),
        );
        Self {
            compaction: KeyMemory::new(replicas.node_memory().budgets.compaction),
            holds: Arc::new(Holds::new(&data, &controller)),
            membership: Arc::new(Membership::new(cluster, &census, &controller)),
            moves: Arc::new(Moves::new(cluster, &census)),
            data,
            census,
            controller,
            health,
            tiering,
            repairs,
            monitor,
            replicas_max,
            tasks,
        }
    }

    /// Starts the background tasks, which run until the broker shuts down.
    fn spawn_tasks(&self, live: &LiveConfig) {
        let Self { data, tasks, .. } = self;
        let DataPath { router, replicas, cluster, groups, .. } = data;
        self.monitor.start(tasks);
        data.spawn_tasks(live, tasks);
        let membership = || Arc::clone(&self.membership);
        let controller = || Arc::clone(&self.controller);
        let router = || Arc::clone(router);
        let replicas = || Arc::clone(replicas);
        let cluster = || Arc::clone(cluster);
        let groups = Arc::clone(groups);
        let transactions = Arc::clone(&data.transactions);
        let reconciler = Reconciler {
            router: router(),
            replicas: replicas(),
            membership: membership(),
            groups,
            transactions,
        };
        tasks.spawn("reconcile", reconciler.run());
        tasks.spawn("register", membership().keep_registered());
        tasks.spawn("floor", membership().reach_floor());
        tasks.spawn("generations", membership().keep_generations());
        tasks.spawn("mismatches", Arc::clone(&self.health).log_mismatches());
        tasks.spawn("check join", membership().check_join());
        tasks.spawn("metadata members", membership().maintain_metadata_group());
        tasks.spawn("name release", controller().release_names_periodically());
        tasks.spawn("running time", controller().record_running_time(live.clone()));
        tasks.spawn("automatic moves", controller().run_automatic_moves());
        self.repairs.start(live.clone());
        let tiering = Arc::clone(&self.tiering);
        let balancer =
            Balancer { router: router(), replicas: replicas(), cluster: cluster(), tiering };
        tasks.spawn("balance", balancer.run());
        let (census, moves) = (Arc::clone(&self.census), Arc::clone(&self.moves));
        tasks.spawn("moves", Mover { router: router(), cluster: cluster(), census, moves }.run());
        tasks.spawn(
            "retention",
            RetentionEnforcer {
                router: router(),
                replicas: replicas(),
                cluster: cluster(),
                transactions: Arc::clone(&data.transactions),
                groups: Arc::clone(&data.groups),
                holds: Arc::clone(&self.holds),
                live: live.clone(),
            }
            .run(),
        );
        tasks.spawn("seal early", seal_early(router(), replicas()));
        let scrubber = Scrubber { router: router(), replicas: replicas(), live: live.clone() };
        let (gate, tiering) = (router(), Arc::clone(&self.tiering));
        let transactions = Arc::clone(&data.transactions);
        tasks.spawn("tiering", async move {
            gate.await_floor().await;
            tiering.run(&transactions).await;
        });
        tasks.spawn("scrub", scrubber.run(Arc::clone(&self.repairs)));
        tasks.spawn("count records", count_records(replicas()));
        let compactor = Compactor {
            router: router(),
            cluster: cluster(),
            replicas: replicas(),
            repairs: Arc::clone(&self.repairs),
            holds: Arc::clone(&self.holds),
            memory: self.compaction.clone(),
            stopping: tasks.stopping().clone(),
            live: live.clone(),
        };
        tasks.spawn_to_end("compaction", compactor.run());
    }
}

fn missing_join_address() -> io::Error {
    let message = "the data directory belongs to a node that has not joined yet: specify the cluster to join with \
    --join; to create a new cluster instead, empty the directory";
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

/// Returns the specification with which the metadata group is opened.
fn metadata_spec(store: &Store, voters: Vec<NodeId>) -> GroupSpec {
    let Tuning { flush, roll } = Tuning::of_commands(store.segment_bytes());
    let name = "the metadata".to_owned();
    GroupSpec {
        id: METADATA_GROUP,
        name,
        incarnation: 0,
        takes_over: false,
        voters,
        voters_are_common: false,
        flush,
        roll,
    }
}

/// Passes the addresses of known peers and initial members to the transport. A persisted address
/// takes precedence over a configured one. The configured one is kept as a fallback, in case all
/// nodes have moved.
fn set_peer_addresses(node: &Node, known: &[Registration], initial_members: &[InitialMember]) {
    for peer in known {
        node.set_peer_with_disk(peer.id, &peer.peer, peer.disk);
    }
    for member in initial_members {
        let id = NodeId(member.id);
        if known.iter().any(|peer| peer.id == id) {
            node.add_fallback_address(id, &member.peer);
        } else {
            node.set_peer(id, &member.peer);
        }
    }
}

/// Returns the initial members (none if this node joins) and the addresses to join. At most the
/// first [`VOTERS_MAX`] nodes bootstrap the metadata group, and the others join them.
fn resolve_bootstrap(id: NodeId, bootstrap: Bootstrap) -> (Vec<InitialMember>, Vec<String>) {
    let mut members = match bootstrap {
        Bootstrap::Join(addresses) => return (Vec::new(), addresses),
        Bootstrap::Found(members) if members.is_empty() => {
            return (vec![InitialMember { id: id.0, peer: String::new() }], Vec::new());
        }
        Bootstrap::Found(members) => members,
    };
    members.sort_unstable_by_key(|node| node.id);
    members.truncate(VOTERS_MAX);
    if members.iter().any(|node| node.id == id.0) {
        (members, Vec::new())
    } else {
        (Vec::new(), members.into_iter().map(|node| node.peer).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> Vec<InitialMember> {
        ids.iter().map(|id| InitialMember { id: *id, peer: format!("h{id}:1") }).collect()
    }

    #[test]
    fn a_single_node_bootstraps_its_own_cluster() {
        let (initial_members, join) = resolve_bootstrap(NodeId(4), Bootstrap::Found(Vec::new()));
        assert_eq!(initial_members.iter().map(|member| member.id).collect::<Vec<_>>(), [4]);
        assert!(join.is_empty());
    }

    #[test]
    fn the_first_five_nodes_bootstrap_and_the_rest_join() {
        let all = members(&[7, 6, 5, 4, 3, 2, 1]);
        let (initial_members, join) = resolve_bootstrap(NodeId(2), Bootstrap::Found(all.clone()));
        assert_eq!((initial_members, join), (members(&[1, 2, 3, 4, 5]), Vec::new()));
        let (initial_members, join) = resolve_bootstrap(NodeId(6), Bootstrap::Found(all));
        assert_eq!(initial_members, []);
        assert_eq!(join, ["h1:1", "h2:1", "h3:1", "h4:1", "h5:1"]);
    }
}
