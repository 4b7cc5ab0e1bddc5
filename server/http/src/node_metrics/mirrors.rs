//! The metrics of mirrored topics. Only the controller reports them, because it receives the
//! mirrors' heartbeats.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use protocol::api::{MirrorState, MirrorView};
use server_admin::Broker;
use std::fmt;

/// The number of topics that have series. Beyond it, those that are healthy and lag least are left
/// out.
const MIRROR_SERIES_MAX: usize = 1000;

/// A gauge: its name, its help, and how it is read.
type MirrorGauge = (&'static str, &'static str, fn(&MirrorView) -> Option<f64>);

const GAUGES: [MirrorGauge; 5] = [
    ("mirror_up", "Whether a mirror is copying the topic without errors", |view| {
        Some(f64::from(u8::from(MirrorState::of(view) == MirrorState::Mirroring)))
    }),
    ("mirror_lag_records", "Records that the source has and the copy lacks", |view| {
        view.lag_records.map(to_f64)
    }),
    ("mirror_lag_seconds", "Time since the copy last had all records of the source", |view| {
        view.lag_seconds
    }),
    ("mirror_offsets_lag_seconds", "Time since group offsets were last in sync", |view| {
        view.offsets_lag_seconds
    }),
    (
        "mirror_missed_records",
        "Offsets that the source removed before they were copied, since the mirror started",
        |view| Some(to_f64(view.missed_records)),
    ),
];

/// Reads the status of mirrored topics at each scrape.
#[derive(Debug)]
pub(super) struct MirrorMetrics(pub(super) Broker);

#[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "Prometheus stores floats")]
fn to_f64(value: u64) -> f64 {
    value as f64
}

impl Collector for MirrorMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let mut views = self.0.copies().local_mirrors();
        // After a failover the topic is no longer expected to follow a source.
        views.retain(|view| !MirrorState::of(view).has_failed_over());
        let rank = |view: &MirrorView| match view.lag_seconds {
            Some(seconds)
                if MirrorState::of(view) == MirrorState::Mirroring && view.missed_records == 0 =>
            {
                seconds
            }
            Some(_) | None => f64::INFINITY,
        };
        views.sort_by(|a, b| rank(b).total_cmp(&rank(a)));
        views.truncate(MIRROR_SERIES_MAX);
        for (name, help, read) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for view in &views {
                if let Some(value) = read(view) {
                    let labels = [("topic", view.topic.as_str())];
                    ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}
