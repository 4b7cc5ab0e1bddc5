//! The state shared by a replica's log store, state machine and group handle.

use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{StoredMembership, Vote};
use crate::adapter::differences::Differences;
use crate::adapter::full_followers::FullFollowers;
use crate::adapter::gap::{FollowerGaps, Gap};
use crate::adapter::pipeline::Window;
use crate::adapter::promotion::Promotions;
use crate::followers::{FollowerObserver, Followers};
use crate::prompt_commits::PromptCommits;
use crate::standing::{Flaw, Standing, UNKNOWN_END};
use crate::{Machine, Member, NodeId, Watermark};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;
use storage::{GroupId, Index, Log, Marker, Note, Offset, Position, surplus_checkpoints};
use thread_safe::ThreadSafe;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Shared by log store, state machine, snapshot builder and supervisor of one replica.
#[derive(ThreadSafe)]
pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) log: Log,
    /// Written only by the state machine.
    pub(crate) watermark: watch::Sender<Watermark>,
    pub(crate) gap: Gap,
    pub(crate) follower_gaps: FollowerGaps,
    pub(crate) differences: watch::Sender<Differences>,
    /// Held while the differences are stored, so that the newest revision is written last.
    storing_differences: Mutex<()>,
    /// The offset below which records are no longer needed. Written only by the state machine.
    pub(crate) released: AtomicU64,
    /// The first index that must not be purged, or `u64::MAX`. The state machine writes it before
    /// the watermark.
    pub(crate) first_retained: AtomicU64,
    /// The offset below which other storage has the records, or 0. Written only by the state
    /// machine.
    pub(crate) offloaded: AtomicU64,
    /// The new start of the log after a snapshot marker was installed, until the log is purged up
    /// to it.
    installed_marker: Mutex<Option<Marker>>,
    checkpoints: Mutex<Checkpoints>,
    /// A detached machine in its initial state, from which those for replays are made.
    prototype: Mutex<Option<Box<dyn Machine>>>,
    /// The voters in the last applied membership.
    voters: RwLock<BTreeSet<u64>>,
    /// The same voters by configuration. A joint membership has two.
    voter_sets: RwLock<Vec<Vec<Member>>>,
    /// The term of the newest vote. It is raised before that vote is stored.
    pub(crate) vote_term: AtomicU64,
    /// The followers' replication progress while this replica is leader.
    pub(crate) followers: Followers,
    /// The followers that refuse records while this replica is leader.
    pub(crate) full_followers: FullFollowers,
    pub(crate) promotions: Promotions,
    /// The index after the last entry that was appended since the replica was opened.
    pub(crate) log_end: watch::Sender<u64>,
    /// The latest replication window of each voting follower by Raft id, and when it was recorded.
    windows: Mutex<BTreeMap<u64, (Window, Instant)>>,
    pub(crate) prompt_commits: PromptCommits,
    /// Notified when more of the log may have become purgeable.
    pub(crate) purgeable: Notify,
    /// Whether the core waits for its vote to become durable. It handles no message until then.
    pub(crate) is_saving_vote: AtomicBool,
    /// Whether the core stopped at damage, which may have been repaired since.
    pub(crate) is_stopped_by_damage: AtomicBool,
    /// The position below which this replica accepts no log in an election, including its own,
    /// because it has lost entries that it may have acknowledged.
    floor: Option<Position>,
    /// A further floor, while a [doubt](crate::doubt) about the end of the log lasts, and the
    /// voters that have not reported.
    doubt: Mutex<(Option<Position>, Vec<NodeId>)>,
    /// The number of times that the directory was found to be [stale](crate::adapter::generations).
    pub(crate) staleness: watch::Receiver<u64>,
    /// How many of those have become a doubt, or do not concern this log.
    pub(crate) doubted_staleness: AtomicU64,
}

/// The durable checkpoints of a replica. One lock covers both fields, so that the checkpoint at the
/// purge target is never removed.
#[derive(Default)]
struct Checkpoints {
    sizes: BTreeMap<Index, u64>,
    /// The index up to which the log should be purged. The checkpoint at that index becomes the
    /// next snapshot.
    purge_target: Option<Index>,
}

/// How long the window of a follower counts while only other followers respond.
const WINDOW_LIFETIME: Duration = Duration::from_secs(1);
/// Why the locks here are never poisoned.
const UNPOISONED: &str = "no one panics while holding a replica's small locks";

