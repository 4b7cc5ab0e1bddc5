//! What only the leader of a coordinator knows about a group: its members' polls, and the trend of
//! its lag.

use super::ConsumerGroups;
use super::coordinator::CoordinatorContext;
use crate::lag::Trend;
use crate::replicas::READ_TIMEOUT;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::coordinator::GroupName;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Requests the activity of a group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetGroupActivity(GroupName);

/// The activity of a group in its partitions.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GroupActivity {
    pub polls: BTreeMap<TopicPartition, LastPoll>,
    pub trends: BTreeMap<GroupId, Trend>,
}

/// The last poll of a member with `delivery=server`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct LastPoll {
    pub at_ms: i64,
    /// The next offset to deliver.
    pub position: Option<u64>,
}

plain_messages!(GetGroupActivity, GroupActivity);

declare_call!(GetGroupActivity => GroupActivity, 213, Safe);

impl ConsumerGroups {
    /// Returns the activity of a group, which is empty if its coordinator cannot tell.
    pub async fn activity(&self, group: &GroupName) -> GroupActivity {
        let call = GetGroupActivity(group.clone());
        self.call_coordinator(group, call, Instant::now() + READ_TIMEOUT).await.unwrap_or_default()
    }
}

impl Serve<GetGroupActivity> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        GetGroupActivity(name): GetGroupActivity,
        deadline: Instant,
    ) -> Result<GroupActivity, NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        let term = context.leader_term()?;
        let trends = self.trends.lock().of_group(&name);
        let group = coordinator.members(&name)?;
        let leadership = coordinator.leadership(term);
        let mut polls = BTreeMap::new();
        for (_, member) in group.members() {
            let Some(reader) = leadership.find_reader(&name, member.spec()) else { continue };
            let Some(at_ms) = reader.polled_at_ms else { continue };
            let poll = |at| LastPoll { at_ms, position: reader.deliveries.position(at) };
            polls.extend(member.owned().iter().map(|at| (at.clone(), poll(at))));
        }
        Ok(GroupActivity { polls, trends })
    }
}
