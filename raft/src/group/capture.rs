//! Gives the upper layer a replica's whole state, with which it replaces lost entries.

use super::handle::Group;
use super::membership::Membership;
use super::outcome::{NotAppended, Outcome};
use super::proposal::propose_when_idle;
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use std::io;
use storage::{Index, Offset, codec};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The state of a replica after some entries. The default is the state before the first.
#[derive(Debug, Clone, Default)]
pub struct Captured {
    /// The first entry that the state does not cover.
    pub next_index: Index,
    /// The offset of the next record.
    pub next_offset: Offset,
    /// The payload of the last membership entry.
    pub membership: Bytes,
    /// The result of [`Machine::checkpoint`](crate::Machine::checkpoint).
    pub machine: Vec<u8>,
}

impl Captured {
    /// Decodes a stored checkpoint.
    pub fn decode(checkpoint: &[u8]) -> io::Result<Self> {
        Checkpoint::decode(checkpoint).map(Self::of)
    }

    fn of(checkpoint: Checkpoint) -> Self {
        Self {
            next_index: checkpoint.index().map_or(Index::ZERO, Index::next),
            next_offset: checkpoint.next_offset,
            membership: codec::encode(checkpoint.membership.membership()).into(),
            machine: checkpoint.machine,
        }
    }
}

impl Membership {
    /// Returns the payload of an entry that makes these voters the only members.
    pub fn voters_payload(&self) -> Bytes {
        let voters = self.voters.iter().map(|voter| voter.raft_id()).collect();
        codec::encode(&config::Membership::new_with_defaults(vec![voters], [])).into()
    }
}

impl Group {
    /// Returns the state after the last applied entry, or `None` if the replica has stopped.
    pub fn capture(&self) -> BoxFuture<'_, Option<Captured>> {
        Box::pin(async move {
            let (reply, captured) = oneshot::channel();
            let request = self.inner.raft.call(|raft| async move {
                raft.external_state_machine_request(move |machine| {
                    reply.send(Captured::of(machine.capture())).ok();
                    ready(()).boxed()
                })
                .await
            });
            request.await.ok()?;
            captured.await.ok()
        })
    }

    /// Holds back other proposals, and appends the command that `encode` makes of the state at the
    /// end of the log. An entry can still come between the two, so the machine must check the
    /// command's index.
    pub fn propose_from_state<'a>(
        &'a self,
        encode: &'a (dyn Fn(Captured) -> Vec<u8> + Sync),
        deadline: Instant,
    ) -> BoxFuture<'a, Outcome> {
        let command = async move {
            let is_idle = |applied| applied == self.log().state().last.map(|last| last.index);
            let mut watermarks = self.watch_watermark();
            while !is_idle(self.watermark().applied) {
                watermarks.changed().await.map_err(|_closed| NotAppended::ShuttingDown)?;
            }
            self.capture().await.map(encode).ok_or(NotAppended::ShuttingDown)
        };
        Box::pin(async move {
            match propose_when_idle(&self.inner, command, deadline).await {
                Ok(queued) => queued.wait(deadline).await,
                Err(reason) => Outcome::NotAppended(reason),
            }
        })
    }
}
