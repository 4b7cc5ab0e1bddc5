//! A member of a group: the options it joined with, and its partitions.
//!
//! ```text
//!   target   the partitions assigned to the member in the latest generation
//!   owned    the partitions that it may consume and commit now
//!
//!   owned \ target   released on acknowledgement, forced revocation, or removal of the member
//!   target \ owned   acquired one by one, as their previous owners release them
//! ```

use super::apply_limits::{LENGTH_BYTES_MAX, MEMBER_BYTES_MAX};
use super::limits::{REBALANCE_TIMEOUT_MS_MAX, SETTINGS_BYTES_MAX, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use super::name::{InstanceId, MemberId, NAME_BYTES_MAX};
use super::partitions::{Partitions, by_topic, encoded_bytes_max};
use super::subscription::Subscription;
use crate::error::{Error, ErrorKind};
use protocol::Assignor;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Whether the client or the server fetches a member's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// The member fetches from the partition leaders. Only the member can stop consuming a
    /// partition, so it is expelled if it does not release a revoked partition within its rebalance
    /// timeout.
    Client,
    /// The server returns records in poll responses. It can stop delivering them, so it forcibly
    /// revokes a partition that is not released in time, and the member stays in the group.
    Server,
}

/// The parameters with which a member joins a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSpec {
    /// The id of the member.
    pub id: MemberId,
    /// A unique id for each join attempt, which identifies a retry after a lost response.
    pub attempt: Uuid,
    /// The instance id of a static member, which keeps its partitions across restarts.
    pub instance: Option<InstanceId>,
    /// The client id, which is informational.
    pub client: String,
    /// The topics or partitions to consume.
    pub subscription: Subscription,
    /// The member's vote for the group's assignor.
    pub assignor: Option<Assignor>,
    /// Whether the client or the server fetches the records.
    pub delivery: Delivery,
    /// The session timeout in milliseconds.
    pub session_timeout_ms: u32,
    /// The time allowed for releasing revoked partitions, in milliseconds.
    pub rebalance_timeout_ms: u32,
    /// Settings that the HTTP API stores with the member, such as the start position for partitions
    /// without a committed offset.
    pub settings: BTreeMap<String, String>,
}

impl MemberSpec {
    /// Validates the parameters before the join is proposed.
    pub fn check(&self) -> Result<(), Error> {
        let invalid = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        self.subscription.check()?;
        if self.client.len() > NAME_BYTES_MAX {
            let bytes = self.client.len();
            return invalid(format!("client id of {bytes} bytes; the limit is {NAME_BYTES_MAX}"));
        }
        let timeouts = [
            ("session timeout", self.session_timeout_ms, TIMEOUT_MS_MAX),
            ("rebalance timeout", self.rebalance_timeout_ms, REBALANCE_TIMEOUT_MS_MAX),
        ];
        for (name, ms, max_ms) in timeouts {
            if !(TIMEOUT_MS_MIN..=max_ms).contains(&ms) {
                return invalid(format!(
                    "{name} of {ms} ms; {TIMEOUT_MS_MIN} to {max_ms} are allowed"
                ));
            }
        }
        let bytes: usize = self.settings.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > SETTINGS_BYTES_MAX {
            return invalid(format!(
                "settings of {bytes} bytes; the limit is {SETTINGS_BYTES_MAX}"
            ));
        }
        Ok(())
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let setting_bytes = |(name, value): (&String, &String)| name.len() + value.len();
        let instance = self.instance.as_ref().map_or(0, |instance| instance.as_str().len());
        self.id.as_str().len()
            + instance
            + self.client.len()
            + self.subscription.encoded_bytes_max()
            + self.settings.iter().map(setting_bytes).sum::<usize>()
            + 2 * LENGTH_BYTES_MAX * (self.settings.len() + 1)
            + MEMBER_BYTES_MAX
    }
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub(super) spec: MemberSpec,
    /// The last generation that the member acknowledged.
    pub(super) epoch: u32,
    #[serde(with = "by_topic")]
    pub(super) owned: Partitions,
    #[serde(with = "by_topic")]
    pub(super) target: Partitions,
    /// The static member that this member replaced and fenced.
    pub(super) fenced: Option<(MemberId, Uuid)>,
    /// The join time on the coordinator's wall clock, in milliseconds since the Unix epoch.
    pub(super) joined_at_ms: i64,
    /// An upper bound on the encoded size, both now and after reaching the target. Derived from the
    /// other fields.
    #[serde(skip)]
    pub(super) bytes: usize,
}

