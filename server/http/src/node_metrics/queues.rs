//! The metrics of queues. Each node reports the partitions that it leads. The totals are replicated
//! and move with the leadership, so they are gauges: only their sum over all nodes keeps rising.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use protocol::api::{QueueCounts, QueueTiming};
use server_admin::Broker;
use server_broker::PartitionDetails;
use std::cmp::Reverse;
use std::fmt;

/// The maximum number of queues that have series on one node.
const QUEUE_SERIES_MAX: usize = 1000;

/// A metric of a queue: name, help text and accessor.
type QueueMetricSpec = (&'static str, &'static str, fn(&LocalQueue<'_>) -> u64);

const METRICS: [QueueMetricSpec; 12] = [
    ("queue_oldest_ready_age_seconds", "How long the oldest ready record has waited", |queue| {
        queue.timing.oldest_ready_age_ms.unwrap_or(0) / 1000
    }),
    (
        "queue_scheduled_records",
        "Delayed records that wait for the delivery time in their header",
        |queue| queue.timing.scheduled,
    ),
    ("queue_ready_records", "Records that wait for a worker", |queue| queue.counts.ready),
    ("queue_locked_records", "Records that a worker holds", |queue| queue.counts.locked),
    (
        "queue_delayed_records",
        "Records that wait for a delivery time, a back-off or a delay",
        |queue| queue.counts.delayed,
    ),
    ("queue_dying_records", "Failed records that are not in the dead-letter topic yet", |queue| {
        queue.counts.dying
    }),
    ("queue_dead_records", "Dead records that a redrive would deliver again", |queue| {
        queue.counts.dead
    }),
    (
        "queue_acknowledged_records",
        "Records acknowledged since the queue was created or reset",
        |queue| queue.counts.acknowledged_total,
    ),
    (
        "queue_failed_records",
        "Records that have died since the queue was created or reset",
        |queue| queue.counts.dead_total,
    ),
    (
        "queue_expired_records",
        "Records removed unprocessed since the queue was created or reset",
        |queue| queue.counts.expired_total,
    ),
    (
        "queue_partitions_at_limit",
        "Partitions at their limit of locked or unfinished records",
        |queue| queue.at_limit,
    ),
    (
        "queue_dead_letter_failing_partitions",
        "Partitions whose last write to the dead-letter topic failed",
        |queue| queue.failing,
    ),
];

/// Reads the state of the queues at each scrape.
#[derive(Debug)]
pub(super) struct QueueMetrics(pub(super) Broker);

/// A queue, summed over the partitions that this node leads.
#[derive(Debug, Clone, Copy, Default)]
struct LocalQueue<'a> {
    name: &'a str,
    counts: QueueCounts,
    timing: QueueTiming,
    at_limit: u64,
    failing: u64,
}

impl<'a> LocalQueue<'a> {
    fn new(name: &'a str, partitions: &[PartitionDetails]) -> Option<Self> {
        (!partitions.is_empty()).then(|| Self {
            name,
            counts: partitions.iter().map(|it| it.view.counts).sum(),
            timing: partitions.iter().map(|it| it.timing).sum(),
            at_limit: partitions.iter().map(|it| u64::from(it.view.at_limit)).sum(),
            failing: partitions
                .iter()
                .map(|it| u64::from(it.view.dead_letter_error.is_some()))
                .sum(),
        })
    }
}

impl Collector for QueueMetrics {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let image = self.0.cluster().metadata();
        let mut queues: Vec<_> = image
            .queues()
            .filter_map(|queue| LocalQueue::new(&queue.name, &self.0.queues().local_details(queue)))
            .collect();
        let left_out = limit_series(&mut queues);
        for (name, help, read) in METRICS {
            let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for queue in &queues {
                let gauge = ConstGauge::new(i64::try_from(read(queue)).unwrap_or(i64::MAX));
                gauge.encode(family.encode_family(&[("queue", queue.name)])?)?;
            }
        }
        let help = "Dead letters that were written without their record, because it was removed or too large";
        let counter = ConstCounter::new(self.0.queues().incomplete_letters());
        counter.encode(out.encode_descriptor(
            "queue_incomplete_dead_letters",
            help,
            None,
            MetricType::Counter,
        )?)?;
        let help = "Queues that have no series because of the series limit";
        let gauge = ConstGauge::new(i64::try_from(left_out).unwrap_or(i64::MAX));
        gauge.encode(out.encode_descriptor("queues_left_out", help, None, MetricType::Gauge)?)
    }
}

/// Keeps the queues that can raise an alert, then those with the largest backlog. Returns the
/// number of the others.
fn limit_series(queues: &mut Vec<LocalQueue<'_>>) -> usize {
    let left_out = queues.len().saturating_sub(QUEUE_SERIES_MAX);
    queues.sort_by_key(|queue| {
        Reverse((queue.failing > 0, queue.counts.expired_total > 0, queue.counts.backlog()))
    });
    queues.truncate(QUEUE_SERIES_MAX);
    left_out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_series_limit_keeps_the_queues_that_can_raise_an_alert() {
        let queue = LocalQueue::default();
        let counts = QueueCounts::default();
        let mut queues = vec![
            LocalQueue { counts: QueueCounts { ready: 9, ..counts }, ..queue };
            QUEUE_SERIES_MAX
        ];
        queues.push(LocalQueue {
            name: "expired",
            counts: QueueCounts { expired_total: 1, ..counts },
            ..queue
        });
        queues.push(LocalQueue { name: "failing", failing: 1, ..queue });
        assert_eq!(limit_series(&mut queues), 2);
        assert_eq!(
            (queues.len(), queues[0].name, queues[1].name),
            (QUEUE_SERIES_MAX, "failing", "expired")
        );
    }
}
