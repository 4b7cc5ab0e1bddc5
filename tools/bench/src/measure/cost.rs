//! The resource usage of a run: CPU, disk writes, flushes and memory. On a shared machine, these
//! are more informative than throughput.
//!
//! The CPU, disk and memory usage of brokers is read from the operating system, so it is available
//! only for nodes that the run started. Flush counts come from each broker's metrics. One sample
//! per second shows whether memory usage is stable.

use super::counts::{FLUSHES, counters};
use crate::load::recorder::Interval;
use crate::nodes::TemporaryCluster;
use crate::wire::target::Target;
use cli::size::to_f64;
use serde::Serialize;
use server_core::process;
use std::time::Duration;

/// A snapshot of the resource counters.
#[derive(Debug, Clone)]
pub(crate) struct ResourceSnapshot {
    usage: Usage,
    flushes: Option<u64>,
}

/// The cumulative resource usage of the processes, which is cheap to read.
#[derive(Debug, Clone)]
pub(crate) struct Usage {
    nodes: Option<LocalNodesUsage>,
    client_cpu: Duration,
}

/// The combined usage of the nodes that the benchmark started.
#[derive(Debug, Clone, Copy)]
struct LocalNodesUsage {
    cpu: Duration,
    written: u64,
}

/// The resource usage during one second of the measurement window.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Sample {
    /// The seconds from the start of the window to the end of this sample.
    pub(crate) second: f64,
    /// The CPU usage of all brokers combined and of this process, in percent of one core (200 is
    /// two cores).
    pub(crate) broker_cpu_percent: Option<f64>,
    pub(crate) client_cpu_percent: f64,
    /// The disk write rate of all brokers combined.
    pub(crate) disk_megabytes_per_second: Option<f64>,
    /// The resident memory of each broker at the time of the sample, not its peak.
    pub(crate) broker_resident_bytes: Vec<u64>,
    pub(crate) client_resident_bytes: u64,
}

/// The resources used between two readings. Values that cannot be measured are `null`.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct ResourceCost {
    /// The CPU seconds of all brokers combined per million records.
    pub(crate) broker_cpu_seconds_per_million: Option<f64>,
    pub(crate) client_cpu_seconds_per_million: Option<f64>,
    /// The bytes that all brokers wrote to disk per acknowledged value byte.
    pub(crate) disk_bytes_per_payload_byte: Option<f64>,
    /// The bytes written to disk per acknowledged value byte and per replica. The minimum is 1.
    pub(crate) disk_bytes_per_copied_byte: Option<f64>,
    /// The flush rate of all brokers combined.
    pub(crate) flushes_per_second: Option<f64>,
    /// The peak resident memory of each broker.
    pub(crate) broker_resident_bytes_max: Vec<u64>,
    pub(crate) client_resident_bytes_max: u64,
    /// The cost of each second.
    pub(crate) timeline: Vec<Sample>,
}

impl ResourceSnapshot {
    /// Reads the counters now.
    pub(crate) async fn take(target: &Target, nodes: Option<&TemporaryCluster>) -> Self {
        let flushes = counters(target, [FLUSHES]).await.map(|[flushes]| flushes);
        Self { usage: Usage::take(nodes), flushes }
    }

    /// Returns the process usage at the time of this reading.
    pub(crate) fn usage(&self) -> Usage {
        self.usage.clone()
    }

