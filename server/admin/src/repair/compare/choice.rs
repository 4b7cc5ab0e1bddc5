//! Repairs a log from the replica that an operator has chosen.
//!
//! The leader *condemns* the replicas that differ from that source. A condemned replica gives up
//! the leadership, so new replicas are copied from the source's side. The leader then replaces the
//! condemned replicas one at a time, by the moves that also replace damaged ones.

use super::calls::{Condemned, RepairFrom};
use super::session::all_members;
use crate::census::{MEASURE_TIMEOUT, difference_view};
use crate::repair::Repairs;
use crate::repair::rebuild::plan_rebuild;
use protocol::api::{ReplicaDifference, ReplicaRepair};
use raft::{Difference, Group, GroupId, Member, NodeId};
use server_broker::cluster::{Change, MoveRequest};
use server_broker::routing::{METADATA_TIMEOUT, NotServed, Serve, Target};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::boxed;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which a leader sends the known differences to its replicas, and continues their
/// repair.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An obstacle to a repair from a source replica, which the messages call "it".
#[derive(Debug, thiserror::Error)]
enum RepairObstacle {
    #[error("it has no replica")]
    NoReplica,
    #[error("it was not compared; {0}")]
    NotCompared(ReplicaDifference),
    #[error("it has lost records; {0}")]
    Incomplete(ReplicaDifference),
    #[error("another replica has data that would be lost, which needs `accept_loss`; {0}")]
    NeedsConsent(ReplicaDifference),
    #[error("its replica is being moved away; cancel the move first")]
    Moving,
    #[error("it does not respond, or its replica is damaged")]
    Unhealthy,
    #[error("it does not follow the leader's log")]
    Diverged,
    #[error(
        "broker {0} does not respond or accepts no new replicas, and no other broker can take \
         its replica"
    )]
    NoSpare(NodeId),
    /// The metadata could not be read or changed.
    #[error(transparent)]
    Metadata(#[from] Error),
}

impl Repairs {
    /// Begins to replace the replicas of a log that are known to differ from the one on `source`.
    #[boxed]
    pub async fn repair(
        &self,
        log: &str,
        source: NodeId,
        accepts_loss: bool,
        deadline: Instant,
    ) -> Result<ReplicaRepair, Error> {
        let target = self.target_named(log)?;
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

    pub(in crate::repair) async fn keep_replacing_condemned(self: Arc<Self>) {
        self.cluster.standing().await_caught_up().await;
        loop {
            sleep(CHECK_INTERVAL).await;
            for group in self.census.differing_groups() {
                // Share the differences in every round, because a new or returned replica may be
                // the next leader.
                self.share_differences(&group, &all_members(&group).unwrap_or_default()).await;
                if let Err(reason) = self.replace_condemned(&group).await {
                    tracing::debug!(partition = group.name(), why = %reason, "cannot repair yet");
                }
            }
        }
    }

    /// Requests the replacement of the next condemned replica, once the previous one is complete.
    async fn replace_condemned(&self, group: &Group) -> Result<(), RepairObstacle> {
        let (differences, image, id) = (group.differences(), self.router.image(), group.id());
        let is_ready = image.move_of(id).is_none()
            && image.under_replicated().all(|it| it.group != id)
            && !differences.is_distrusted(group.member());
        // Replace an unreachable replica first, because the others form the quorum.
        let next =
            differences.condemned.iter().min_by_key(|it| self.cluster.liveness().is_alive(it.node));
        let Some(&next) = next.filter(|_| is_ready) else { return Ok(()) };
        self.check_repair(id, group.member(), &BTreeSet::from([next])).await?;
        let change = Change::Move(MoveRequest::Rebuild(vec![(id, next)]));
        self.controller.try_change(change).await.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Checks that `source` is intact and stays, and that `condemned` can be replaced.
    async fn check_repair(
        &self,
        group: GroupId,
        source: Member,
        condemned: &BTreeSet<Member>,
    ) -> Result<(), RepairObstacle> {
        // Stale metadata may list other voters, and so hide a replica that cannot be replaced.
        let image = self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await?;
        let voters = image.target_members(group).unwrap_or_default().voters;
        let reports = self.census.gather_status(&image, None).await;
        if !voters.contains(&source) {
            return Err(RepairObstacle::Moving);
        } else if !reports.is_replica_healthy(source.node, group) {
            return Err(RepairObstacle::Unhealthy);
        }
        let snapshot = self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT).await;
        // Check the responses too, because a node that has just started counts brokers as live
        // before it has reached them.
        let responds = |node: &NodeId| !reports.unresponsive.contains(node);
        let is_available =
            |node: &NodeId| responds(node) || voters.iter().any(|it| it.node == *node);
        for &member @ Member { node, .. } in condemned.intersection(&voters) {
            let has_spare = plan_rebuild(&image, &snapshot, (group, member))
                .is_some_and(|nodes| nodes.len() >= voters.len() && nodes.iter().all(is_available));
            let is_ample = self.replicas.disks().low_disk_usage(node).is_none();
            if !(has_spare || (is_ample && responds(&node) && snapshot.is_live(&image, node))) {
                return Err(RepairObstacle::NoSpare(node));
            }
        }
        Ok(())
    }
}

impl Serve<RepairFrom> for Repairs {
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
        self.check_repair(group.id(), source, &condemned).await.map_err(refuse)?;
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
    use crate::repair::compare::sides::difference;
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
