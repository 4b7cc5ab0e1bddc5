//! Runs a query for a key in several partitions, with one call for each leader.

use super::{Keys, Lookup};
use crate::replicas::{Confirmation, Purpose, QueryKey};
use crate::routing::{Survey, Target, has_majority};
use protocol::{PartitionId, TopicName};
use raft::{GroupId, NodeId};
use server_core::error::Error;
use server_core::fan_out::join_all;
use server_core::metadata::{METADATA_GROUP, Placement};
use server_core::partition::{KeyPage, KeyQuery};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// A partition that is queried.
#[derive(Clone, Copy)]
struct Part<'a> {
    number: u32,
    placement: &'a Placement,
    confirmation: Confirmation,
}

/// The partitions of one call, and the groups on which its broker reports.
struct PlannedCall<'a> {
    parts: Vec<Part<'a>>,
    reported: Vec<GroupId>,
}

/// One query in the partitions of a topic.
pub(super) struct TopicQuery<'a> {
    pub keys: &'a Keys,
    pub topic: &'a TopicName,
    pub query: &'a KeyQuery,
    pub lookup: Lookup,
    pub deadline: Instant,
}

impl TopicQuery<'_> {
    /// Returns the page of each partition. Except for [`Lookup::Leader`], the pages and this node's
    /// metadata then reflect all that was committed before this call.
    pub(super) async fn run(
        &self,
        partitions: &[PartitionId],
    ) -> Result<BTreeMap<u32, KeyPage>, Error> {
        let router = &self.keys.router;
        let image = router.image();
        let mut placed = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let placement = image.partition(self.topic, *partition)?.1;
            placed.push((partition.0, placement, router.likely_leader(placement.group)));
        }
        let mut brokers: Vec<NodeId> = placed.iter().filter_map(|entry| entry.2).collect();
        let is_own_called = brokers.contains(&router.id());
        brokers.push(router.id());
        brokers.sort_unstable();
        brokers.dedup();

        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for (number, placement, leader) in placed {
            let confirmation = confirmation(self.lookup, &brokers, &placement.replicas);
            let part = Part { number, placement, confirmation };
            by_leader.entry(leader.ok_or(number)).or_default().push(part);
        }
        let is_linearizable = self.lookup != Lookup::Leader;
        let surveys_metadata = is_linearizable && router.can_confirm_metadata(&brokers);
        let reported_by = |broker: NodeId| {
            let parts = by_leader.values().flatten();
            let claimed = parts.filter(|it| it.confirmation == Confirmation::Claim);
            let held = claimed.filter(|it| it.placement.is_on(broker)).map(|it| it.placement.group);
            held.chain(surveys_metadata.then_some(METADATA_GROUP)).collect::<Vec<_>>()
        };
        let calls = by_leader.iter().map(|(leader, parts)| PlannedCall {
            parts: parts.clone(),
            reported: leader.map_or_default(reported_by),
        });
        let calls: Vec<_> = calls.collect();

        let mut survey = Survey::default();
        if !is_own_called {
            let own = reported_by(router.id());
            survey.add(router.report(&own, self.deadline).await);
        }
        let confirming = async {
            if is_linearizable && !surveys_metadata {
                router.confirm_image(self.deadline).await?;
            }
            Ok(())
        };
        let (pages, ()) = futures::try_join!(self.call_all(calls, &mut survey), confirming)?;
        if surveys_metadata {
            router.confirm_metadata(&survey, self.deadline).await?;
        }
        Ok(pages)
    }

    /// Sends the calls, and returns the page of each partition. A partition whose leader has
    /// changed, or is not confirmed, gets another call of its own.
    async fn call_all(
        &self,
        mut calls: Vec<PlannedCall<'_>>,
        survey: &mut Survey,
    ) -> Result<BTreeMap<u32, KeyPage>, Error> {
        let Keys { router, replicas, .. } = self.keys;
        let purpose = if self.lookup == Lookup::Partition { Purpose::Write } else { Purpose::Read };
        let mut pages = BTreeMap::new();
        while !calls.is_empty() {
            let mut routed = Vec::with_capacity(calls.len());
            for PlannedCall { parts, reported } in &mut calls {
                let Some((first, others)) = parts.split_first() else { continue };
                let name = format!("{}-{}", self.topic, first.number);
                let target = Target::from_placement(name, first.placement);
                let call = QueryKey {
                    query: self.query.clone(),
                    purpose,
                    confirmation: first.confirmation,
                    others: others.iter().map(|it| (it.placement.group, it.confirmation)).collect(),
                    reported: std::mem::take(reported),
                };
                let deadline = self.deadline;
                routed
                    .push(async move { router.route(&**replicas, &target, call, deadline).await });
            }
            let replies = join_all(routed).await;
            let mut results = Vec::new();
            for (PlannedCall { parts, .. }, reply) in calls.drain(..).zip(replies) {
                let reply = reply?;
                survey.add(reply.reports);
                let mut found = reply.pages.into_iter();
                results.extend(parts.into_iter().map(|part| (part, found.next().flatten())));
            }
            for (mut part, result) in results {
                let confirmed = result.transpose()?.filter(|(_, claim)| {
                    claim.as_ref().is_none_or(|claim| survey.confirms(part.placement.group, claim))
                });
                if let Some((page, _)) = confirmed {
                    pages.insert(part.number, page);
                } else {
                    part.confirmation = confirmation(self.lookup, &[], &part.placement.replicas);
                    calls.push(PlannedCall { parts: vec![part], reported: Vec::new() });
                }
            }
        }
        Ok(pages)
    }
}

/// Decides how a partition's leader is confirmed, given the brokers that report their terms.
fn confirmation(lookup: Lookup, reporting: &[NodeId], replicas: &[NodeId]) -> Confirmation {
    match lookup {
        Lookup::Leader => Confirmation::Lease,
        Lookup::Linearizable | Lookup::Partition if has_majority(reporting, replicas) => {
            Confirmation::Claim
        }
        Lookup::Linearizable | Lookup::Partition => Confirmation::Heartbeats,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_sends_heartbeats_only_if_too_few_of_its_replicas_report() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        for (lookup, reporting, replicas, expected) in [
            (Lookup::Leader, &[1, 2, 3][..], &[1, 2, 3][..], Confirmation::Lease),
            (Lookup::Linearizable, &[1, 2], &[1, 2, 3], Confirmation::Claim),
            (Lookup::Partition, &[1], &[1], Confirmation::Claim),
            (Lookup::Linearizable, &[1, 4, 5], &[1, 2, 3], Confirmation::Heartbeats),
            (Lookup::Partition, &[], &[1], Confirmation::Heartbeats),
        ] {
            let found = confirmation(lookup, &nodes(reporting), &nodes(replicas));
            assert_eq!(found, expected, "{lookup:?} {reporting:?} {replicas:?}");
        }
    }
}
