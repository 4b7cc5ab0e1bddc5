//! The metrics of tiered storage. Each node reports the partitions that it leads, by topic.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use server_admin::Broker;
use server_core::tier::PartitionTierStatus;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// The maximum number of tiered topics that have series on one node.
const TOPIC_SERIES_MAX: usize = 1000;

/// A metric of a topic: name, help text and accessor.
type TopicMetricSpec = (&'static str, &'static str, fn(&TieredTopic) -> u64);

const TOPIC_METRICS: [TopicMetricSpec; 7] = [
    ("topic_tier_local_bytes", "Bytes of a tiered topic on the disks of its leaders", |topic| {
        topic.local_bytes
    }),
    ("topic_tier_remote_bytes", "Bytes of a topic in the tier location", |topic| {
        topic.remote_bytes
    }),
    ("topic_tier_objects", "Objects of a topic in the tier location", |topic| topic.objects),
    (
        "topic_tier_upload_lag_bytes",
        "Bytes in sealed segments that are not uploaded yet",
        |topic| topic.lag_bytes,
    ),
    (
        "topic_tier_upload_lag_seconds",
        "Age of the oldest sealed segment that is not uploaded yet",
        |topic| topic.lag_ms / 1000,
    ),
    (
        "topic_tier_unsaved_seconds",
        "Age of the oldest record that the tier location alone could not restore",
        |topic| topic.unsaved_ms / 1000,
    ),
    (
        "topic_tier_unreadable_offsets",
        "Offsets whose objects were found to be missing or damaged",
        |topic| topic.unreadable,
    ),
];

/// Reads the state of tiered storage at each scrape.
#[derive(Debug)]
pub(super) struct TierMetrics(pub(super) Broker);

/// A topic, summed over the partitions that this node leads.
#[derive(Default)]
struct TieredTopic {
    local_bytes: u64,
    remote_bytes: u64,
    objects: u64,
    lag_bytes: u64,
    lag_ms: u64,
    unsaved_ms: u64,
    unreadable: u64,
}

impl Collector for TierMetrics {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let status = self.0.tiering().local_status();
        let topics = topics_by_urgency(&status.partitions);
        for (name, help, read) in TOPIC_METRICS {
            let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (topic, totals) in topics.iter().take(TOPIC_SERIES_MAX) {
                gauge(read(totals)).encode(family.encode_family(&[("topic", *topic)])?)?;
            }
        }
        for (name, help, value) in [
            ("tier_uploaded_bytes", "Bytes written to the tier location", status.uploaded_bytes),
            ("tier_downloaded_bytes", "Bytes read from the tier location", status.downloaded_bytes),
            (
                "tier_deleted_objects",
                "Objects deleted from the tier location",
                status.deleted_objects,
            ),
            ("tier_deleted_bytes", "Bytes deleted from the tier location", status.deleted_bytes),
            (
                "tier_failed_requests",
                "Failed requests to the tier location",
                status.failed_requests,
            ),
        ] {
            ConstCounter::new(value).encode(out.encode_descriptor(
                name,
                help,
                None,
                MetricType::Counter,
            )?)?;
        }
        let unusable = u64::from(status.error.is_some());
        let left_out = topics.len().saturating_sub(TOPIC_SERIES_MAX).try_into().unwrap_or(u64::MAX);
        for (name, help, value) in [
            ("tier_location_unusable", "1 if this node cannot use the tier location", unusable),
            (
                "tier_undeleted_bytes",
                "Bytes of unused objects that the last sweep has left in the tier location",
                status.undeleted_bytes,
            ),
            (
                "tier_deletions_failing",
                "1 if the last sweep of the tier location has failed",
                u64::from(status.deletion_error.is_some()),
            ),
            (
                "tier_topics_left_out",
                "Tiered topics that have no series because of the series limit",
                left_out,
            ),
        ] {
            gauge(value).encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}

fn gauge(value: impl TryInto<i64>) -> ConstGauge {
    ConstGauge::new(value.try_into().unwrap_or(i64::MAX))
}

/// Sums the partitions by topic. The topics that can raise an alert come first, then the largest.
fn topics_by_urgency(partitions: &[PartitionTierStatus]) -> Vec<(&str, TieredTopic)> {
    let mut topics: BTreeMap<&str, TieredTopic> = BTreeMap::new();
    for partition in partitions {
        let topic = topics.entry(&partition.topic).or_default();
        topic.local_bytes += partition.local_bytes;
        topic.remote_bytes += partition.remote_bytes;
        topic.objects += partition.objects;
        topic.lag_bytes += partition.upload_lag_bytes;
        topic.lag_ms = topic.lag_ms.max(partition.upload_lag_ms);
        topic.unsaved_ms = topic.unsaved_ms.max(partition.unsaved_ms);
        let ranges = partition.unreadable.iter();
        topic.unreadable +=
            ranges.map(|it| it.last_offset.saturating_sub(it.first_offset) + 1).sum::<u64>();
    }
    let mut topics = Vec::from_iter(topics);
    // Whole minutes, so that the ordinary wait for the next upload does not change which topics
    // have series.
    topics.sort_by_key(|(_, topic)| {
        Reverse((topic.unreadable > 0, topic.lag_ms / 60_000, topic.remote_bytes))
    });
    topics
}
