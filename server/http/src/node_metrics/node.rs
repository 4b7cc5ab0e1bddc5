//! Metrics of the broker and the layers below it. They are read at each scrape and not stored here.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::exemplar::Exemplar;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use protocol::api::RaftGroupName;
use server_admin::{Broker, Metrics, Monitor};
use server_core::security::Tls;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use storage::{DURATION_BOUNDS_US, DiskSpace, DiskState, DurationCounts, Fault};

/// A collector for the metrics of one node.
#[derive(Debug)]
pub(super) struct NodeMetrics {
    pub(super) broker: Broker,
    pub(super) tls: Option<Arc<Tls>>,
}

impl Collector for NodeMetrics {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let metrics = self.broker.metrics();
        identity(&mut out, self.tls.as_deref())?;
        cluster(&mut out, &self.broker, &metrics)?;
        health(&mut out, self.broker.monitor())?;
        slow_requests(&mut out, self.broker.monitor())?;
        let help = "Delay of this process's timers; high values indicate CPU starvation";
        histogram(&mut out, "runtime_delay", help, &self.broker.monitor().delays())?;
        raft_groups(&mut out, &metrics)?;
        comparisons(&mut out, &self.broker)?;
        elections(&mut out, &metrics.elections)?;
        pipeline(&mut out, &self.broker.pipeline_counters())?;
        storage(&mut out, &metrics.storage)?;
        disk(&mut out, &metrics)?;
        let help = "Topics that are filling the low data disk, and are rejected first";
        let runaways = to_u64(self.broker.replicas().disks().runaway_count());
        gauge(&mut out, "storage_runaway_topics", help, runaways)?;
        let help = "Size of the database in state/, including the space that it has freed";
        gauge(&mut out, "storage_state_bytes", help, self.broker.state_bytes())?;
        transport(&mut out, &metrics.transport)
    }
}

/// Encodes the node's version and the state of its certificates.
fn identity(out: &mut DescriptorEncoder<'_>, tls: Option<&Tls>) -> Result<(), fmt::Error> {
    let help = "Always 1; the label holds the version of this node";
    let mut family = out.encode_descriptor("build_info", help, None, MetricType::Gauge)?;
    let version = env!("CARGO_PKG_VERSION");
    ConstGauge::new(1_i64).encode(family.encode_family(&[("version", version)])?)?;
    let Some(tls) = tls else { return Ok(()) };
    let status = tls.report().status;
    let problems = status.problems.len() + usize::from(status.refusal.is_some());
    let help = "Faults in the node's TLS files, including changes that it refuses to load";
    gauge(out, "certificate_problems", help, to_u64(problems))?;
    let help =
        "Earliest expiry of the node's certificates and CAs, in seconds since the Unix epoch";
    let gauge = ConstGauge::new(tls.expires());
    let name = "certificate_expires_seconds";
    gauge.encode(out.encode_descriptor(name, help, None, gauge.metric_type())?)
}

/// Encodes this node's view of the cluster.
fn cluster(
    out: &mut DescriptorEncoder<'_>,
    broker: &Broker,
    metrics: &Metrics,
) -> Result<(), fmt::Error> {
    let cluster = broker.cluster().view();
    let alive = cluster.brokers.iter().filter(|broker| broker.alive).count();
    let ready = u64::from(broker.cluster().ready().is_ok());
    let controller = u64::from(cluster.controller.is_some());
    gauge(out, "ready", "Whether this node is ready to serve requests", ready)?;
    gauge(
        out,
        "controller_known",
        "Whether the metadata group has a leader with a quorum",
        controller,
    )?;
    let node = broker.cluster().node();
    let help = "Whether the disk of this node has stalled";
    gauge(
        out,
        "storage_disk_stalled",
        help,
        u64::from(broker.cluster().liveness().is_stalled(node)),
    )?;
    let help = "Whether this node is starved of CPU time, unlike its peers";
    gauge(out, "runtime_starved", help, u64::from(broker.cluster().liveness().is_starved(node)))?;
    gauge(out, "brokers", "Brokers in the cluster", to_u64(cluster.brokers.len()))?;
    gauge(out, "brokers_alive", "Brokers that this node can reach", to_u64(alive))?;
    gauge(out, "topics", "Topics in the cluster", to_u64(metrics.topics))?;
    gauge(out, "partitions", "Partitions of all topics", to_u64(metrics.partitions))?;
    let help = "Partitions and coordinators whose replicas are being moved to other brokers";
    gauge(out, "moves", help, to_u64(metrics.moves))?;
    let help = "Bytes of the batches that were read from this node's follower replicas";
    counter(out, "follower_fetched_bytes", help, broker.replicas().follower_fetched_bytes())?;
    let help = "Fetches in flight, including those waiting for records";
    gauge(out, "fetches", help, to_u64(metrics.fetches))
}

