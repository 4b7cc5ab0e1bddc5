//! Per-topic and per-consumer-group metrics. The number of series is bounded to keep scrapes small:
//! above the limit, the topics with the most traffic keep their own series and the rest are
//! aggregated into one.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use protocol::api::{GroupLagView, TopicActivity};
use server_admin::{Broker, LAG_SERIES_MAX};
use std::fmt;

/// The maximum number of topics that have their own series.
const TOPIC_SERIES_MAX: usize = 1000;
/// The label of the aggregated series. It contains a space, so it cannot collide with a topic name.
const OTHERS_LABEL: &str = "all others";

/// A topic metric: name, help text, type and accessor.
type TopicMetricSpec = (&'static str, &'static str, MetricType, fn(&TopicActivity) -> u64);

const METRICS: [TopicMetricSpec; 7] = [
    (
        "topic_produced_records",
        "Records appended to partitions that this node leads",
        MetricType::Counter,
        |topic| topic.produced_records,
    ),
    (
        "topic_produced_bytes",
        "Bytes of the batches appended to partitions that this node leads",
        MetricType::Counter,
        |topic| topic.produced_bytes,
    ),
    (
        "topic_fetched_records",
        "Records that this node sent to clients",
        MetricType::Counter,
        |topic| topic.fetched_records,
    ),
    (
        "topic_fetched_bytes",
        "Stored bytes of the records that this node sent to clients",
        MetricType::Counter,
        |topic| topic.fetched_bytes,
    ),
    ("topic_log_bytes", "Bytes of the topic's replicas on this node", MetricType::Gauge, |topic| {
        topic.log_bytes
    }),
    ("topic_replicas", "Replicas on this node", MetricType::Gauge, |topic| topic.replicas),
    ("topic_leaders", "Partitions that this node leads", MetricType::Gauge, |topic| topic.leading),
];

/// A collector that reads the node's topic and consumer group metrics at each scrape.
#[derive(Debug)]
pub(super) struct TopicMetrics(pub(super) Broker);

/// Returns the busiest topics, plus one entry that aggregates the rest.
fn limit_series(mut topics: Vec<TopicActivity>) -> Vec<TopicActivity> {
    if topics.len() <= TOPIC_SERIES_MAX {
        return topics;
    }
    let traffic = |topic: &TopicActivity| topic.produced_bytes + topic.fetched_bytes;
    topics.sort_by_key(|topic| std::cmp::Reverse(traffic(topic)));
    let mut others = TopicActivity { topic: OTHERS_LABEL.to_owned(), ..TopicActivity::default() };
    for topic in topics.drain(TOPIC_SERIES_MAX..) {
        others.leading += topic.leading;
        others.replicas += topic.replicas;
        others.log_bytes += topic.log_bytes;
        others.produced_records += topic.produced_records;
        others.produced_bytes += topic.produced_bytes;
        others.fetched_records += topic.fetched_records;
        others.fetched_bytes += topic.fetched_bytes;
    }
    topics.push(others);
    topics
}

impl Collector for TopicMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let topics = limit_series(self.0.monitor().topics());
        for (name, help, kind, read) in METRICS {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for topic in &topics {
                let labels = [("topic", topic.topic.as_str())];
                let series = family.encode_family(&labels)?;
                if matches!(kind, MetricType::Counter) {
                    ConstCounter::new(read(topic)).encode(series)?;
                } else {
                    ConstGauge::new(to_i64(read(topic))).encode(series)?;
                }
            }
        }
        let lags = self.0.monitor().lags();
        let reported = || lags.iter().take(LAG_SERIES_MAX);
        let help = "Records that a consumer group has yet to read, for the groups that this node coordinates";
        encode_lag(&mut encoder, "group_lag_records", help, reported(), |lag| lag.lag_records)?;
        let help = "Age in seconds of the oldest record that a consumer group has yet to read";
        encode_lag(&mut encoder, "group_lag_seconds", help, reported(), |lag| lag.lag_seconds)?;
        let help = "Members of the consumer group";
        encode_lag(&mut encoder, "group_members", help, reported(), |lag| lag.members)?;
        let uncommitted = self.0.monitor().uncommitted();
        let unread = uncommitted.iter().take(LAG_SERIES_MAX);
        let help = "Offsets retained in the partitions that are assigned to a consumer group and have no committed offset";
        encode_lag(&mut encoder, "group_uncommitted_offsets", help, unread, |lag| lag.lag_records)?;
        let is_truncated =
            topics.iter().any(|topic| topic.topic == OTHERS_LABEL) || lags.len() > LAG_SERIES_MAX;
        let gauge = ConstGauge::new(i64::from(is_truncated));
        let help =
            "Whether some topics or groups have no series of their own because of the series limit";
        gauge.encode(encoder.encode_descriptor("series_left_out", help, None, MetricType::Gauge)?)
    }
}

fn encode_lag<'a>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    lags: impl Iterator<Item = &'a GroupLagView>,
    read: fn(&GroupLagView) -> u64,
) -> Result<(), fmt::Error> {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for lag in lags {
        let labels = [("group", lag.group.as_str()), ("topic", lag.topic.as_str())];
        ConstGauge::new(to_i64(read(lag))).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn to_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_beyond_the_series_limit_are_aggregated_into_one_series() {
        let topic = |index: u64| TopicActivity {
            topic: format!("t-{index}"),
            produced_bytes: index,
            replicas: 1,
            ..TopicActivity::default()
        };
        let few: Vec<TopicActivity> = (0..3).map(topic).collect();
        assert_eq!(limit_series(few.clone()), few);
        let many = limit_series((0..1010).map(topic).collect());
        assert_eq!(many.len(), TOPIC_SERIES_MAX + 1);
        assert_eq!(many[0].topic, "t-1009");
        let others = many.last().unwrap();
        assert_eq!(
            (others.topic.as_str(), others.replicas, others.produced_bytes),
            (OTHERS_LABEL, 10, 45)
        );
    }
}
