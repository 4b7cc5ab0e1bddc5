//! Diagnoses a log from the findings of all its replicas.

use super::Repairs;
use super::advice::{Context, list};
use super::plan::Awaited;
use crate::census::{Diagnoses, METADATA_LOG};
use protocol::api::{Advice, Diagnosis, ReplicaDiagnosis, Standing};
use raft::{CallError, Finding, Group, GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::error::Error;
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::boxed;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a broker has to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests the diagnosis of a broker's replica, and the leader that it knows to be alive.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Diagnose(GroupId);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Diagnosed(pub(super) ReplicaDiagnosis, Option<NodeId>);

type Reply = Result<Result<Diagnosed, NotServed>, CallError>;

declare_call!(Diagnose => Diagnosed, 198, Safe);

plain_messages!(Diagnose, Diagnosed);

impl Repairs {
    /// Diagnoses a log. Queries the brokers of its replicas.
    #[boxed]
    pub async fn diagnose(&self, log: &str) -> Result<Diagnosis, Error> {
        let Target { group, candidates, .. } = self.target_named(log)?;
        let replies = join_all(candidates.iter().map(|node| self.diagnose_on(*node, group))).await;
        let silent = candidates.iter().zip(&replies).filter(|(_, reply)| reply.is_err());
        let mut silent: Vec<NodeId> = silent.map(|(node, _)| *node).collect();
        silent.sort_unstable();
        let leader = replies.iter().flatten().flatten().find_map(|Diagnosed(_, leader)| *leader);
        // The operator is needed only without a leader, because a leader replaces a minority
        // itself. Cap the metadata group's count, because only some brokers are its voters.
        let voters =
            if group == METADATA_GROUP { candidates.len().min(3) } else { candidates.len() };
        let is_stuck = leader.is_none() && 2 * silent.len() >= voters;
        let consent = self.advise(group, |context| match is_stuck {
            true if silent.len() == candidates.len() => context.without_any(&silent),
            true => context.without(&silent, ""),
            false => None,
        });
        let image = self.router.image();
        silent.retain(|node| image.removed().all(|it| it != *node));
        let diagnose = |(node, reply): (&NodeId, Reply)| {
            let advice = match reply {
                Ok(Ok(Diagnosed(replica, _))) => return replica,
                Ok(Err(_)) => {
                    let reason = "its broker is starting";
                    Advice::new(reason.to_owned(), format!("the start of node {node}"), None)
                }
                Err(_) if !silent.contains(node) => {
                    let waits_for = if is_stuck { Advice::OPERATOR } else { "its replacement" };
                    let reason = "its broker was removed from the cluster".to_owned();
                    Advice::new(reason, waits_for.to_owned(), consent.clone())
                }
                Err(_) => {
                    let waits_for = format!("node {}", list(&silent, " or "));
                    Advice::new("it does not respond".to_owned(), waits_for, consent.clone())
                }
            };
            ReplicaDiagnosis::new(node.0, None, Some(advice))
        };
        let replicas = candidates.iter().zip(replies).map(diagnose).collect();
        let mut diagnosis = Diagnosis::new(log.to_owned(), leader.map(|node| node.0), replicas);
        // Without a controller, advise on the metadata first, because recovering a partition needs
        // one.
        if leader.is_none()
            && group != METADATA_GROUP
            && self.cluster.liveness().controller().is_none()
        {
            let metadata = self.diagnose(METADATA_LOG).await?;
            diagnosis.next = metadata.next.filter(|it| it.command.is_some()).or(diagnosis.next);
        }
        Ok(diagnosis)
    }

    pub(super) async fn diagnose_on(&self, node: NodeId, group: GroupId) -> Reply {
        let deadline = Instant::now() + QUERY_TIMEOUT;
        self.call_node(node, METADATA_GROUP, Diagnose(group), deadline).await
    }

    /// Calls `explain` with the context of a local replica.
    pub(super) fn advise<T>(&self, group: GroupId, explain: impl FnOnce(&Context<'_>) -> T) -> T {
        let image = self.router.image();
        let mut down = self.peers(&image, group);
        down.retain(|node| !self.cluster.liveness().is_alive(*node));
        explain(&Context {
            name: &image.name_of(group),
            cluster: &image.cluster().to_string(),
            node: self.router.id().0,
            is_healing_off: group != METADATA_GROUP && self.cluster.config().repair_after.is_zero(),
            leader: self.router.node().group(group).and_then(|replica| replica.live_leader()),
            down: &down,
            uploaded_end: self.uploaded_end(group),
        })
    }
}

impl Diagnoses for Repairs {
    fn of_damage(&self, group: GroupId) -> Option<Advice> {
        let (damage, awaited) = self.healing.wait_of(group)?;
        let mut advice = self.advise(group, |context| context.on_damage(&damage, &awaited));
        // A hole without offsets may be a lost pack, which has records. Name those in the advice.
        let may_be_pack = damage.holes.first().is_some_and(|hole| hole.offsets.is_empty());
        if let Some((part, reason)) = self.router.find_loss(group, None)
            && may_be_pack
            && awaited == Awaited::Consent
        {
            (advice.reason, advice.loses) = (reason, Some(part.subject()));
        }
        Some(advice)
    }

    fn of_loss(&self, group: &Group) -> Option<Advice> {
        let finding = group.loss()?;
        Some(self.advise(group.id(), |context| context.on_finding(&finding)))
    }
}

/// Returns the permissions that have no condition. A stopped replica has none.
pub(super) fn describe(running: Option<raft::Standing>) -> Standing {
    let Some(standing) = running else { return Standing::new(false, false, false) };
    let keeps_leadership = standing.campaigns() && standing.successor().is_none();
    Standing::new(standing.campaigns(), keeps_leadership, standing.serves_all())
}

/// Returns the most severe finding of an open replica.
fn finding_of(group: &Group) -> Option<Finding> {
    let damage = group.log().corruption().map(|_| Finding::Damaged(group.log().known_damage()));
    let is_outvoted = || group.differences().is_distrusted(group.member());
    damage.or_else(|| group.loss()).or_else(|| is_outvoted().then_some(Finding::Outvoted))
}

impl Serve<Diagnose> for Repairs {
    async fn serve(&self, _: &Target, call: Diagnose, _: Instant) -> Result<Diagnosed, NotServed> {
        let (Diagnose(id), node) = (call, self.router.node());
        let running = node.running(id);
        let finding = running.as_ref().and_then(finding_of);
        let stopped = || {
            let reason = node.failure(id).unwrap_or_else(|| "it is not open yet".to_owned());
            Advice::new(reason, "the opening or the replacement of the replica".to_owned(), None)
        };
        let advice = self.of_damage(id).or_else(|| match &finding {
            Some(finding) => Some(self.advise(id, |context| context.on_finding(finding))),
            None => running.is_none().then(stopped),
        });
        let standing = describe(running.as_ref().map(Group::standing));
        let leader = running.and_then(|group| group.live_leader());
        Ok(Diagnosed(ReplicaDiagnosis::new(node.id().0, Some(standing), advice), leader))
    }
}