/// Encodes the cluster's health. Only the controller reports it, so that it appears once across all
/// nodes. While there is no controller, every remaining node reports it.
fn health(out: &mut DescriptorEncoder<'_>, monitor: &Monitor) -> Result<(), fmt::Error> {
    let Some(health) = monitor.health_report() else { return Ok(()) };
    let help = "Whether the cluster is healthy, apart from tiered storage";
    gauge(out, "cluster_healthy", help, u64::from(health.healthy))?;
    for (problem, description, names) in [
        ("leaderless", "without a leader", &health.leaderless),
        ("without_quorum", "without a quorum", &health.without_quorum),
        ("under_replicated", "with out-of-sync replicas", &health.under_replicated),
    ] {
        let coordinators = names.iter().filter_map(RaftGroupName::coordinator).count();
        let help = format!("Partitions {description}");
        gauge(out, &format!("partitions_{problem}"), &help, to_u64(names.len() - coordinators))?;
        let help = format!("Group coordinators {description}");
        gauge(out, &format!("coordinators_{problem}"), &help, to_u64(coordinators))?;
    }
    let help = "Replicas that stopped or are damaged";
    gauge(out, "replicas_stopped", help, to_u64(health.broken.len()))?;
    gauge(out, "brokers_down", "Brokers that do not respond", to_u64(health.nodes_down.len()))
}

/// Encodes the counts of requests that were logged as slow and of requests that were traced.
fn slow_requests(out: &mut DescriptorEncoder<'_>, monitor: &Monitor) -> Result<(), fmt::Error> {
    let help = "Requests that took longer than slow-request-ms, by their slowest stage";
    let mut family = out.encode_descriptor("slow_requests", help, None, MetricType::Counter)?;
    for (stage, count) in monitor.slow_requests() {
        ConstCounter::new(count).encode(family.encode_family(&[("stage", stage)])?)?;
    }
    let (sent, dropped) = monitor.traces();
    counter(out, "traces_sent", "Requests whose traces were sent", sent)?;
    let help =
        "Requests whose traces were dropped because the trace collector is slow or unreachable";
    counter(out, "traces_dropped", help, dropped)
}

/// Encodes the number of Raft groups on this node in each state.
fn raft_groups(out: &mut DescriptorEncoder<'_>, metrics: &Metrics) -> Result<(), fmt::Error> {
    let Metrics { leading, following, electing, broken, without_quorum, lost, .. } = metrics;
    gauge(out, "raft_groups_leading", "Local replicas that are leaders", to_u64(*leading))?;
    gauge(out, "raft_groups_following", "Local replicas that follow a leader", to_u64(*following))?;
    gauge(out, "raft_groups_electing", "Local replicas with no known leader", to_u64(*electing))?;
    gauge(out, "raft_groups_broken", "Local replicas that have stopped", to_u64(*broken))?;
    let help = "Local leaders that cannot reach a quorum";
    gauge(out, "raft_groups_without_quorum", help, to_u64(*without_quorum))?;
    let help = "Local replicas whose log lost committed entries";
    gauge(out, "raft_groups_with_lost_entries", help, to_u64(*lost))
}

