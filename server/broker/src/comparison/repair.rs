//! Repairs a log from the replica that an operator has chosen.
//!
//! The leader *condemns* the replicas that differ from that source. A condemned replica gives up
//! the leadership, so new replicas are copied from the source's side. The leader then replaces the
//! condemned replicas one at a time, by the moves that also replace damaged ones.

use super::Comparisons;
use super::calls::{Condemned, RepairFrom};
use super::session::all_members;
use crate::cluster::{RepairObstacle, difference_view};
use crate::routing::{NotServed, Serve, Target};
use protocol::api::ReplicaRepair;
use raft::{Difference, Member, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::boxed;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which the leader of differing replicas informs them and continues their repair.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Comparisons {
    /// Begins to replace the replicas of a log that are known to differ from the one on `source`.
    #[boxed]
    pub async fn repair(
        &self,
        log: &str,
        source: NodeId,
        accepts_loss: bool,
        deadline: Instant,
    ) -> Result<ReplicaRepair, Error> {
        let target = self.target(log)?;
        if target.group == METADATA_GROUP {
            let message =
                "the metadata cannot be repaired in place; replace the broker that differs";
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        let Condemned(nodes) =
            self.router.route(self, &target, RepairFrom { source, accepts_loss }, deadline).await?;
        let mut repair = ReplicaRepair::default();
        repair.replacing = nodes.iter().map(|node| node.0).collect();
        Ok(repair)
    }

    /// Carries out repairs for the lifetime of the broker.
    pub(crate) async fn run_repairs(self: Arc<Self>) {
        self.cluster.await_caught_up().await;
        loop {
            sleep(CHECK_INTERVAL).await;
            for group in self.cluster.differing_groups() {
                // A replica that is new or has returned may be the next leader.
                self.share_differences(&group, &all_members(&group).unwrap_or_default()).await;
                if let Err(reason) = self.cluster.replace_condemned(&group).await {
                    tracing::debug!(partition = group.name(), why = %reason, "cannot repair yet");
                }
            }
        }
    }
}

impl Serve<RepairFrom> for Comparisons {
    async fn serve(
        &self,
        target: &Target,
        call: RepairFrom,
        _: Instant,
    ) -> Result<Condemned, NotServed> {
        let group = self.led_group(target)?;
        let members = all_members(&group).ok_or_else(NotServed::no_leader)?;
        let refuse = |reason: RepairObstacle| {
            let message =
                format!("cannot repair {} from broker {}: {reason}", target.name, call.source);
            NotServed::from(Error::new(ErrorKind::PolicyViolation, message))
        };
        let source = members.iter().find(|member| member.node == call.source);
        let source = *source.ok_or_else(|| refuse(RepairObstacle::NoReplica))?;
        self.share_differences(&group, &members).await;
        let condemned =
            condemn(&group.differences().found, source, call.accepts_loss).map_err(refuse)?;
        if condemned.is_empty() {
            return Ok(Condemned(Vec::new()));
        }
        self.cluster.check_repair(group.id(), source, &condemned).await.map_err(refuse)?;
        // The source must take over the leadership, which a diverged replica cannot.
        if group.replicas().unwrap_or_default().iter().any(|it| it.member == source && !it.alive) {
            return Err(refuse(RepairObstacle::Diverged));
        }
        let nodes: Vec<NodeId> = condemned.iter().map(|member| member.node).collect();
        let is_changed = group.edit_differences(|differences| {
            if !differences.is_empty() {
                differences.condemned = condemned;
                differences.accepts_loss = call.accepts_loss;
            }
        });
        if is_changed {
            tracing::warn!(group = %group.id(), "repairing {} from broker {}", target.name, call.source);
            self.publish_differences(&group, &members).await;
        }
        Ok(Condemned(nodes))
    }
}

/// Returns the replicas that differ from `source`, or the reason why they must be kept.
fn condemn(
    differences: &[Difference],
    source: Member,
    accepts_loss: bool,
) -> Result<BTreeSet<Member>, RepairObstacle> {
    let mut condemned = BTreeSet::new();
    for difference in differences {
        let view = difference_view(difference);
        let Some(kept) = difference.sides.iter().find(|side| side.members.contains(&source)) else {
            return Err(RepairObstacle::NotCompared(view));
        };
        if kept.is_incomplete {
            return Err(RepairObstacle::Incomplete(view));
        }
        for side in difference.sides.iter().filter(|side| *side != kept) {
            if !accepts_loss && difference.has_data_on(side) {
                return Err(RepairObstacle::NeedsConsent(view));
            }
            condemned.extend(&side.members);
        }
    }
    Ok(condemned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::sides::difference;
    use raft::Subject;
    use server_core::partition::Digest;

    #[test]
    fn a_repair_that_may_lose_data_needs_consent() {
        let member = |node| Member::initial(NodeId(node));
        // A digit is the number of records on one node, and `-` is a gap.
        let parse = |counts: &str| {
            let digest =
                |it: char| Some(Digest { records: it.to_digit(10)?.into(), ..Digest::default() });
            let replies: Vec<_> = (1..).map(member).zip(counts.chars().map(digest)).collect();
            difference(Subject::Records(0..9), &replies, &BTreeSet::new()).unwrap()
        };
        for (differences, source, accepts_loss, expected) in [
            ("550", 1, false, Ok(vec![3])),
            ("5--", 1, false, Ok(vec![2, 3])),
            ("550 505", 1, false, Ok(vec![2, 3])),
            ("554", 1, false, Err("would be lost")),
            ("550", 3, false, Err("would be lost")),
            ("550 055", 1, false, Err("would be lost")),
            ("550", 3, true, Ok(vec![1, 2])),
            ("55-", 3, true, Err("has lost records")),
            ("50", 3, true, Err("was not compared")),
        ] {
            let found: Vec<_> = differences.split(' ').map(parse).collect();
            let result = condemn(&found, member(source), accepts_loss);
            match expected {
                Ok(nodes) => assert_eq!(result.unwrap(), nodes.into_iter().map(member).collect()),
                Err(reason) => {
                    assert!(result.unwrap_err().to_string().contains(reason), "{differences}");
                }
            }
        }
        let state = Difference { subject: Subject::State, ..parse("550") };
        assert!(condemn(&[state], member(1), false).is_err());
    }
}
