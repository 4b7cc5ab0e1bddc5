//! Share sessions (KIP-932): the partitions that a share consumer reads on this node, and the
//! records that it holds.
//!
//! ```text
//!   epoch  0     opens a session, or restarts it with its locks
//!   epoch  1 …   continues it; each request has the next epoch
//!   epoch -1     closes it
//! ```
//!
//! A session also ends with the connection that opened it, although any connection of the same user
//! may continue it. Its records are released once it has ended and its last request has finished.

use parking_lot::Mutex;
use protocol::kafka::ErrorCode;
use raft::GroupId;
use server_broker::QueueLeader;
use server_core::client_limits::{Budget, MemoryReservation};
use server_core::coordinator::{GroupName, MemberId};
use server_core::queue::Holder;
use server_core::security::UserName;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

/// The maximum number of share sessions on a node.
const SESSIONS_MAX: usize = 10_000;
/// The maximum number of open share sessions of one connection. A client needs one.
const SESSIONS_PER_CONNECTION_MAX: usize = 8;
/// The maximum number of partitions in a share session.
const SESSION_PARTITIONS_MAX: usize = 20_000;
/// The estimated memory of a session without its partitions.
const SESSION_BYTES: usize = 2048;
/// The estimated memory of one partition in a session.
const PARTITION_BYTES: usize = 80;

pub(super) const OPEN_EPOCH: i32 = 0;
pub(super) const CLOSE_EPOCH: i32 = -1;

/// A partition by topic id and index.
pub(super) type PartitionKey = (Uuid, i32);

/// The error code and message of a rejected request.
type SessionError = (ErrorCode, String);

/// Identifies a session. With the user in the key, knowing a member id gives no access to another
/// user's records.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionKey {
    pub(super) group: GroupName,
    pub(super) member: MemberId,
    pub(super) user: UserName,
}

/// The share sessions of a node.
#[derive(Default)]
pub(super) struct SessionTable {
    sessions: Mutex<BTreeMap<SessionKey, Session>>,
    connections: AtomicU64,
}

struct Session {
    connection: u64,
    next_epoch: i32,
    view: SessionView,
    reservation: MemoryReservation,
    _end: DropGuard,
}

/// A session as one request sees it.
#[derive(Clone)]
pub(super) struct SessionView {
    pub(super) partitions: Arc<BTreeSet<PartitionKey>>,
    pub(super) locks: Arc<SessionLocks>,
    /// Cancelled when the session is closed or restarted.
    pub(super) ended: CancellationToken,
}

/// The record locks of a session. Dropping this releases them.
pub(super) struct SessionLocks {
    pub(super) holder: Holder,
    /// The leaders that have delivered records to the session.
    leaders: Mutex<BTreeMap<GroupId, Weak<QueueLeader>>>,
    fetches: AtomicUsize,
}

impl SessionLocks {
    fn new() -> Self {
        Self {
            holder: Holder::Session(rand::random()),
            leaders: Mutex::default(),
            fetches: AtomicUsize::new(rand::random::<u16>().into()),
        }
    }

    /// Records that the session holds locks of `leader`.
    pub(super) fn track(&self, leader: &Arc<QueueLeader>) {
        let mut leaders = self.leaders.lock();
        if leaders.insert(leader.group(), Arc::downgrade(leader)).is_none() {
            leaders.retain(|_, leader| leader.strong_count() > 0);
        }
    }

    /// Returns consecutive numbers, which select the partition that a fetch reads first.
    pub(super) fn next_turn(&self) -> usize {
        self.fetches.fetch_add(1, Ordering::Relaxed)
    }
}

impl Drop for SessionLocks {
    fn drop(&mut self) {
        for leader in self.leaders.get_mut().values().filter_map(Weak::upgrade) {
            leader.release_all(self.holder);
        }
    }
}

/// One connection's access to the sessions. Dropping it ends those that the connection has opened.
pub(super) struct ShareSessions {
    table: Arc<SessionTable>,
    connection: u64,
    opened: Mutex<Vec<SessionKey>>,
}

