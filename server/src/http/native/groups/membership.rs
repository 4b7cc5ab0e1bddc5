//! A member of a group as long as a connection lives: it sends heartbeats whatever its reader does, and leaves when
//! the connection is gone.

use crate::broker::Heartbeat;
use crate::coordinator::{GroupName, MemberId};
use crate::error::ErrorKind;
use crate::http::state::HttpState;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long one sign of life, or the last one, may take.
const CALL_PATIENCE: Duration = Duration::from_secs(5);

/// A member that this node speaks for.
#[derive(Debug, Clone)]
pub(super) struct Membership {
    /// The group that the member is in.
    pub(super) group: GroupName,
    /// The id of the member that the connection stands for.
    pub(super) member: MemberId,
    /// Whether it goes with its connection, or is expected back within its session.
    pub(super) leaves: bool,
}

impl Membership {
    /// Keeps the member until what this gives is dropped.
    pub(super) fn hold(self, state: &HttpState, every: Duration) -> DropGuard {
        let held = CancellationToken::new();
        let (until, keeper) = (held.clone(), state.clone());
        state.tasks.spawn_to_end("group connection", async move {
            until.run_until_cancelled(self.live(&keeper, every)).await;
            if self.leaves {
                self.leave(&keeper).await;
            }
        });
        held.drop_guard()
    }

    /// Heartbeats until there is no such member any more; its next poll learns of that.
    async fn live(&self, state: &HttpState, every: Duration) {
        loop {
            sleep(every).await;
            let beat = Heartbeat {
                group: self.group.clone(),
                member: self.member.clone(),
                generation: None,
                wait: Duration::ZERO,
            };
            let beaten =
                state.broker.groups().heartbeat(beat, Instant::now() + CALL_PATIENCE).await;
            let is_gone = |kind| {
                matches!(
                    kind,
                    ErrorKind::UnknownMember | ErrorKind::UnknownGroup | ErrorKind::FencedInstance
                )
            };
            if beaten.is_err_and(|error| is_gone(error.kind)) {
                return;
            }
        }
    }

    async fn leave(&self, state: &HttpState) {
        let Self { group, member, .. } = self;
        let deadline = Instant::now() + CALL_PATIENCE;
        if let Err(error) = state.broker.groups().leave(group, member, deadline).await {
            // Its session ends without it.
            tracing::debug!(%group, %member, %error, "a connection's member did not leave");
        }
    }
}
