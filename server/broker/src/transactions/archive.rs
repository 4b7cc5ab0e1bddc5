//! The leader's use of a coordinator's [archive](server_core::idempotency_archive) of idempotency
//! keys.
//!
//! A request is looked up after its transaction has begun. By then, an earlier attempt that has
//! committed is in the state or in the archive, and no other attempt can commit.

use super::Transactions;
use super::coordinator::Leader;
use crate::routing::NotServed;
use raft::{Group, Offset};
use server_core::coordinator::transactions::{self as state, IdempotencyKey, key_reused};
use server_core::error::{Error, ErrorKind};
use server_core::idempotency_archive::{ArchiveContext, ArchivedIdempotencyKey};
use std::time::Duration;

/// The time for which the key of a transaction is remembered, as for a topic by default.
const IDEMPOTENCY_WINDOW: Duration = Duration::from_mins(10);

impl Leader<'_> {
    /// Returns whether the archive has the request. Otherwise, makes room for its key.
    pub(super) async fn is_archived(&self, key: IdempotencyKey) -> Result<bool, NotServed> {
        let Transactions { replicas, cluster, .. } = self.transactions;
        let reader = &self.coordinator.state;
        let archive = &reader.archive;
        let context = ArchiveContext {
            group: &self.coordinator.group,
            memory: &replicas.node_memory().key_indexes,
            now_ms: cluster.liveness().now_ms(),
            deadline: self.deadline,
        };
        let _recalled = archive.recall(key.id(), context).await?;
        match archive.find(key.id(), |it| it.key == key.key).map_err(Error::from)? {
            Some(archived) if archived == key => return Ok(true),
            Some(_) => return Err(key_reused().into()),
            None => {}
        }
        let has_room = || reader.with(state::Transactions::has_room_for_keys);
        let due_run = || reader.with(state::Transactions::due_run);
        archive.extend(due_run, IDEMPOTENCY_WINDOW, !has_room(), context).await;
        if has_room() {
            return Ok(false);
        }
        let message = format!("{} has no room for more idempotency keys; retry", self.target.name);
        Err(Error::new(ErrorKind::Busy, message).into())
    }
}

impl Transactions {
    /// Expires the archived keys of those of `groups` that are coordinators.
    pub async fn maintain_archives(&self, groups: &[Group], now_ms: i64) {
        for group in groups {
            if let Ok(coordinator) = self.coordinator(group.id()) {
                coordinator.state.archive.maintain(group, Offset::ZERO, now_ms).await;
            }
        }
    }
}
