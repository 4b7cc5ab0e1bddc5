//! Compares the replicas of every log, as `ottla cluster compare` does.

use super::{CHANGE_TIMEOUT, Cluster};
use tokio::time::Instant;

impl Cluster {
    /// Asserts that all replicas of a healthy cluster can be compared, and agree.
    pub async fn compare_replicas(&self) {
        let (_, broker) = self.brokers().next().unwrap();
        let comparisons = broker.repairs();
        for log in comparisons.logs(None).unwrap().logs {
            let mut from = None;
            loop {
                let page = comparisons.compare(&log, from, None, Instant::now() + CHANGE_TIMEOUT);
                let page = page.await.unwrap();
                assert!(page.differences.is_empty(), "replicas differ: {log}: {page:?}");
                assert!(page.unchecked.is_empty(), "{log} cannot be compared: {page:?}");
                from = page.next;
                if from.is_none() {
                    break;
                }
            }
        }
        self.assert_no_alarm();
    }

    /// Asserts that no running node has found a difference, not even one that has ended since.
    pub(super) fn assert_no_alarm(&self) {
        for (node, broker) in self.brokers() {
            let found = broker.repairs().comparisons.differences_found();
            assert!(
                found == 0,
                "replicas differ, according to node {node}; `--log error` has the range"
            );
        }
    }
}
