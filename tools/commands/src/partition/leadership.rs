//! Refuses a new leader that would hand the leadership back.

use cli::exit::Exit;
use cli::failure::Failure;
use client::Client;
use protocol::api::{DifferingReplicas, PartitionView};
use protocol::guard::Verdict;

/// Fails if a comparison keeps the replica on `broker` from leading the partition `name`.
pub(super) async fn check(
    client: &Client,
    name: &str,
    partition: &PartitionView,
    broker: u64,
) -> Result<(), Failure> {
    // An in-sync replica can always lead, because a distrusted replica is never in sync.
    if partition.in_sync.contains(&broker) {
        return Ok(());
    }
    let differing = client.health_report().await?.differing;
    let verdict = judge_out_of_sync(broker, differing.iter().find(|entry| entry.log == name));
    verdict.require_safe().map_err(|reason| {
        Failure::new(Exit::Conflict, format!("broker {broker} cannot lead {name}: {reason}"))
            .hint(format!("`ottla cluster compare {name}` shows the difference, and can repair it"))
    })
}

fn judge_out_of_sync(broker: u64, differing: Option<&DifferingReplicas>) -> Verdict<&'static str> {
    match differing {
        // No difference is reported, so the replica is only behind. It leads once it has caught up.
        None => Verdict::Safe,
        Some(log) if log.replacing.contains(&broker) => {
            Verdict::Loses("a repair is replacing its replica")
        }
        // The report lists only the first differences, so it cannot prove that this replica is
        // intact.
        Some(_) => Verdict::Unknown("the replicas differ, and its own is not in sync"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_out_of_sync_may_lead_only_if_none_differs() {
        let mut log = DifferingReplicas::default();
        log.replacing = vec![3];
        for (broker, differing, expected) in [
            (3, None, Verdict::Safe),
            (3, Some(&log), Verdict::Loses(())),
            (2, Some(&log), Verdict::Unknown(())),
        ] {
            assert_eq!(judge_out_of_sync(broker, differing).map(drop), expected);
        }
    }
}
