//! Replication of classic groups. One task at a time proposes a group's state, and all other
//! requests wait for it.

use super::coordinator::{CoordinatorContext, RETRY_BACKOFF, now_ms};
use crate::routing::NotServed;
use server_core::coordinator::classic::ClassicRejection;
use server_core::coordinator::{Command, GroupName};
use server_core::error::{Error, ErrorKind};
use tokio::time::{Instant, timeout_at};

impl CoordinatorContext<'_> {
    /// Replicates a classic group if it has unreplicated changes, or waits for the task that is
    /// doing so.
    ///
    /// A state that the coordinator rejects permanently is not an error here: the members'
    /// `SyncGroup` requests report it.
    pub(super) async fn store_classic(&self, term: u64, name: &GroupName) -> Result<(), NotServed> {
        let classics = &self.coordinator.classics;
        let Some(store_lock) = classics.pending_store(term, name) else { return Ok(()) };
        let Ok(_permit) = timeout_at(self.deadline, store_lock.acquire()).await else {
            let message = format!("group {name} is still being replicated; retry");
            return Err(Error::new(ErrorKind::NotReady, message).into());
        };
        while let Some(classic) =
            classics.with_group(term, name, |group, _| group.to_store(now_ms()))
        {
            let command = Command::ReplaceClassic { group: name.clone(), classic };
            let result = self.execute(&command).await;
            let Command::ReplaceClassic { classic, .. } = command else { break };
            match result {
                Ok(_) => classics.with_group(term, name, |group, _| group.stored(&classic)),
                Err(NotServed::Failed(error)) => {
                    let Some(reason) = permanent_rejection(&error) else {
                        return Err(error.into());
                    };
                    tracing::warn!(group = %name, %error, "the consumer group cannot be stored");
                    classics
                        .with_group(term, name, |group, now| group.reject(&classic, reason, now));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Processes the expired timers of the coordinator's classic groups, and returns when to check
    /// again.
    pub(super) async fn tick_classics(&self, term: u64) -> Option<Instant> {
        let classics = &self.coordinator.classics;
        let mut next = None;
        for name in classics.names() {
            let due = classics.with_group(term, &name, |group, now| {
                group.tick(now);
                group.next_deadline()
            });
            let due = due.map(|due| classics.wake_at(term, due));
            let is_unattended = classics
                .pending_store(term, &name)
                .is_some_and(|store_lock| store_lock.available_permits() > 0);
            if is_unattended && let Err(error) = self.store_classic(term, &name).await {
                tracing::debug!(group = %name, why = ?error, "the consumer group is not replicated yet");
            }
            // The request that is replicating the group may fail or be cancelled.
            let retry = classics.pending_store(term, &name).map(|_| Instant::now() + RETRY_BACKOFF);
            next = [next, due, retry].into_iter().flatten().min();
        }
        next
    }
}

/// Returns the members' error if proposing the same state again would fail in the same way.
fn permanent_rejection(error: &Error) -> Option<ClassicRejection> {
    if error.kind == ErrorKind::GroupFull {
        return Some(ClassicRejection::Full);
    }
    // Native members have joined the group in the meantime.
    (error.kind == ErrorKind::GroupNotEmpty).then_some(ClassicRejection::Protocol)
}