/// Encodes the results of comparing replicas.
fn comparisons(out: &mut DescriptorEncoder<'_>, broker: &Broker) -> Result<(), fmt::Error> {
    let comparisons = &broker.repairs().comparisons;
    let help = "Local leaders whose replicas have different records or state";
    gauge(out, "raft_groups_differing", help, to_u64(broker.census().differing_groups().len()))?;
    let help = "Records that local leaders have compared with other replicas";
    counter(out, "raft_compared_records", help, comparisons.compared_records())?;
    let help = "Comparisons in which local leaders have found a new difference";
    counter(out, "raft_differences_found", help, comparisons.differences_found())
}

/// Encodes the Raft heartbeat, election and leadership transfer counters.
fn elections(
    out: &mut DescriptorEncoder<'_>,
    counters: &raft::GroupCounters,
) -> Result<(), fmt::Error> {
    let raft::GroupCounters { heartbeats, heartbeats_dropped, elections, transfers } = *counters;
    counter(out, "raft_heartbeats", "Heartbeat rounds sent by local leaders", heartbeats)?;
    let help = "Heartbeat rounds dropped because a Raft group's queue was full";
    counter(out, "raft_heartbeats_dropped", help, heartbeats_dropped)?;
    let help = "Elections started by local replicas because the leader did not respond";
    counter(out, "raft_elections", help, elections)?;
    let help = "Elections started by local replicas because of a leadership transfer";
    counter(out, "raft_transfers", help, transfers)
}

/// Encodes the counters of pipelined replication.
fn pipeline(
    out: &mut DescriptorEncoder<'_>,
    counters: &raft::PipelineCounters,
) -> Result<(), fmt::Error> {
    let help = "Replication requests sent while earlier ones to the same follower were in flight";
    counter(out, "raft_appends_pipelined", help, counters.pipelined_appends)?;
    let help = "Proposals that waited to share a replication round";
    counter(out, "raft_proposals_paced", help, counters.paced_proposals)?;
    let help = "Times that the task of a replica has run";
    counter(out, "raft_replica_polls", help, counters.replica_polls)?;
    let help = "Pipelined requests that filled the replication window of their follower";
    counter(out, "raft_windows_filled", help, counters.full_windows)?;
    let help = "Pipelined requests that were sent again because they overtook an earlier one";
    counter(out, "raft_appends_reordered", help, counters.reordered_appends)
}

/// Encodes the storage counters.
fn storage(
    out: &mut DescriptorEncoder<'_>,
    counters: &storage::Counters,
) -> Result<(), fmt::Error> {
    let storage::Counters {
        barriers,
        group_commits,
        entries,
        bytes,
        votes,
        scrubbed_bytes,
        flushes,
        barrier_ns_max,
        queue_depth,
        queue_bytes,
        cache_bytes,
        open_segments,
        faults,
    } = *counters;
    counter(out, "storage_flushes", "Log flushes to disk", barriers)?;
    counter(out, "storage_group_commits", "Group commits by the commit threads", group_commits)?;
    counter(out, "storage_entries_written", "Log entries written", entries)?;
    counter(out, "storage_payload_written_bytes", "Payload bytes written to logs", bytes)?;
    counter(out, "storage_votes", "Raft votes persisted", votes)?;
    counter(
        out,
        "storage_scrubbed_bytes",
        "Payload bytes scrubbed for corruption",
        scrubbed_bytes,
    )?;
    let help = "Duration of flushes to disk";
    histogram(out, "storage_fsync", help, &flushes)?;
    let unit = Some(&Unit::Seconds);
    let seconds = |ns| Duration::from_nanos(ns).as_secs_f64();
    let total = ConstCounter::new(seconds(flushes.sum_ns));
    let help = "Time spent in flushes to disk";
    total.encode(out.encode_descriptor(
        "storage_flush_time",
        help,
        unit,
        total.metric_type(),
    )?)?;
    let max = ConstGauge::new(seconds(barrier_ns_max));
    let help = "Duration of the longest flush since the node started";
    max.encode(out.encode_descriptor("storage_flush_time_max", help, unit, max.metric_type())?)?;
    gauge(out, "storage_queue_operations", "Writes queued for the commit threads", queue_depth)?;
    gauge(out, "storage_queue_bytes", "Payload bytes queued for the commit threads", queue_bytes)?;
    gauge(out, "storage_cache_bytes", "Payload bytes of recent entries in memory", cache_bytes)?;
    gauge(out, "storage_open_segments", "Open segment files", open_segments)?;
    let help = "Failed disk operations, by kind";
    let family = out.encode_descriptor("storage_errors", help, None, MetricType::Counter)?;
    let mut family = family;
    for (fault, count) in Fault::ALL.iter().zip(faults) {
        ConstCounter::new(count).encode(family.encode_family(&[("kind", fault.name())])?)?;
    }
    Ok(())
}