    /// Returns the resources used since `previous`, relative to the work in `counts`.
    pub(crate) fn since(
        &self,
        previous: &Self,
        counts: &Interval,
        window: Duration,
        replicas: u32,
        nodes: Option<&TemporaryCluster>,
        timeline: Vec<Sample>,
    ) -> ResourceCost {
        let millions = (counts.records > 0).then(|| to_f64(counts.records) / 1e6);
        let nodes_usage = self.usage.nodes.zip(previous.usage.nodes);
        let client_cpu = self.usage.client_cpu.saturating_sub(previous.usage.client_cpu);
        let per_million = |cpu: Duration| Some(cpu.as_secs_f64() / millions?);
        let written =
            nodes_usage.map(|(now, previous)| now.written.saturating_sub(previous.written));
        let amplification = written
            .filter(|_| counts.bytes > 0)
            .map(|written| to_f64(written) / to_f64(counts.bytes));
        let flushes = self.flushes.zip(previous.flushes);
        let pids = nodes.map_or_default(TemporaryCluster::pids);
        // The kernel's peak value can lag slightly behind the current values that it reports.
        let peak = |index: usize, pid| {
            let sampled =
                timeline.iter().filter_map(|sample| sample.broker_resident_bytes.get(index));
            sampled.copied().max().unwrap_or(0).max(process::resident_bytes_max(pid))
        };
        ResourceCost {
            broker_cpu_seconds_per_million: nodes_usage
                .and_then(|(now, previous)| per_million(now.cpu.saturating_sub(previous.cpu))),
            client_cpu_seconds_per_million: per_million(client_cpu),
            disk_bytes_per_payload_byte: amplification,
            disk_bytes_per_copied_byte: amplification
                .map(|total| total / f64::from(replicas.max(1))),
            flushes_per_second: flushes
                .map(|(now, previous)| to_f64(now.saturating_sub(previous)) / window.as_secs_f64()),
            broker_resident_bytes_max: (0..)
                .zip(pids)
                .map(|(index, pid)| peak(index, pid))
                .collect(),
            client_resident_bytes_max: process::resident_bytes_max(std::process::id()),
            timeline,
        }
    }
}

impl Usage {
    /// Reads the usage now.
    pub(crate) fn take(nodes: Option<&TemporaryCluster>) -> Self {
        let nodes_usage = nodes.map(|nodes| {
            let pids = nodes.pids();
            let cpu = pids.iter().map(|&id| process::cpu(id)).sum();
            LocalNodesUsage {
                cpu,
                written: pids.iter().map(|&id| process::written_bytes(id)).sum(),
            }
        });
        Self { nodes: nodes_usage, client_cpu: process::cpu(std::process::id()) }
    }

    /// Returns the CPU and disk usage since `previous`, and the current memory usage.
    pub(crate) fn sample(
        &self,
        previous: &Self,
        second: Duration,
        elapsed: Duration,
        nodes: Option<&TemporaryCluster>,
    ) -> Sample {
        let seconds = elapsed.as_secs_f64().max(1e-6);
        let percent = |now: Duration, previous: Duration| {
            now.saturating_sub(previous).as_secs_f64() / seconds * 100.0
        };
        let nodes_usage = self.nodes.zip(previous.nodes);
        let megabytes = |bytes: u64| to_f64(bytes) / 1e6 / seconds;
        let pids = nodes.map_or_default(TemporaryCluster::pids);
        Sample {
            second: second.as_secs_f64(),
            broker_cpu_percent: nodes_usage.map(|(now, previous)| percent(now.cpu, previous.cpu)),
            client_cpu_percent: percent(self.client_cpu, previous.client_cpu),
            disk_megabytes_per_second: nodes_usage
                .map(|(now, previous)| megabytes(now.written.saturating_sub(previous.written))),
            broker_resident_bytes: pids.into_iter().map(process::resident_bytes).collect(),
            client_resident_bytes: process::resident_bytes(std::process::id()),
        }
    }
}

impl ResourceCost {
    /// Removes the write amplification figures, which are meaningless for a read-only run.
    pub(crate) fn without_write_amplification(self) -> Self {
        Self { disk_bytes_per_payload_byte: None, disk_bytes_per_copied_byte: None, ..self }
    }

    /// Returns the first and last memory samples of the broker that uses the most memory at the
    /// end.
    pub(crate) fn resident_bytes(&self) -> Option<(u64, u64)> {
        let first = self.timeline.first()?;
        let last = self.timeline.last()?;
        let pairs = first.broker_resident_bytes.iter().zip(&last.broker_resident_bytes);
        pairs.max_by_key(|(_, last)| **last).map(|(&first, &last)| (first, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_reported_for_the_broker_that_uses_the_most() {
        let sample = |resident: &[u64]| Sample {
            second: 1.0,
            broker_cpu_percent: None,
            client_cpu_percent: 0.0,
            disk_megabytes_per_second: None,
            broker_resident_bytes: resident.to_vec(),
            client_resident_bytes: 1,
        };
        let timeline = vec![sample(&[9, 5, 5]), sample(&[8, 8, 8]), sample(&[7, 6, 12])];
        let cost = ResourceCost { timeline, ..ResourceCost::default() };
        assert_eq!(cost.resident_bytes(), Some((5, 12)));
        assert_eq!(ResourceCost::default().resident_bytes(), None);
    }
}
