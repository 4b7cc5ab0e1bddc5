//! Process metrics, under the standard names that Prometheus client libraries use.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use server_admin::descriptor_limit;
use server_core::process;
use std::fmt;

/// A collector that reads the kernel's statistics for this process at each scrape.
#[derive(Debug)]
pub(super) struct ProcessMetrics {
    /// The start time of the process, in seconds since the Unix epoch.
    pub(super) started: i64,
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let pid = std::process::id();
        let cpu = ConstCounter::new(process::cpu(pid).as_secs_f64());
        let help = "User and system CPU time of this process";
        cpu.encode(encoder.encode_descriptor(
            "process_cpu",
            help,
            Some(&Unit::Seconds),
            cpu.metric_type(),
        )?)?;
        let threads = i64::try_from(process::threads(pid)).unwrap_or(i64::MAX);
        let resident = i64::try_from(process::resident_bytes(pid)).unwrap_or(i64::MAX);
        let open_fds = process::open_files();
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        for (name, help, value) in [
            (
                "process_start_time_seconds",
                "Start time of this process, in seconds since the Unix epoch",
                self.started,
            ),
            ("process_open_fds", "Open file descriptors", count(open_fds)),
            (
                "process_max_fds",
                "Maximum number of open file descriptors",
                count(descriptor_limit()),
            ),
            ("process_resident_memory_bytes", "Resident memory of this process", resident),
            ("process_threads", "Threads of this process", threads),
        ] {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}