impl ShareSessions {
    pub(super) fn new(table: &Arc<SessionTable>) -> Self {
        let connection = table.connections.fetch_add(1, Ordering::Relaxed);
        Self { table: Arc::clone(table), connection, opened: Mutex::default() }
    }

    /// Opens or restarts a session, which then expects [`OPEN_EPOCH`]. Its memory is charged to
    /// `budget`.
    pub(super) fn open(&self, key: &SessionKey, budget: &Budget) -> Result<(), SessionError> {
        let mut sessions = self.table.sessions.lock();
        let mut opened = self.opened.lock();
        opened.retain(|it| it != key && self.owns(sessions.get(it)));
        if opened.len() >= SESSIONS_PER_CONNECTION_MAX {
            return Err(over_limit(SESSIONS_PER_CONNECTION_MAX, "share sessions per connection"));
        }
        let locks = sessions.remove(key).map(|previous| previous.view.locks);
        if sessions.len() >= SESSIONS_MAX {
            return Err(over_limit(SESSIONS_MAX, "share sessions per node"));
        }
        let locks = locks.unwrap_or_else(|| Arc::new(SessionLocks::new()));
        let ended = CancellationToken::new();
        let session = Session {
            connection: self.connection,
            next_epoch: OPEN_EPOCH,
            view: SessionView { partitions: Arc::default(), locks, ended: ended.clone() },
            reservation: budget.reservation(),
            _end: ended.drop_guard(),
        };
        sessions.insert(key.clone(), session);
        opened.push(key.clone());
        Ok(())
    }

    /// Checks the epoch of a request and applies its changes to the partitions. A session that
    /// exceeds a limit ends.
    pub(super) fn advance(
        &self,
        key: &SessionKey,
        epoch: i32,
        added: &[PartitionKey],
        forgotten: &[PartitionKey],
    ) -> Result<SessionView, SessionError> {
        let mut sessions = self.table.sessions.lock();
        let session = sessions.get_mut(key).ok_or_else(|| {
            let message = format!("member {} has no share session on this broker", key.member);
            (ErrorCode::SHARE_SESSION_NOT_FOUND, message)
        })?;
        if epoch != CLOSE_EPOCH && epoch != session.next_epoch {
            let message =
                format!("the share session expects epoch {}, not {epoch}", session.next_epoch);
            return Err((ErrorCode::INVALID_SHARE_SESSION_EPOCH, message));
        }
        session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        let result = session.update(added, forgotten);
        let view = session.view.clone();
        if epoch == CLOSE_EPOCH || result.is_err() {
            sessions.remove(key);
        }
        drop(sessions);
        result.map(|()| view)
    }

    fn owns(&self, session: Option<&Session>) -> bool {
        session.is_some_and(|session| session.connection == self.connection)
    }
}

impl Drop for ShareSessions {
    fn drop(&mut self) {
        for key in std::mem::take(self.opened.get_mut()) {
            let mut sessions = self.table.sessions.lock();
            let _ended = self.owns(sessions.get(&key)).then(|| sessions.remove(&key));
            // Other sessions need not wait while the records are released.
            drop(sessions);
        }
    }
}

impl Session {
    fn update(
        &mut self,
        added: &[PartitionKey],
        forgotten: &[PartitionKey],
    ) -> Result<(), SessionError> {
        let partitions = Arc::make_mut(&mut self.view.partitions);
        partitions.extend(added);
        for partition in forgotten {
            partitions.remove(partition);
        }
        if partitions.len() > SESSION_PARTITIONS_MAX {
            return Err(over_limit(SESSION_PARTITIONS_MAX, "partitions per share session"));
        }
        let reserved = self.reservation.grow_to(SESSION_BYTES + partitions.len() * PARTITION_BYTES);
        reserved.map_err(|error| (ErrorCode::SHARE_SESSION_LIMIT_REACHED, error.message))
    }
}

fn over_limit(limit: usize, what: &str) -> SessionError {
    (ErrorCode::SHARE_SESSION_LIMIT_REACHED, format!("the limit is {limit} {what}"))
}
