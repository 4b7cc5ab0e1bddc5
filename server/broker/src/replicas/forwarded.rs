//! The memory of reads that another broker may serve.
//!
//! Only that broker can plan the read. This one cannot hold a reservation meanwhile, because a long
//! poll or a dead leader would keep it from other readers. It therefore asks for no more than its
//! share, and counts the reply when it arrives. If the reply does not fit, it is dropped, and
//! requested again once the read has waited for its turn.

use super::{FetchBatches, Replicas};
use crate::routing::Target;
use server_core::error::{Error, ErrorKind};
use server_core::memory::{ReadMemory, attach, memory_of};
use server_core::partition::{FetchFrom, PartitionRead};
use tokio::time::Instant;

/// The memory that the reply to a forwarded read may use.
#[derive(Clone, Copy)]
pub(super) enum Share {
    InTurn(usize),
    /// Other reads are waiting for memory. Only a small reply, such as that to a live consumer, may
    /// overtake them.
    Overtaking,
}

impl Share {
    pub(super) fn limit(self, call: FetchBatches) -> FetchBatches {
        let bytes = match self {
            Self::InTurn(bytes) => bytes,
            Self::Overtaking => ReadMemory::SMALL_BYTES_MAX / 2,
        };
        FetchBatches {
            bytes_max: call.bytes_max.min(u64::try_from(bytes).unwrap_or(u64::MAX)),
            ..call
        }
    }
}

impl Replicas {
    /// Reads from the leader with `send`, and waits for memory on both brokers until `deadline`.
    pub(super) async fn read_within_memory<F: Future<Output = Result<PartitionRead, Error>>>(
        &self,
        target: &Target,
        mut call: FetchBatches,
        deadline: Instant,
        send: impl Fn(FetchBatches) -> F,
    ) -> Result<PartitionRead, Error> {
        let id = self.router.id();
        let wait_until = Instant::now() + call.wait;
        // The largest batch of a reply that was dropped.
        let mut dropped = None;
        loop {
            let is_local = self.router.leader_of(target.group).is_some_and(|(node, _)| node == id);
            let share = match dropped {
                Some(least) if !is_local => {
                    let reserved =
                        self.memory.reads.reserve(least, wanted_bytes(&call).max(least)).await;
                    reserved.map(|it| Share::InTurn(it.bytes()))
                }
                None if !is_local => Some(self.current_share(&call)),
                _ => Some(Share::InTurn(usize::MAX)),
            };
            if let Some(share) = share {
                let sent_at = Instant::now();
                match send(share.limit(call)).await {
                    Ok(mut read) => {
                        if read.tail.leader == id || self.admit_reply(&call, share, &mut read) {
                            return Ok(read);
                        }
                        dropped = read.batches.iter().map(|it| it.bytes().len()).max();
                        if call.from != FetchFrom::Earliest {
                            call.from = FetchFrom::Offset(read.from);
                        }
                    }
                    // Retry after the leader has waited for memory in vain. Do not retry `latest`,
                    // because resolving it again would skip records.
                    Err(error)
                        if error.kind == ErrorKind::Busy
                            && sent_at.elapsed() >= ReadMemory::WAIT_MAX
                            && call.from != FetchFrom::Latest => {}
                    Err(error) => return Err(error),
                }
            }
            if Instant::now() + ReadMemory::WAIT_MAX >= deadline {
                return Err(ReadMemory::timed_out(&target.name));
            }
            call.wait = wait_until.saturating_duration_since(Instant::now());
        }
    }

    pub(super) fn current_share(&self, call: &FetchBatches) -> Share {
        let reserved = self.memory.reads.try_reserve(1, wanted_bytes(call));
        reserved.map_or(Share::Overtaking, |it| Share::InTurn(it.bytes()))
    }

    /// Counts the batches of another broker's reply, and returns whether they fit.
    pub(super) fn admit_reply(
        &self,
        call: &FetchBatches,
        share: Share,
        read: &mut PartitionRead,
    ) -> bool {
        let batches = &mut read.fetched.batches;
        if call.bytes_max == 0 || batches.is_empty() {
            batches.clear();
            return true;
        }
        let bytes = memory_of(batches);
        let reservation = match share {
            Share::InTurn(_) => self.memory.reads.admit(bytes),
            Share::Overtaking => self.memory.reads.try_reserve(bytes, bytes),
        };
        let Some(reservation) = reservation else { return false };
        attach(batches, vec![reservation]);
        true
    }
}

fn wanted_bytes(call: &FetchBatches) -> usize {
    usize::try_from(call.bytes_max).unwrap_or(usize::MAX)
}
