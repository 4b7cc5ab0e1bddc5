//! Runs a node as a pod of the `StatefulSet` that the Helm chart and `ottla generate kubernetes`
//! describe.
//!
//! ```text
//!   start    roster + volume → node id, and whether to bootstrap or to join      (admission)
//!   running  metadata → roster                                                   (roster)
//!   SIGTERM  size of the StatefulSet → stop, or hand over the replicas first     (departure)
//! ```

mod admission;
mod api;
mod departure;
mod names;
mod placement;
mod roster;
mod tls_links;
mod volume;

use admission::{Admission, Entry};
use api::{Api, ApiError, Outage};
use cli::exit::Exit;
use cli::failure::Failure;
use names::Names;
use placement::Placement;
use roster::Roster;
use serde::{Deserialize, Serialize};
use server::Server;
use server_core::config::{Config, InitialMember, InvalidFlag, KafkaListener};
use server_core::memory::MemoryLimit;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use volume::{Label, Volume};

/// The number of pods that bootstrap a cluster, which is also its minimum size.
const FOUNDERS: u64 = 3;
const HTTP_PORT: u16 = 8080;
const KAFKA_PORT: u16 = 9092;
const EXTERNAL_PORT: u16 = 9094;
const PEER_PORT: u16 = 7001;
/// The name of the Kafka listener for clients outside the Kubernetes cluster.
const EXTERNAL_LISTENER: &str = "external";
/// The interval at which a new founder looks for the others.
const FOUNDERS_INTERVAL: Duration = Duration::from_secs(2);
/// The time for which a node waits for the disk to store the label.
const LABEL_TIMEOUT: Duration = Duration::from_secs(5);
/// The plan of the last start. Its volume outlives a container, but not the pod.
const SAVED_PLAN: &str = "/run/ottla/plan.json";

/// The flags that the manifests pass to `ottla server`.
#[derive(Debug, clap::Args)]
pub(super) struct PodArgs {
    /// Derive the node id and the addresses from the name of this pod
    #[arg(long, hide = true, value_name = "NAME", conflicts_with_all = ["node_id", "initial", "join"])]
    pod: Option<String>,
    /// The Kubernetes node that runs this pod
    #[arg(long = "pod-machine", hide = true, value_name = "NAME", requires = "pod")]
    machine: Option<String>,
    /// Use this label of the Kubernetes node as the rack
    #[arg(long = "pod-rack-label", hide = true, value_name = "LABEL", requires = "machine")]
    rack_label: Option<String>,
    /// Serve Kafka clients through the Service POD-external, under this name; if it is empty, under
    /// the address of the load balancer
    #[arg(long = "pod-external-host", hide = true, value_name = "HOST", requires = "pod")]
    external_host: Option<String>,
}

impl PodArgs {
    /// Returns whether the node runs as a pod.
    pub(super) fn is_given(&self) -> bool {
        self.pod.is_some()
    }
}

/// Everything about a start that depends on the Kubernetes API.
#[derive(Debug, Serialize, Deserialize)]
struct Plan {
    node: u64,
    entry: Entry,
    /// The number of pods.
    size: u64,
    placement: Placement,
}

/// The pod that this process runs in.
pub(super) struct Pod {
    names: Names,
    api: Api,
    node: u64,
    data: PathBuf,
    /// Whether the volume had the label of this node at the start.
    is_labelled: bool,
    /// The value of `--pod-external-host`, and the address that the node advertises for it.
    external: Option<(String, String)>,
    is_leaving: AtomicBool,
}

