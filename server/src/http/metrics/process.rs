//! The metrics of the node's process, under the names that Prometheus clients give them everywhere.

use crate::broker::descriptors;
use crate::process;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use std::fmt;

/// Reads what the kernel counts of this process at each scrape.
#[derive(Debug)]
pub(in crate::http) struct ProcessMetrics {
    /// When it began, in seconds from 1970 on.
    pub(in crate::http) started: i64,
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let id = std::process::id();
        let cpu = ConstCounter::new(process::cpu(id).as_secs_f64());
        let help = "Processor time of this process, user and system";
        cpu.encode(to.encode_descriptor(
            "process_cpu",
            help,
            Some(&Unit::Seconds),
            cpu.metric_type(),
        )?)?;
        let threads = i64::try_from(process::threads(id)).unwrap_or(i64::MAX);
        let resident = i64::try_from(process::resident_bytes(id)).unwrap_or(i64::MAX);
        let open = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        for (name, help, value) in [
            ("process_start_time_seconds", "When this process began, since 1970", self.started),
            ("process_open_fds", "Files and connections that are open", count(open)),
            ("process_max_fds", "The most that may be open", count(descriptors())),
            ("process_resident_memory_bytes", "Memory of this process in RAM", resident),
            ("process_threads", "Threads of this process", threads),
        ] {
            let gauge = ConstGauge::new(value);
            gauge.encode(to.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}
