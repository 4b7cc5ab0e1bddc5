//! Finds the partitions that have nothing to read, with one call for all that a broker leads.
//!
//! The reply vouches only for quiet partitions. The caller reads every other one by itself, which
//! finds its leader and reports its errors.

use super::{Fetch, ReadSource, Replicas};
use crate::routing::{Call, NotServed, RetrySafety, Serve, Target, plain_messages};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use protocol::api::Isolation;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::partition::{FetchFrom, Freshness, Partition, PartitionRead, StableEnds};
use server_core::stages::{self, Stage};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a call may take to reach its broker, or the broker to confirm its leadership. It is
/// short, because the reads that follow a failure have timeouts of their own.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until one of the partitions is not quiet at its offset.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AwaitReadable {
    positions: Vec<(GroupId, u64)>,
    isolation: Isolation,
    wait: Duration,
}

/// The ends of each partition that the broker leads and that has nothing to read.
#[derive(Debug, Serialize, Deserialize)]
pub struct QuietEnds(Vec<Option<StableEnds>>);

plain_messages!(AwaitReadable, QuietEnds);

impl Call for AwaitReadable {
    type Reply = QuietEnds;
    const KIND: u8 = 118;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        self.wait
    }

    fn without_wait(&self) -> Option<Self> {
        Some(Self { wait: Duration::ZERO, ..self.clone() })
    }
}

/// A fetch that can share a call with those of its leader's other partitions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SharedFetch {
    /// Its index among the fetches of the request.
    pub index: usize,
    group: GroupId,
    offset: u64,
}

impl Replicas {
    /// Groups fetches by their likely leader. Also returns the indexes of those that need a call of
    /// their own.
    pub(crate) fn group_by_leader(
        &self,
        source: ReadSource,
        fetches: &[Fetch],
    ) -> (Vec<Vec<SharedFetch>>, Vec<usize>) {
        let image = self.router.image();
        let share = |index: usize, fetch: &Fetch| {
            let FetchFrom::Offset(offset) = fetch.from else { return None };
            let group = image.partition(&fetch.topic, fetch.partition).ok()?.1.group;
            let leader = self.router.likely_leader(group)?;
            (source == ReadSource::Leader && fetch.freshness == Freshness::Leader)
                .then_some((leader, SharedFetch { index, group, offset }))
        };
        let mut by_leader = BTreeMap::<NodeId, Vec<SharedFetch>>::new();
        let mut alone = Vec::new();
        for (index, fetch) in fetches.iter().enumerate() {
            match share(index, fetch) {
                Some((leader, shared)) => by_leader.entry(leader).or_default().push(shared),
                None => alone.push(index),
            }
        }
        // Read a leader's only partition directly, which takes one call instead of two.
        let (groups, single): (Vec<_>, Vec<_>) =
            by_leader.into_values().partition(|it| it.len() > 1);
        alone.extend(single.into_iter().flatten().map(|shared| shared.index));
        (groups, alone)
    }

    /// Returns an empty read for each fetch that is known to find nothing now.
    pub async fn quiet_reads(
        &self,
        source: ReadSource,
        fetches: &[Fetch],
        isolation: Isolation,
    ) -> Vec<Option<PartitionRead>> {
        let mut reads = vec![None; fetches.len()];
        let calls = self.group_by_leader(source, fetches).0.into_iter();
        let calls = calls.map(|group| self.await_readable(group, isolation, Duration::ZERO));
        for (shared, read) in join_all(calls).await.into_iter().flatten() {
            if let Some(slot) = reads.get_mut(shared.index) {
                *slot = read;
            }
        }
        reads
    }

    /// Waits up to `wait` until one of the fetches in `group`, which share a leader, may find
    /// records. Returns each fetch with an empty read, or with `None` if the fetch may find
    /// records.
    pub(crate) async fn await_readable(
        &self,
        group: Vec<SharedFetch>,
        isolation: Isolation,
        wait: Duration,
    ) -> Vec<(SharedFetch, Option<PartitionRead>)> {
        let positions = group.iter().map(|shared| (shared.group, shared.offset)).collect();
        let ends = async {
            let _permit = self.admission.fetch().ok()?;
            // The call follows the leader of one partition, so a failover ends the wait.
            let first = group.first()?.group;
            let target = {
                let image = self.router.image();
                Target::from_placement(image.name_of(first), image.placement(first)?)
            };
            let call = AwaitReadable { positions, isolation, wait };
            let deadline = Instant::now() + wait + CONFIRM_TIMEOUT;
            Box::pin(self.router.route(self, &target, call, deadline)).await.ok()
        };
        let mut ends = ends.await.map_or_default(|ends| ends.0).into_iter();
        let with_read = |shared: SharedFetch| {
            (shared, ends.next().flatten().map(|ends| PartitionRead::empty(shared.offset, ends)))
        };
        group.into_iter().map(with_read).collect()
    }
}

impl Serve<AwaitReadable> for Replicas {
    async fn serve(
        &self,
        _: &Target,
        AwaitReadable { positions, isolation, wait }: AwaitReadable,
        deadline: Instant,
    ) -> Result<QuietEnds, NotServed> {
        let replicas: Vec<(Option<Partition>, u64)> =
            positions.into_iter().map(|(id, offset)| (self.local_replica(id), offset)).collect();
        let ends = quiet_ends(&replicas, isolation).await;
        if wait.is_zero() || ends.contains(&None) {
            return Ok(QuietEnds(ends));
        }
        let changes = replicas.iter().filter_map(|(replica, offset)| {
            Some(replica.clone()?.wait_for_readable(*offset, isolation))
        });
        let mut changes: FuturesUnordered<_> = changes.collect();
        let stage = stages::begin(Stage::Wait, None);
        let wait = wait.min(deadline.saturating_duration_since(Instant::now()));
        timeout(wait, changes.next()).await.ok();
        drop((stage, changes));
        Ok(QuietEnds(quiet_ends(&replicas, isolation).await))
    }
}

async fn quiet_ends(
    replicas: &[(Option<Partition>, u64)],
    isolation: Isolation,
) -> Vec<Option<StableEnds>> {
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    // These run concurrently, because each may wait for a round of heartbeats.
    join_all(replicas.iter().map(|(replica, offset)| async move {
        let replica = replica.as_ref().filter(|it| it.local_ends().end(isolation) <= *offset)?;
        replica.ends_if_nothing_to_read(*offset, isolation, deadline).await.ok()?
    }))
    .await
}