impl Replica {
    pub(crate) fn new(log: Log) -> Self {
        let watermark = Watermark::new(Offset::ZERO, Offset::ZERO, None);
        Self {
            group: log.group(),
            log,
            watermark: watch::Sender::new(watermark),
            offloaded: AtomicU64::new(0),
            gap: Gap::default(),
            follower_gaps: FollowerGaps::default(),
            differences: watch::Sender::default(),
            storing_differences: Mutex::default(),
            released: AtomicU64::new(0),
            first_retained: AtomicU64::new(u64::MAX),
            installed_marker: Mutex::default(),
            checkpoints: Mutex::default(),
            prototype: Mutex::default(),
            full_followers: FullFollowers::default(),
            promotions: Promotions::default(),
            voters: RwLock::default(),
            voter_sets: RwLock::default(),
            vote_term: AtomicU64::new(0),
            followers: Followers::default(),
            log_end: watch::Sender::new(0),
            windows: Mutex::default(),
            prompt_commits: PromptCommits::default(),
            purgeable: Notify::new(),
            is_saving_vote: AtomicBool::new(false),
            is_stopped_by_damage: AtomicBool::new(false),
            floor: None,
            doubt: Mutex::default(),
            staleness: watch::channel(0).1,
            doubted_staleness: AtomicU64::new(0),
        }
    }

    /// Creates the replica of a log with its stored floor. Blocks on the disk.
    pub(crate) fn load(
        log: Log,
        (staleness, unrelated): (watch::Receiver<u64>, u64),
    ) -> io::Result<Self> {
        let doubted_staleness = AtomicU64::new(unrelated);
        let floor = log.note(Note::VoteFloor)?.map(|row| storage::codec::decode(&row));
        Ok(Self { floor: floor.transpose()?, staleness, doubted_staleness, ..Self::new(log) })
    }

    /// Returns the floor while the log is below it. An entry of a later term, as from a new leader
    /// or a recovery, is always above it.
    pub(crate) fn unreached_floor(&self) -> Option<Position> {
        if *self.staleness.borrow() > self.doubted_staleness.load(Ordering::SeqCst) {
            return Some(UNKNOWN_END);
        }
        let doubted = self.doubt.lock().expect(UNPOISONED).0;
        self.floor.max(doubted).filter(|floor| self.log.state().last < Some(*floor))
    }

    /// Returns the part of the replica's standing that decides elections.
    pub(crate) fn election_standing(&self) -> Standing {
        Standing::of(self.unreached_floor().map(Flaw::BelowFloor))
    }

    /// Returns the unreached floor without the part that a doubt adds.
    pub(crate) fn unreached_stored_floor(&self) -> Option<Position> {
        self.floor.filter(|floor| self.log.state().last < Some(*floor))
    }

    pub(crate) fn set_doubt(&self, floor: Option<Position>, silent: Vec<NodeId>) {
        *self.doubt.lock().expect(UNPOISONED) = (floor, silent);
    }

    /// Returns the voters that have not reported since the replica's log became doubtful.
    pub(crate) fn silent_voters(&self) -> Vec<NodeId> {
        self.doubt.lock().expect(UNPOISONED).1.clone()
    }

    /// Verifies the sealed entries that are not applied yet, so that a replica does not win an
    /// election only to stop at them. Blocks on the disk.
    pub(crate) fn verify_unapplied(&self) -> io::Result<()> {
        if storage::planted!(AppliedPastHole) {
            return Ok(());
        }
        let next = self.watermark.borrow().applied.map_or(Index::ZERO, Index::next);
        let end = self.log.sealed_from(next).last().map_or(next, |last| last.next());
        self.log.verify(next..end)
    }

    /// Makes the current differences durable. Blocks on the disk.
    pub(crate) fn store_differences(&self) -> io::Result<()> {
        let _storing = self.storing_differences.lock().expect(UNPOISONED);
        let row = storage::codec::encode(&*self.differences.borrow());
        self.log.put_note(Note::Differences, &row)
    }

    pub(crate) fn update_voters(&self, membership: &StoredMembership) {
        *self.voters.write().expect(UNPOISONED) = membership.voter_ids().collect();
        let sets = membership.membership().get_joint_config().iter();
        let sets = sets.map(|voters| voters.iter().copied().map(Member::from_raft_id).collect());
        *self.voter_sets.write().expect(UNPOISONED) = sets.collect();
    }

    pub(crate) fn voter_sets(&self) -> Vec<Vec<Member>> {
        self.voter_sets.read().expect(UNPOISONED).clone()
    }