/// Encodes the disk space metrics and the number of damaged logs.
fn disk(out: &mut DescriptorEncoder<'_>, metrics: &Metrics) -> Result<(), fmt::Error> {
    let DiskSpace { total, free, reserve, least: full_below, state, .. } = metrics.disk;
    let state = match state {
        DiskState::Ample => 0,
        DiskState::Low => 1,
        DiskState::Full => 2,
    };
    gauge(
        out,
        "storage_disk_total_bytes",
        "Size of the disk that holds the data directory",
        total,
    )?;
    gauge(out, "storage_disk_free_bytes", "Free bytes on the data disk", free)?;
    gauge(out, "storage_disk_reserve_bytes", "Bytes held in reserve on the data disk", reserve)?;
    gauge(
        out,
        "storage_disk_full_below_bytes",
        "Free bytes below which the node rejects new records",
        full_below,
    )?;
    gauge(
        out,
        "storage_disk_state",
        "State of the data disk: 0 is ample free space, 1 is low, 2 is full",
        state,
    )?;
    gauge(out, "storage_damaged_logs", "Logs that are partly unreadable", to_u64(metrics.damaged))
}

/// Encodes the counters of the peer transport.
fn transport(
    out: &mut DescriptorEncoder<'_>,
    counters: &raft::transport::Counters,
) -> Result<(), fmt::Error> {
    let raft::transport::Counters {
        frames_sent,
        messages_sent,
        bytes_sent,
        frames_received,
        messages_received,
        bytes_received,
    } = *counters;
    counter(out, "transport_frames_sent", "Frames sent to peers", frames_sent)?;
    counter(out, "transport_messages_sent", "Messages sent to peers", messages_sent)?;
    counter(out, "transport_sent_bytes", "Bytes sent to peers", bytes_sent)?;
    counter(out, "transport_frames_received", "Frames received from peers", frames_received)?;
    counter(out, "transport_messages_received", "Messages received from peers", messages_received)?;
    counter(out, "transport_received_bytes", "Bytes received from peers", bytes_received)
}

fn gauge(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: u64,
) -> Result<(), fmt::Error> {
    let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
    gauge.encode(out.encode_descriptor(name, help, None, gauge.metric_type())?)
}

fn counter(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: u64,
) -> Result<(), fmt::Error> {
    let counter = ConstCounter::new(value);
    counter.encode(out.encode_descriptor(name, help, None, counter.metric_type())?)
}

fn to_u64(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// Encodes bucketed duration counts as a histogram.
fn histogram(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    durations: &DurationCounts,
) -> Result<(), fmt::Error> {
    let bounds = DURATION_BOUNDS_US.iter().map(|us| Duration::from_micros(*us).as_secs_f64());
    let buckets: Vec<(f64, u64)> = bounds.chain([f64::INFINITY]).zip(durations.counts).collect();
    let sum = Duration::from_nanos(durations.sum_ns).as_secs_f64();
    let unit = Some(&Unit::Seconds);
    let mut metric = out.encode_descriptor(name, help, unit, MetricType::Histogram)?;
    let exemplars = None::<&HashMap<usize, Exemplar<NoLabelSet, f64>>>;
    metric.encode_histogram(sum, durations.counts.iter().sum(), &buckets, exemplars)
}
