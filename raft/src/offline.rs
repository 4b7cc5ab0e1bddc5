//! Operations on the log of a closed group: reading its membership and last vote, and forcing one
//! replica to continue alone after the quorum is permanently lost.

use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config;
use crate::{Member, Membership};
use protocol::api::RECOVERY_EPOCH_STEP;
use std::io;
use std::sync::mpsc;
use storage::{Entry, EntryKind, Index, Log, Marker, Offset, Position, StoredEntry, Term};

/// The number of entry headers read at a time.
const HEADERS_PER_READ: u64 = 4096;

/// The last vote that a replica cast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastVote {
    /// The term of the vote.
    pub term: Term,
    /// The member that received the vote.
    pub member: Member,
}

/// Returns the newest membership in a log, which is empty if the log has none yet.
pub fn read_membership(log: &Log) -> io::Result<Membership> {
    let state = log.state();
    let first = state.purged.map_or(Index::ZERO, |purged| purged.first_kept());
    let mut end = state.last.map_or(first, |last| last.index.next());
    while end > first {
        let start = first.max(Index::new(end.get().saturating_sub(HEADERS_PER_READ)));
        if let Some(entry) = last_membership(log, start, end)? {
            let stored: config::Membership = storage::codec::decode(&entry.payload)?;
            return Ok(Membership::from_raft(&stored));
        }
        end = start;
    }
    let Some((_, newest)) = log.last_checkpoint()? else { return Ok(Membership::default()) };
    Ok(Membership::from_raft(Checkpoint::decode(&newest)?.membership.membership()))
}

fn last_membership(log: &Log, start: Index, end: Index) -> io::Result<Option<StoredEntry>> {
    let mut next = start;
    let mut found = None;
    while next < end {
        let headers =
            log.headers(next..end, usize::try_from(HEADERS_PER_READ).unwrap_or(usize::MAX))?;
        let Some(last) = headers.last() else { break };
        next = last.position.index.next();
        found = headers.into_iter().rfind(|header| header.kind == EntryKind::Membership).or(found);
    }
    let Some(index) = found.map(|header| header.position.index) else { return Ok(None) };
    Ok(log.entries(index..index.next(), 1)?.pop())
}

/// Returns the last vote stored in a log.
pub fn read_vote(log: &Log) -> io::Result<Option<LastVote>> {
    decode_vote(log.vote()?)
}

/// Returns the last vote of a replica whose log need not open.
pub fn stored_vote(
    store: &storage::Store,
    group: storage::GroupId,
) -> io::Result<Option<LastVote>> {
    decode_vote(store.state().get(storage::Table::Votes, &group.get().to_be_bytes())?)
}

fn decode_vote(row: Option<Vec<u8>>) -> io::Result<Option<LastVote>> {
    let Some(bytes) = row else { return Ok(None) };
    let vote: config::Vote = storage::codec::decode(&bytes)?;
    let leader = vote.leader_id();
    Ok(Some(LastVote {
        term: Term::new(leader.term),
        member: Member::from_raft_id(leader.voted_for),
    }))
}

/// Bootstraps a new group by writing its initial membership. Every voter writes the same entry.
/// Returns whether the replica is new; one that has voted but has an empty log has lost its
/// entries.
pub(crate) fn bootstrap(log: &Log, voters: &[Member]) -> io::Result<bool> {
    if log.state().last.is_some() {
        return Ok(false);
    }
    let voters = voters.iter().map(|voter| voter.raft_id()).collect();
    let membership = config::Membership::new_with_defaults(vec![voters], []);
    let payload = storage::codec::encode(&membership).into();
    let position = Position::new(Term::ZERO, Index::ZERO);
    append(log, vec![Entry { position, kind: EntryKind::Membership, payload }])?;
    Ok(log.vote()?.is_none())
}

/// Forces `member` to be the only member of its group, without the consent of the others, and then
/// appends `commands`. Acknowledged entries that this replica lacks are lost, so use this only for
/// a group that has permanently lost its quorum.
///
/// The group must not be open. If the log already lists `member` and there are no commands, the
/// takeover was done before and the log is left unchanged.
pub fn take_over(log: &Log, member: Member, commands: Vec<Vec<u8>>) -> io::Result<()> {
    if read_membership(log)?.contains(&member) && commands.is_empty() {
        return Ok(());
    }
    lead_alone(log, member, commands)
}

fn lead_alone(log: &Log, member: Member, commands: Vec<Vec<u8>>) -> io::Result<()> {
    let state = log.state();
    let voted_term = read_vote(log)?.map_or(Term::ZERO, |vote| vote.term);
    // The lost replicas may have written in terms that this one never saw. Reusing one would give
    // two different records the same epoch and offset, and readers could not detect the truncation.
    let newest_term = voted_term.max(state.last.map_or(Term::ZERO, |last| last.term));
    let term = Term::new(newest_term.get() + 2 * RECOVERY_EPOCH_STEP);
    // Save the vote first: no entry may have a later term than the vote.
    let vote = config::Vote::new_committed(term.get(), member.raft_id());
    let (done, saved) = mpsc::channel();
    log.save_vote(storage::codec::encode(&vote), Box::new(move |result| drop(done.send(result))))?;
    wait(log, &saved)?;
    let sole_member = [member.raft_id()].into();
    let sole_member = config::Membership::new_with_defaults(vec![sole_member], []);
    let membership = (EntryKind::Membership, storage::codec::encode(&sole_member));
    let commands = commands.into_iter().map(|command| (EntryKind::Command, command));
    let first = state.last.map_or(Index::ZERO, |last| last.index.next());
    let entries = (first.get()..).zip([membership].into_iter().chain(commands));
    let entry = |(index, (kind, payload)): (u64, (EntryKind, Vec<u8>))| Entry {
        position: Position::new(term, Index::new(index)),
        kind,
        payload: payload.into(),
    };
    append(log, entries.map(entry).collect())?;
    log.sync()
}

/// Returns the last entry that a stored checkpoint covers.
pub fn checkpoint_position(checkpoint: &[u8]) -> io::Result<Option<Position>> {
    Ok(Checkpoint::decode(checkpoint)?.at)
}

/// Starts an empty log of commands from the state `machine` as of `at`, with `member` as its only
/// member.
pub fn start_from(log: &Log, member: Member, at: Position, machine: Vec<u8>) -> io::Result<()> {
    let sole_member = config::Membership::new_with_defaults(vec![[member.raft_id()].into()], []);
    let membership = config::StoredMembership::new(Some(config::log_id(at)), sole_member);
    let next_offset = Offset::ZERO;
    let checkpoint =
        Checkpoint { at: Some(at), membership, log_start: next_offset, next_offset, machine };
    log.put_checkpoint(at, &checkpoint.encode())?;
    log.purge(Marker { position: at, next_offset })?;
    lead_alone(log, member, Vec::new())
}

/// Appends entries and returns once they count as flushed under the log's flush policy.
fn append(log: &Log, entries: Vec<Entry>) -> io::Result<()> {
    let (done, appended) = mpsc::channel();
    log.append(entries, Box::new(move |result| drop(done.send(result))))?;
    wait(log, &appended)
}

/// Waits until the log has completed its queued work, and returns the result sent on `done`.
fn wait(log: &Log, done: &mpsc::Receiver<io::Result<()>>) -> io::Result<()> {
    log.run_pending();
    done.recv().map_err(io::Error::other)?
}
