//! The Prometheus metrics of a node. The collectors read their values at each scrape and store
//! nothing. Each front end keeps its own request counters and adds them to the registry.
//!
//! ```text
//!   node         the cluster, Raft groups, storage and peer connections
//!   topics       the traffic of topics and the lag of consumer groups
//!   partitions   offsets and replicas of each partition, in a separate scrape
//!   mirrors      the state and lag of mirrored topics
//!   transactions commits, aborts, and the transactions that hold consumers back
//!   queues       the records of work queues in each state
//!   schemas      the size of the schema registry
//!   tiering      the local and remote bytes of tiered topics, and their upload lag
//!   limits       the use of the limits that a growing cluster can reach
//!   memory       the usage and limit of each cache and queue
//!   process      CPU time, memory, threads and file descriptors
//! ```

mod limits;
mod memory;
mod mirrors;
mod node;
mod partitions;
mod process;
mod queues;
mod schemas;
mod tiering;
mod topics;
mod transactions;

use jiff::Timestamp;
use limits::LimitMetrics;
use memory::NodeMemory;
use mirrors::MirrorMetrics;
use node::NodeMetrics;
use process::ProcessMetrics;
use prometheus_client::registry::Registry;
use queues::QueueMetrics;
use schemas::SchemaMetrics;
use server_admin::Broker;
use server_core::security::Tls;
use std::sync::Arc;
use tiering::TierMetrics;
use topics::TopicMetrics;
use transactions::TransactionMetrics;

pub(crate) use memory::MemoryReporter;
pub(crate) use partitions::encode_partitions;

/// Creates the registry of a node. The front ends report their memory usage through `reporters`,
/// and add their own metrics in `register`, under the prefix `ottla`.
pub(crate) fn registry(
    broker: &Broker,
    tls: Option<Arc<Tls>>,
    reporters: Vec<MemoryReporter>,
    register: impl FnOnce(&mut Registry),
) -> Registry {
    let mut root = Registry::default();
    root.register_collector(Box::new(ProcessMetrics { started: Timestamp::now().as_second() }));
    let registry = root.sub_registry_with_prefix("ottla");
    registry.register_collector(Box::new(NodeMetrics { broker: broker.clone(), tls }));
    registry.register_collector(Box::new(TopicMetrics(broker.clone())));
    registry.register_collector(Box::new(MirrorMetrics(broker.clone())));
    registry.register_collector(Box::new(TransactionMetrics(broker.clone())));
    registry.register_collector(Box::new(QueueMetrics(broker.clone())));
    registry.register_collector(Box::new(SchemaMetrics(broker.clone())));
    registry.register_collector(Box::new(TierMetrics(broker.clone())));
    registry.register_collector(Box::new(LimitMetrics(broker.clone())));
    registry.register_collector(Box::new(NodeMemory { broker: broker.clone(), reporters }));
    register(registry);
    root
}