impl Pod {
    /// Completes `config` and prepares the volume. Returns `None` without `--pod`.
    pub(super) async fn prepare(
        args: &PodArgs,
        config: &mut Config,
    ) -> Result<Option<Self>, Failure> {
        let Some(pod) = &args.pod else { return Ok(None) };
        let hosts = Path::new("/etc/hosts");
        let hosts = protocol::text::read(hosts).map_err(|error| Failure::file(hosts, &error))?;
        let names = Names::parse(pod, &hosts).map_err(refusal)?;
        let api = Api::of_pod()?;
        let volume = Volume::read(&config.data)?;
        let mut outage = Outage::default();
        let plan = loop {
            let (roster, size, placement) = match observe(args, &names, &api).await {
                Ok(observed) => observed,
                Err(error) => match saved_plan(volume, error) {
                    Ok(plan) => break plan,
                    Err(error) => {
                        outage.wait(error).await?;
                        continue;
                    }
                },
            };
            let Admission { node, entry, set_aside } =
                admission::admit(&names, volume, &roster).map_err(refusal)?;
            tls_links::create(config, node)?;
            let claim = roster.claim(&names, node, volume.has_data);
            // Write even if there are no new entries, to verify that the pod may update the roster.
            if let Err(error) = api.set_entries(&names.roster(), &claim.0).await {
                if !roster.excuses(&claim, &error) {
                    outage.wait(error).await?;
                    continue;
                }
                tracing::warn!("cannot update the ConfigMap {}: {error}", names.roster());
            }
            let awaited = admission::awaited_pods(&names, volume, &roster, entry);
            if !awaited.is_empty() {
                tracing::info!(
                    "waiting for {}, whose volumes may hold a cluster",
                    awaited.join(", ")
                );
                outage = Outage::default();
                sleep(FOUNDERS_INTERVAL).await;
                continue;
            }
            if let Some(removed) = set_aside {
                let moved = volume::set_aside(&config.data, removed);
                moved.map_err(|error| Failure::file(&config.data, &error))?;
            } else if roster.is_removed(node) {
                tracing::warn!("node {node} was removed; to use this pod, delete its volume claim");
            }
            let plan = Plan { node, entry, size, placement };
            save(&plan);
            break plan;
        };
        configure(config, &names, &plan).map_err(|error| refusal(error.to_string()))?;
        Ok(Some(Self {
            names,
            api,
            node: plan.node,
            data: config.data.clone(),
            is_labelled: volume.holds(plan.node),
            external: args.external_host.clone().zip(plan.placement.external),
            is_leaving: AtomicBool::new(false),
        }))
    }

    /// Returns whether this pod has asked the cluster to remove its node.
    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Labels the volume, and keeps the roster current for the lifetime of the node.
    pub(super) async fn publish(&self, server: &Server) -> ! {
        // Label the volume only now, because a successful start proves that the data belongs to
        // this node.
        if !self.is_labelled {
            self.write_label(false).await;
        }
        roster::publish(&self.api, &self.names, server).await
    }

    /// A full or stalled disk must not keep the node from serving or leaving, so this cannot fail.
    async fn write_label(&self, is_leaving: bool) {
        let label = Label { node: self.node, is_leaving };
        let data = self.data.clone();
        let write = spawn_blocking(move || {
            if let Err(error) = label.write(&data) {
                tracing::warn!(%error, "cannot label the volume with its node id");
            }
        });
        drop(timeout(LABEL_TIMEOUT, write).await);
    }
}

/// Lets the lower of the setting and the system's limit apply. The manifests pass the container's
/// limit as the setting, but Linux rounds that down to whole pages, `memory.high` may be lower, and
/// the machine may be smaller.
pub(super) fn fit_memory_limit(config: &mut Config, system: MemoryLimit) {
    config.memory_limit_bytes =
        config.memory_limit_bytes.filter(|bytes| !system.is_exceeded_by(*bytes));
}

/// Returns the failure of a start that needs the operator's action.
fn refusal(reason: String) -> Failure {
    Failure::new(Exit::Configuration, reason)
}

/// Reads the roster, the size and the placement. A pod that may not read the size would not notice
/// a scale-down, so it does not start.
async fn observe(
    args: &PodArgs,
    names: &Names,
    api: &Api,
) -> Result<(Roster, u64, Placement), ApiError> {
    let roster = Roster::read(api, names).await?;
    let size = api.size(&names.set).await?;
    Ok((roster, size, Placement::read(args, names, api).await?))
}

fn save(plan: &Plan) {
    if let Err(error) = fs::write(SAVED_PLAN, serde_json::to_vec(plan).expect("plain data")) {
        tracing::warn!("a restart will need the Kubernetes API: {SAVED_PLAN}: {error}");
    }
}