impl Member {
    /// Returns the member's join parameters, with its latest subscription.
    pub fn spec(&self) -> &MemberSpec {
        &self.spec
    }

    /// Returns the last generation that the member acknowledged.
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Returns the partitions that the member may consume and commit.
    pub fn owned(&self) -> &Partitions {
        &self.owned
    }

    /// Returns the partitions assigned to the member in the latest generation.
    pub fn target(&self) -> &Partitions {
        &self.target
    }

    /// Returns the join time in milliseconds since the Unix epoch.
    pub fn joined_at_ms(&self) -> i64 {
        self.joined_at_ms
    }

    /// Returns whether the member has replaced a static member with the same id, whose process may
    /// still be running.
    pub fn has_taken_over_id(&self) -> bool {
        self.fenced.as_ref().is_some_and(|(id, _)| *id == self.spec.id)
    }

    /// Returns whether the member owns a partition that is not in its target.
    pub fn has_to_release(&self) -> bool {
        !self.owned.is_subset(&self.target)
    }

    /// Returns an upper bound on the encoded size with `target`, both before and after the member
    /// reaches it. No acknowledgement or revocation can therefore exceed the bound.
    pub(super) fn bytes_with(&self, target: &Partitions) -> usize {
        let fenced = self.fenced.as_ref().map_or(0, |(id, _)| id.as_str().len());
        let owned = encoded_bytes_max(&self.owned);
        let target = encoded_bytes_max(target);
        // The id is counted again because it is also the map key.
        let id = self.spec.id.as_str().len();
        id + self.spec.encoded_bytes_max() + fenced + target + owned.max(target)
    }

    /// Recomputes the size bound. Must be called after each change.
    pub(super) fn update_size(&mut self) {
        self.bytes = self.bytes_with(&self.target);
    }
}

/// A member's current partitions and the pending changes to them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAssignment {
    /// The group's latest generation. The member acknowledges it by sending it in a heartbeat.
    pub generation: u32,
    /// The generation that the member acknowledged last.
    pub epoch: u32,
    /// The partitions that the member may start or continue to consume.
    #[serde(with = "by_topic")]
    pub assigned: Partitions,
    /// The partitions that the member must stop consuming. It can commit them until it acknowledges
    /// `generation`.
    #[serde(with = "by_topic")]
    pub revoke: Partitions,
    /// The target partitions that the member does not own yet. It acquires them as other members
    /// release them.
    #[serde(with = "by_topic")]
    pub awaited: Partitions,
}

impl Member {
    /// Returns the member's assignment, given the group's latest `generation`.
    pub(super) fn assignment(&self, generation: u32) -> MemberAssignment {
        MemberAssignment {
            generation,
            epoch: self.epoch,
            assigned: &self.owned & &self.target,
            revoke: &self.owned - &self.target,
            awaited: &self.target - &self.owned,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec() -> MemberSpec {
        MemberSpec {
            id: MemberId::new("m").unwrap(),
            attempt: Uuid::nil(),
            instance: None,
            client: String::new(),
            subscription: Subscription::empty(),
            assignor: None,
            delivery: Delivery::Client,
            session_timeout_ms: TIMEOUT_MS_MIN,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS_MAX,
            settings: BTreeMap::new(),
        }
    }

    #[test]
    fn an_out_of_range_member_setting_is_rejected_with_its_limit() {
        spec().check().unwrap();
        let cases = [
            (
                MemberSpec { session_timeout_ms: 99, ..spec() },
                "session timeout of 99 ms; 100 to 3600000 are allowed",
            ),
            (
                MemberSpec { rebalance_timeout_ms: 1 << 31, ..spec() },
                "rebalance timeout of 2147483648 ms; 100 to 2147483647 are allowed",
            ),
            (
                MemberSpec { client: "x".repeat(256), ..spec() },
                "client id of 256 bytes; the limit is 255",
            ),
            (
                MemberSpec {
                    settings: BTreeMap::from([("n".into(), "x".repeat(SETTINGS_BYTES_MAX))]),
                    ..spec()
                },
                "settings of 4097 bytes; the limit is 4096",
            ),
        ];
        for (spec, message) in cases {
            let error = spec.check().unwrap_err();
            assert_eq!((error.kind, error.message.as_str()), (ErrorKind::InvalidRequest, message));
        }
    }
}
