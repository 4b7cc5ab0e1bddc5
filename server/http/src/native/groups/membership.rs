//! Group membership that is tied to a connection. The node sends heartbeats for the member
//! regardless of how fast the client reads, and removes the member when the connection closes.

use crate::state::HttpState;
use server_broker::{Confirmation, Heartbeat};
use server_core::coordinator::{GroupName, MemberId};
use server_core::error::ErrorKind;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The timeout of a heartbeat or leave request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A member on whose behalf this node sends heartbeats.
#[derive(Debug, Clone)]
pub(super) struct Membership {
    /// The group that the member is in.
    pub(super) group: GroupName,
    /// The id of the member that represents the connection.
    pub(super) member: MemberId,
    /// Whether the member leaves when its connection closes. If false, it may reconnect within its
    /// session timeout.
    pub(super) leave_on_close: bool,
}

impl Membership {
    /// Keeps the member alive until the returned guard is dropped.
    pub(super) fn keep_alive(self, state: &HttpState, interval: Duration) -> DropGuard {
        let token = CancellationToken::new();
        let dropped = token.clone();
        let task_state = state.clone();
        state.tasks.spawn_to_end("group connection", async move {
            dropped.run_until_cancelled(self.heartbeat_loop(&task_state, interval)).await;
            if self.leave_on_close {
                self.leave(&task_state).await;
            }
        });
        token.drop_guard()
    }

    /// Sends heartbeats until the member no longer exists. The member's next poll reports that to
    /// the client.
    async fn heartbeat_loop(&self, state: &HttpState, interval: Duration) {
        loop {
            sleep(interval).await;
            let request = Heartbeat {
                group: self.group.clone(),
                member: self.member.clone(),
                generation: None,
                wait: Duration::ZERO,
            };
            let result =
                state.broker.groups().heartbeat(request, Instant::now() + REQUEST_TIMEOUT).await;
            let is_gone = |kind| {
                matches!(
                    kind,
                    ErrorKind::UnknownMember | ErrorKind::UnknownGroup | ErrorKind::FencedInstance
                )
            };
            if result.is_err_and(|error| is_gone(error.kind)) {
                return;
            }
        }
    }

    async fn leave(&self, state: &HttpState) {
        let Self { group, member, .. } = self;
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        if let Err(error) =
            state.broker.groups().leave(group, member, Confirmation::NOTHING, deadline).await
        {
            // The member is removed anyway when its session times out.
            tracing::debug!(%group, %member, %error, "failed to remove the group member of a closed connection");
        }
    }
}