    pub(crate) fn record_vote(&self, vote: &Vote) {
        self.vote_term.fetch_max(vote.leader_id().term, Ordering::SeqCst);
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

    pub(crate) fn voters(&self) -> Vec<Member> {
        self.voters.read().expect(UNPOISONED).iter().copied().map(Member::from_raft_id).collect()
    }

    /// Returns the number of voters.
    pub(crate) fn voter_count(&self) -> usize {
        self.voters.read().expect(UNPOISONED).len()
    }

    /// Returns the offset below which this replica's own entries have released the records.
    pub(crate) fn released_by_entries(&self) -> Offset {
        let log_start = self.watermark.borrow().log_start;
        let released = Offset::new(self.released.load(Ordering::Acquire));
        released.min(log_start).max(Offset::new(self.offloaded.load(Ordering::Acquire)))
    }

    /// Lets the log be purged up to `below`, although the entries that allow it have not arrived.
    /// Until they do, the replica lacks the start of its log, as it does after a snapshot.
    pub(crate) fn release_early(&self, below: Offset) {
        if below > self.released_by_entries().max(self.gap.released_by_leader()) {
            self.gap.release_early(below);
            self.purgeable.notify_one();
        }
    }

    pub(crate) fn install(&self, marker: Marker) {
        *self.installed_marker.lock().expect(UNPOISONED) = Some(marker);
    }

    /// Removes and returns the installed marker if it is at `index`.
    pub(crate) fn take_installed(&self, index: Index) -> Option<Marker> {
        let mut installed = self.installed_marker.lock().expect(UNPOISONED);
        installed.take_if(|marker| marker.position.index == index)
    }

    pub(crate) fn set_prototype(&self, machine: Option<Box<dyn Machine>>) {
        *self.prototype.lock().expect(UNPOISONED) = machine;
    }

    /// Returns whether a missing checkpoint can be computed from the log.
    pub(crate) fn can_replay(&self) -> bool {
        self.prototype.lock().expect(UNPOISONED).is_some()
    }

    /// Returns a new machine for a replay.
    pub(crate) fn detached_machine(&self) -> Option<Box<dyn Machine>> {
        self.prototype.lock().expect(UNPOISONED).as_ref()?.detached()
    }

    /// Asks for the log to be purged up to a checkpoint. Returns false if that was just removed.
    pub(crate) fn set_purge_target(&self, upto: Index) -> bool {
        let mut checkpoints = self.lock_checkpoints();
        let is_stored = checkpoints.sizes.contains_key(&upto);
        if is_stored {
            checkpoints.purge_target = Some(upto);
        }
        is_stored
    }

    pub(crate) fn purge_target(&self) -> Option<Index> {
        self.lock_checkpoints().purge_target
    }

    /// Records a completed purge and clears the purge target, unless the target has advanced in the
    /// meantime.
    pub(crate) fn record_purge(&self, upto: Index) {
        let mut checkpoints = self.lock_checkpoints();
        checkpoints.purge_target.take_if(|target| *target <= upto);
        checkpoints.sizes.retain(|index, _| *index >= upto);
        self.purgeable.notify_one();
    }

    /// Returns the indices of the durable checkpoints.
    pub(crate) fn checkpoints(&self) -> BTreeSet<Index> {
        self.lock_checkpoints().sizes.keys().copied().collect()
    }

    /// Lists the stored checkpoints that match the log, and returns the newest complete one.
    pub(crate) fn recover_checkpoints(&self) -> io::Result<Option<Checkpoint>> {
        let purged = self.log.state().purged.map(|marker| marker.position);
        let terms = self.log.terms();
        // The terms tell whether the log has an entry, without opening its segment.
        let is_in_log = |position: Position| {
            let covering = terms.get(terms.partition_point(|(_, last)| *last < position.index));
            Some(position.index) > purged.map(|purged| purged.index)
                && covering.is_some_and(|(term, _)| *term == position.term)
        };
        let mut sizes = self.log.checkpoint_sizes()?;
        sizes.retain(|(position, _)| Some(*position) == purged || is_in_log(*position));
        self.lock_checkpoints().sizes = sizes.iter().map(|(at, size)| (at.index, *size)).collect();
        let mut newest_first = sizes.iter().rev();
        let newest = newest_first.find_map(|(at, _)| self.load_checkpoint(at.index).transpose());
        self.drop_surplus_checkpoints()?;
        self.purgeable.notify_one();
        newest.transpose()
    }

    /// Reads the checkpoint at `index`. One that is incomplete is no longer listed afterwards.
    pub(crate) fn load_checkpoint(&self, index: Index) -> io::Result<Option<Checkpoint>> {
        let Some((_, bytes)) = self.log.checkpoint(index)? else {
            self.lock_checkpoints().sizes.remove(&index);
            return Ok(None);
        };
        Checkpoint::decode(&bytes).map(Some)
    }

    /// Makes an encoded checkpoint durable, and removes those that it has made unnecessary.
    pub(crate) fn store_checkpoint(&self, position: Position, bytes: &[u8]) -> io::Result<()> {
        self.log.put_checkpoint(position, bytes)?;
        let size = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        self.lock_checkpoints().sizes.insert(position.index, size);
        self.drop_surplus_checkpoints()?;
        self.purgeable.notify_one();
        Ok(())
    }

    fn drop_surplus_checkpoints(&self) -> io::Result<()> {
        let surplus = {
            let mut checkpoints = self.lock_checkpoints();
            // Read the purge point under this lock. A purge clears its target under the same lock
            // after it has changed the log, so one of the two always shows the purge.
            let purged = self.log.state().purged.map(|marker| marker.position.index);
            let surplus =
                surplus_checkpoints(&checkpoints.sizes, purged.max(checkpoints.purge_target));
            for index in &surplus {
                checkpoints.sizes.remove(index);
            }
            surplus
        };
        surplus.into_iter().try_for_each(|index| self.log.drop_checkpoint(index))
    }

    fn lock_checkpoints(&self) -> MutexGuard<'_, Checkpoints> {
        self.checkpoints.lock().expect(UNPOISONED)
    }
}
