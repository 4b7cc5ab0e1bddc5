//! Keeps a replica from voting as if it never had the entries that its log lacks after a crash.
//!
//! The last sync may have completed although its entries are invalid, and a saved commit position
//! may be ahead of the log. After an accepted loss in a file that all logs share, or in a
//! [stale directory](crate::adapter::generations), any entry may be missing. The replica then votes
//! for no log below those entries, including its own.
//!
//! Invariant: only reports lower that floor, and no timer does: those of all other voters or, if
//! the end is unknown, that of a current leader. Voters that lack the entries and form a majority
//! need no vote of this replica.

use crate::adapter::log_store::blocking;
use crate::group::handle::Group;
use crate::standing::UNKNOWN_END;
use crate::{NodeId, PeerLog};
use futures::future::join_all;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::{Index, Log, Note, Position, Term, codec};
use tokio::time::{sleep, timeout};

/// The first and the longest pause between queries of the other voters.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time that a voter has to respond in one round.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the last entry that a newly opened log may have lost. The result is stored, because
/// openraft overwrites the commit position.
pub(crate) fn detect(log: &Log) -> io::Result<Option<Position>> {
    let stored = log.note(Note::DoubtedEnd)?.map(|row| codec::decode(&row)).transpose()?;
    let doubted =
        log.saved_committed()?.max(stored).filter(|position| Some(*position) > log.state().last);
    if let Some(doubted) = doubted.filter(|it| Some(*it) != stored) {
        log.put_note(Note::DoubtedEnd, &codec::encode(&doubted))?;
    }
    Ok(doubted.max(log.note(Note::UnknownEnd)?.map(|_| UNKNOWN_END)))
}

/// Resolves the doubt with which the log was opened, and one for each detection of a stale
/// directory. Never returns.
pub(crate) async fn resolve_continually(group: Group, doubted: Option<Position>) {
    let replica = &group.inner.replica;
    if let Some(doubted) = doubted {
        Box::pin(resolve(&group, doubted)).await;
    }
    let mut staleness = replica.staleness.clone();
    loop {
        let is_new = |count: &u64| *count > replica.doubted_staleness.load(Ordering::SeqCst);
        let Ok(count) = staleness.wait_for(is_new).await.map(|count| *count) else {
            return std::future::pending().await;
        };
        // A replica that was added after the copy was taken does not know whom to ask.
        while group.members().0.is_empty() {
            sleep(PAUSE_MIN).await;
        }
        replica.set_doubt(Some(UNKNOWN_END), Vec::new());
        replica.doubted_staleness.store(count, Ordering::SeqCst);
        Box::pin(resolve(&group, UNKNOWN_END)).await;
    }
}

/// Lowers the replica's floor to the most recent log of the other voters, until its log has reached
/// the floor.
async fn resolve(group: &Group, doubted: Position) {
    let replica = &group.inner.replica;
    let mut pause = PAUSE_MIN;
    let mut floor = Some(doubted);
    while replica.log.state().last < floor {
        let next = replica.log.state().last.map_or(Index::ZERO, |last| last.index.next());
        let (mut others, _) = group.members();
        others.retain(|node| *node != group.member().node);
        let ask = |node: &NodeId| {
            let peer = PeerLog::new(group.inner.transport.clone(), *node, group.id());
            timeout(REPORT_TIMEOUT, offered_end(peer, next.min(doubted.index)))
        };
        let replies = join_all(others.iter().map(ask)).await;
        let ends: Vec<_> = replies.into_iter().map(|reply| reply.ok().flatten()).collect();
        let silent = others.iter().zip(&ends).filter(|(_, end)| end.is_none());
        let silent: Vec<NodeId> = silent.map(|(node, _)| *node).collect();
        let voted = Term::new(replica.vote_term.load(Ordering::Relaxed));
        let leader = ends.iter().flatten().find(|offer| offer.leads_in >= Some(voted));
        if silent.is_empty() {
            floor = floor.min(ends.iter().flatten().filter_map(|offer| offer.last).max());
        } else if let Some(leader) = leader
            && floor == Some(UNKNOWN_END)
        {
            floor = leader.last;
        }
        replica.set_doubt(floor, silent);
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
    replica.set_doubt(None, Vec::new());
    let log = replica.log.clone();
    let remove = move || log.remove_note(Note::DoubtedEnd).and(log.remove_note(Note::UnknownEnd));
    // If the removal fails, the next start only queries the other voters again.
    drop(blocking(remove).await);
}

struct Offer {
    last: Option<Position>,
    leads_in: Option<Term>,
}

/// Returns the end of a voter's log, or `None` if it does not respond. A stopped voter counts as
/// empty unless it has an intact entry from `from` on, because it has nothing to wait for.
async fn offered_end(peer: PeerLog, from: Index) -> Option<Offer> {
    let (report, _) = peer.report().await?;
    let has_entries = report.running.is_some()
        || report.outline.purged.is_some_and(|purged| purged.index >= from)
        || !peer.read(from..Index::new(u64::MAX)).await?.is_empty();
    let last = report.outline.last().filter(|_| has_entries);
    Some(Offer { last, leads_in: report.running.and_then(|running| running.leads_in) })
}
