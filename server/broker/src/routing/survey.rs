//! Confirms the leaders of several groups from reports that travel with other calls.
//!
//! A request that calls several brokers often reaches a quorum of every group that it reads, and of
//! the metadata group. It then needs no [`raft::Group::linearize`], which costs each group a round
//! of heartbeats.

use super::Router;
use raft::{GroupId, LeaderClaim, NodeId, TermReport};
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::metadata::METADATA_GROUP;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// What one broker reports about its replicas.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Reports {
    terms: Vec<(GroupId, TermReport)>,
    /// The claim of the controller, with its metadata revision.
    controller: Option<(LeaderClaim, u64)>,
}

/// The reports that one request has collected. It must not outlive that request.
#[derive(Default)]
pub struct Survey {
    terms: BTreeMap<GroupId, Vec<TermReport>>,
    controllers: Vec<(LeaderClaim, u64)>,
}

impl Survey {
    pub fn add(&mut self, reports: Reports) {
        for (group, report) in reports.terms {
            self.terms.entry(group).or_default().push(report);
        }
        self.controllers.extend(reports.controller);
    }

    pub fn confirms(&self, group: GroupId, claim: &LeaderClaim) -> bool {
        claim.is_confirmed_by(self.terms.get(&group).map_or(&[], Vec::as_slice))
    }
}

impl Router {
    /// Reports on those of the groups that have a replica on this node.
    pub async fn report(&self, groups: &[GroupId], deadline: Instant) -> Reports {
        let mut reports = Reports::default();
        for group in groups.iter().filter_map(|id| self.node.group(*id)) {
            reports.terms.push((group.id(), group.report_term()));
            if group.id() == METADATA_GROUP
                && let Ok(claim) = group.claim(deadline).await
            {
                reports.controller = Some((claim, self.image().revision()));
            }
        }
        reports
    }

    /// Returns whether the reports of these brokers are likely to confirm the metadata.
    pub(crate) fn can_confirm_metadata(&self, brokers: &[NodeId]) -> bool {
        self.node.group(METADATA_GROUP).is_some_and(|group| {
            group.leader().is_some_and(|controller| brokers.contains(&controller))
                && has_majority(brokers, &group.members().0)
        })
    }

    /// Waits until this node's metadata has every change that was committed before the survey.
    pub async fn confirm_metadata(&self, survey: &Survey, deadline: Instant) -> Result<(), Error> {
        let is_current = survey.controllers.iter().any(|(claim, revision)| {
            *revision <= self.image().revision() && survey.confirms(METADATA_GROUP, claim)
        });
        if is_current {
            return Ok(());
        }
        self.confirm_image(deadline).await.map(drop)
    }
}

/// Returns whether `brokers` include a majority of `voters`.
pub fn has_majority(brokers: &[NodeId], voters: &[NodeId]) -> bool {
    voters.iter().filter(|voter| brokers.contains(voter)).count() > voters.len() / 2
}
