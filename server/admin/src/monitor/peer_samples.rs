//! Copies of the samples that nodes have reported or saved. Without them, the share of a node that
//! is down or has restarted would disappear from the cluster's past rates.

use super::samples::{SAMPLE_WINDOW_MS, SAMPLES_MAX};
use parking_lot::Mutex;
use protocol::api::{ActivitySample, NodeActivity};
use std::collections::BTreeMap;

/// The maximum number of copies per node: its periodic samples and its saved ones.
const COPIES_MAX: usize = 2 * SAMPLES_MAX;

/// The recent samples of each node, oldest first.
#[derive(Debug, Default)]
pub(super) struct PeerSamples(Mutex<BTreeMap<u64, Vec<ActivitySample>>>);

impl PeerSamples {
    /// Adds the samples from the history of `node`.
    pub(super) fn add_saved(&self, node: u64, saved: Vec<ActivitySample>) {
        let mut nodes = self.0.lock();
        let samples = nodes.entry(node).or_default();
        samples.extend(saved);
        samples.sort_by_key(|sample| sample.at_ms);
        samples.dedup_by_key(|sample| sample.at_ms);
        samples.drain(..samples.len().saturating_sub(COPIES_MAX));
    }

    /// Copies the samples in `reports`, and drops the copies that have expired at `now_ms`.
    pub(super) fn record(&self, reports: &[NodeActivity], now_ms: i64) {
        let mut nodes = self.0.lock();
        for report in reports {
            let samples = nodes.entry(report.node).or_default();
            samples.retain(|sample| precedes(sample, report));
            samples.extend(&report.samples);
            samples.drain(..samples.len().saturating_sub(COPIES_MAX));
        }
        nodes.retain(|_, samples| {
            samples.retain(|sample| now_ms.saturating_sub(sample.at_ms) <= SAMPLE_WINDOW_MS);
            !samples.is_empty()
        });
    }

    /// Returns the copies that `reports` lack, because their node did not respond or has restarted.
    pub(super) fn missing_from(&self, reports: &[NodeActivity]) -> Vec<(u64, Vec<ActivitySample>)> {
        let missing = |(node, samples): (&u64, &Vec<ActivitySample>)| {
            let report = reports.iter().find(|report| report.node == *node);
            let is_missing = |sample: &ActivitySample| report.is_none_or(|it| precedes(sample, it));
            let samples: Vec<_> = samples.iter().copied().filter(is_missing).collect();
            (!samples.is_empty()).then_some((*node, samples))
        };
        self.0.lock().iter().filter_map(missing).collect()
    }
}

/// Returns whether `sample` is older than all samples of `report`.
fn precedes(sample: &ActivitySample, report: &NodeActivity) -> bool {
    report.samples.first().is_none_or(|first| sample.at_ms < first.at_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(times: &[i64]) -> NodeActivity {
        let sample = |at_ms: &i64| ActivitySample { at_ms: *at_ms, ..ActivitySample::default() };
        NodeActivity { node: 2, samples: times.iter().map(sample).collect(), ..Default::default() }
    }

    #[test]
    fn samples_outlive_their_node_until_they_expire() {
        let copies = PeerSamples::default();
        let missing = |reports: &[NodeActivity], now_ms| {
            copies.record(reports, now_ms);
            copies.missing_from(reports)
        };
        let before_the_stop = [(2, report(&[10, 20, 30]).samples)];
        assert_eq!(missing(&[report(&[10, 20])], 20), []);
        assert_eq!(missing(&[report(&[10, 20, 30])], 30), []);
        assert_eq!(missing(&[], 40), before_the_stop);
        assert_eq!(missing(&[report(&[50])], 50), before_the_stop);
        assert_eq!(missing(&[], 51 + SAMPLE_WINDOW_MS), []);
    }
}
