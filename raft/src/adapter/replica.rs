//! The state shared by a replica's log store, state machine and group handle.

use crate::adapter::config::StoredMembership;
use crate::adapter::pipeline::Window;
use crate::counters::Counter;
use crate::followers::{FollowerObserver, Followers};
use crate::prompt_commits::PromptCommits;
use crate::{Member, Watermark};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;
use storage::{GroupId, Index, Log, Marker, Position};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Shared by log store, state machine, snapshot builder and supervisor of one replica.
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) log: Log,
    /// Written only by the state machine.
    pub(crate) watermark: watch::Sender<Watermark>,
    /// Whether this replica cannot serve all records from the group's log start on. Written only by
    /// the state machine.
    pub(crate) lacks_log_start: AtomicBool,
    /// The offset below which records are no longer needed. Written only by the state machine.
    pub(crate) released: AtomicU64,
    /// The offset below which other storage has the records, or 0. Written only by the state
    /// machine.
    pub(crate) offloaded: AtomicU64,
    /// The new start of the log after a snapshot marker was installed, until the log is purged up
    /// to it.
    installed_marker: Mutex<Option<Marker>>,
    /// The index up to which the supervisor wants the log purged. The checkpoint at that index
    /// becomes the next snapshot.
    purge_target: Mutex<Option<Index>>,
    /// The indices of the durable checkpoints.
    checkpointed: Mutex<BTreeSet<Index>>,
    /// The voters in the last applied membership.
    voters: RwLock<BTreeSet<u64>>,
    /// The followers' replication progress while this replica is leader.
    pub(crate) followers: Followers,
    /// The index after the last entry that was appended since the replica was opened.
    pub(crate) log_end: watch::Sender<u64>,
    /// The number of appends, of one or more entries each, since the replica was opened.
    pub(crate) appends: Counter,
    /// The latest replication window of each voting follower by Raft id, and when it was recorded.
    windows: Mutex<BTreeMap<u64, (Window, Instant)>>,
    pub(crate) prompt_commits: PromptCommits,
    /// Notified when more of the log may have become purgeable.
    pub(crate) purgeable: Notify,
}

/// How long the window of a follower counts while only other followers respond.
const WINDOW_LIFETIME: Duration = Duration::from_secs(1);
/// Why the locks here are never poisoned.
const UNPOISONED: &str = "no one panics while holding a replica's small locks";

impl Replica {
    pub(crate) fn new(log: Log) -> Self {
        let start = log.first_offset();
        let watermark = Watermark::new(start, start, None);
        Self {
            group: log.group(),
            log,
            watermark: watch::Sender::new(watermark),
            offloaded: AtomicU64::new(0),
            lacks_log_start: AtomicBool::new(false),
            released: AtomicU64::new(0),
            installed_marker: Mutex::default(),
            purge_target: Mutex::default(),
            checkpointed: Mutex::default(),
            voters: RwLock::default(),
            followers: Followers::default(),
            log_end: watch::Sender::new(0),
            appends: Counter::default(),
            windows: Mutex::default(),
            prompt_commits: PromptCommits::default(),
            purgeable: Notify::new(),
        }
    }

    pub(crate) fn update_voters(&self, membership: &StoredMembership) {
        *self.voters.write().expect(UNPOISONED) = membership.voter_ids().collect();
    }

    pub(crate) fn record_window(&self, follower: Member, window: Window, now: Instant) {
        let mut windows = self.windows.lock().expect(UNPOISONED);
        windows.insert(follower.raft_id(), (window, now));
        windows.retain(|_, (_, recorded_at)| now < *recorded_at + WINDOW_LIFETIME);
    }

    /// Returns the largest window of a follower. A commit may have to wait for any of them.
    pub(crate) fn window(&self) -> Window {
        let windows = self.windows.lock().expect(UNPOISONED);
        windows
            .values()
            .map(|(window, _)| *window)
            .max_by_key(|window| window.requests)
            .unwrap_or_default()
    }

    /// Returns whether `member` is a voter.
    pub(crate) fn is_voter(&self, member: Member) -> bool {
        self.voters.read().expect(UNPOISONED).contains(&member.raft_id())
    }

    /// Registers `observer` to be notified as followers store the entry at `index`, which is about
    /// to be appended locally.
    pub(crate) fn observe_followers(&self, index: Index, observer: Arc<dyn FollowerObserver>) {
        let followers = self.voters.read().expect(UNPOISONED).len().saturating_sub(1);
        self.followers.observe(index, followers, observer);
    }

    /// Returns whether the log contains exactly this entry or starts right after it.
    pub(crate) fn log_contains(&self, position: Position) -> io::Result<bool> {
        let state = self.log.state();
        if state.purged.is_some_and(|purged| purged.position == position) {
            return Ok(true);
        }
        Ok(self.log.header(position.index)?.is_some_and(|header| header.position == position))
    }

    pub(crate) fn install(&self, marker: Marker) {
        *self.installed_marker.lock().expect(UNPOISONED) = Some(marker);
    }

    /// Removes and returns the installed marker if it is at `index`.
    pub(crate) fn take_installed(&self, index: Index) -> Option<Marker> {
        let mut installed = self.installed_marker.lock().expect(UNPOISONED);
        installed.take_if(|marker| marker.position.index == index)
    }

    pub(crate) fn set_purge_target(&self, upto: Index) {
        *self.purge_target.lock().expect(UNPOISONED) = Some(upto);
    }

    pub(crate) fn purge_target(&self) -> Option<Index> {
        *self.purge_target.lock().expect(UNPOISONED)
    }

    /// Records a completed purge and clears the purge target, unless the target has advanced in the
    /// meantime.
    pub(crate) fn record_purge(&self, upto: Index) {
        self.purge_target.lock().expect(UNPOISONED).take_if(|target| *target <= upto);
        self.checkpointed.lock().expect(UNPOISONED).retain(|index| *index >= upto);
    }

    pub(crate) fn record_checkpoint(&self, index: Index) {
        self.checkpointed.lock().expect(UNPOISONED).insert(index);
        self.purgeable.notify_one();
    }

    pub(crate) fn checkpoints(&self) -> BTreeSet<Index> {
        self.checkpointed.lock().expect(UNPOISONED).clone()
    }
}