/// Returns the last plan if the API is unavailable, because the kubelet restarts a container even
/// while the control plane is down.
fn saved_plan(volume: Volume, error: ApiError) -> Result<Plan, ApiError> {
    match serde_json::from_str::<Plan>(&protocol::text::read(SAVED_PLAN).unwrap_or_default()) {
        Ok(plan) if volume.holds(plan.node) && matches!(error, ApiError::Unavailable(_)) => {
            tracing::warn!("starting with the settings of the last start: {error}");
            Ok(plan)
        }
        Ok(_) | Err(_) => Err(error),
    }
}

fn configure(config: &mut Config, names: &Names, plan: &Plan) -> Result<(), InvalidFlag> {
    // A socket on `[::]` accepts both address families, but needs IPv6 in the pod.
    let any = if names.has_ipv6 { "[::]" } else { "0.0.0.0" };
    let host = names.host(names.ordinal);
    config.node_id = plan.node;
    config.http = format!("{any}:{HTTP_PORT}");
    config.peer = format!("{any}:{PEER_PORT}");
    config.kafka = vec![KafkaListener::new(&format!("{any}:{KAFKA_PORT}"))];
    config.advertise_http = Some(format!("{host}:{HTTP_PORT}"));
    config.advertise_peer = Some(format!("{host}:{PEER_PORT}"));
    config.advertise_kafka = vec![KafkaListener::new(&format!("{host}:{KAFKA_PORT}"))];
    if let Some(address) = &plan.placement.external {
        config.kafka.push(format!("{EXTERNAL_LISTENER}={any}:{EXTERNAL_PORT}").parse()?);
        config.advertise_kafka.push(format!("{EXTERNAL_LISTENER}={address}").parse()?);
    }
    if plan.placement.rack.is_some() {
        config.rack.clone_from(&plan.placement.rack);
    }
    for name in names.http_hosts() {
        config.http_hosts.push(name.parse()?);
    }
    let peer = |ordinal: u64| format!("{}:{PEER_PORT}", names.host(ordinal));
    match plan.entry {
        Entry::Bootstrap => {
            let member = |ordinal: u64| InitialMember { id: ordinal + 1, peer: peer(ordinal) };
            config.initial = (0..FOUNDERS).map(member).collect();
        }
        Entry::Join => {
            let others = (0..plan.size.max(FOUNDERS)).filter(|ordinal| *ordinal != names.ordinal);
            config.join = others.map(peer).collect();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::memory::LimitSource;

    #[test]
    fn a_pod_uses_the_lower_of_its_memory_setting_and_the_systems_limit() {
        for (setting, bytes, source, expected) in [
            (2_000_000_000, 1_999_998_976, LimitSource::Cgroup, None),
            (2_000_000_000, 1 << 30, LimitSource::Machine, None),
            (1 << 30, 1 << 30, LimitSource::Cgroup, Some(1 << 30)),
            (1 << 29, 1 << 30, LimitSource::Machine, Some(1 << 29)),
            (1 << 30, 1 << 29, LimitSource::Assumed, Some(1 << 30)),
        ] {
            let mut config = Config { memory_limit_bytes: Some(setting), ..Config::default() };
            fit_memory_limit(&mut config, MemoryLimit { bytes, source });
            assert_eq!(config.memory_limit_bytes, expected, "{setting} in {bytes} ({source:?})");
        }
    }

    #[test]
    fn a_plan_gives_a_valid_configuration() {
        let names = Names::parse("log-1", "fd00::7 log-1.log.shop.svc.example log-1").unwrap();
        let configured = |node, entry, external: Option<&str>| {
            let placement = Placement { rack: None, external: external.map(str::to_owned) };
            let mut config = Config::default();
            configure(&mut config, &names, &Plan { node, entry, size: 4, placement }).unwrap();
            config.check().unwrap();
            config
        };
        let founder = configured(2, Entry::Bootstrap, None);
        assert_eq!(founder.peer, "[::]:7001");
        assert_eq!(Some(&founder.initial[1].peer), founder.advertise_peer.as_ref());
        assert!(founder.join.is_empty());

        let successor = configured(102, Entry::Join, Some("log-1.example:30001"));
        assert!(successor.initial.is_empty());
        assert_eq!(
            successor.join,
            [0, 2, 3].map(|it| format!("log-{it}.log.shop.svc.example:7001"))
        );
        assert_eq!(successor.advertise_kafka[0], founder.advertise_kafka[0]);
        assert_eq!(successor.advertise_kafka[1], "external=log-1.example:30001".parse().unwrap());
    }
}
