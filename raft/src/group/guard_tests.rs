//! Tests of message validation, with one case per rule.

use super::*;
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{ProposedData, StoredMembership};
use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::{Compression, Record};
use storage::{Index, Offset, Position, Term};

fn id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

/// Returns a guard for a message from node 2 to a replica in term 5 that has committed entry 4.10.
fn guard() -> MessageValidator {
    MessageValidator {
        from: NodeId(2),
        sender: SenderMembership::Member,
        vote: Vote::new_committed(5, 2),
        committed: Some(id(4, 10)),
    }
}

fn why(checked: Result<(), Breach>) -> String {
    checked.err().map(|breach| breach.0).unwrap_or_default()
}

#[test]
fn vote_must_match_its_sender_and_sender_must_be_a_member() {
    assert_eq!(guard().check_vote(&Vote::new(6, 2)), Ok(()));
    assert_eq!(
        why(guard().check_vote(&Vote::new(6, 3))),
        "node 2 sent a message on behalf of node 3"
    );
    let stranger = MessageValidator { sender: SenderMembership::Stranger, ..guard() };
    assert_eq!(why(stranger.check_vote(&Vote::new(6, 2))), "node 2 is not a member of the group");
    // The sender was removed while it was leader, and this replica has not committed the removal yet.
    assert_eq!(stranger.check_vote(&Vote::new_committed(5, 2)), Ok(()));
    assert!(!stranger.is_from_removed(&Vote::new(6, 2)));
    let removed = MessageValidator { sender: SenderMembership::Removed, ..stranger };
    assert!(removed.is_from_removed(&Vote::new(6, 2)));
    assert!(
        !removed.is_from_removed(&Vote::new_committed(5, 2)),
        "a removed leader keeps leading until its removal is committed"
    );
}

#[test]
fn term_too_far_ahead_is_rejected() {
    assert_eq!(guard().check_vote(&Vote::new(5 + TERM_LEAP_MAX, 2)), Ok(()));
    for term in [6 + TERM_LEAP_MAX, u64::MAX] {
        assert_eq!(
            why(guard().check_vote(&Vote::new(term, 2))),
            format!("term {term} is too far ahead of local term 5")
        );
    }
}

fn data(payload: Bytes) -> EntryPayload<ProposedData, u64, openraft::impls::EmptyNode> {
    EntryPayload::Normal(ProposedData {
        kind: EntryKind::Data,
        payload,
        placed: None,
        ticket: None,
    })
}

fn batch() -> Bytes {
    let record = Record { value: Some(Bytes::from_static(b"x")), ..Record::default() };
    RecordBatch::build(&[record], Compression::None).into_bytes()
}

fn append(term: u64, prev: LogId, entries: &[LogId], commit: LogId) -> AppendEntriesRequest<Types> {
    AppendEntriesRequest {
        vote: Vote::new_committed(term, 2),
        prev_log_id: Some(prev),
        entries: entries.iter().map(|id| Entry { log_id: *id, payload: data(batch()) }).collect(),
        leader_commit: Some(commit),
    }
}

#[test]
fn append_cannot_overwrite_or_roll_back_committed_entries() {
    for (append, part) in [
        (append(5, id(4, 10), &[id(5, 11), id(5, 12)], id(4, 10)), ""),
        // An uncommitted tail may be replaced, and an old commit index may be repeated.
        (append(6, id(4, 10), &[id(6, 11)], id(3, 7)), ""),
        // The sender has missed a leader change; the core responds with the newer term.
        (append(4, id(4, 10), &[id(4, 11)], id(9, 1)), ""),
        (append(6, id(4, 8), &[id(6, 9)], id(4, 10)), "conflicts with committed entry"),
        (append(6, id(5, 9), &[], id(4, 10)), "committed"),
        (append(6, id(4, 10), &[id(6, 11)], id(6, 3)), "committed"),
        (append(6, id(3, 12), &[], id(4, 10)), "committed"),
        (append(6, id(4, 10), &[id(7, 11)], id(4, 10)), "later term than its leader"),
        (append(7, id(4, 10), &[id(6, 11), id(5, 12)], id(4, 10)), "follows an entry of a later"),
    ] {
        let why = why(guard().check_append(&append));
        assert_eq!(why.is_empty(), part.is_empty(), "{append}: {why}");
        assert!(why.contains(part), "{append}: {why}");
    }
    let mut candidate = append(6, id(4, 10), &[], id(4, 10));
    candidate.vote = Vote::new(6, 2);
    assert_eq!(why(guard().check_append(&candidate)), "entries from a candidate");
}

#[test]
fn append_with_a_malformed_payload_is_rejected() {
    let mut broken = batch().to_vec();
    *broken.last_mut().unwrap() ^= 1;
    let two = [batch(), batch()].concat();
    let mut many = batch().to_vec();
    // The record count, which the checksum covers.
    many[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    for payload in [Vec::new(), b"batch".to_vec(), broken, two, many] {
        let mut append = append(5, id(4, 10), &[id(5, 11)], id(4, 10));
        append.entries[0].payload = data(payload.into());
        assert!(guard().check_append(&append).is_err());
    }
    let mut append = append(5, id(4, 10), &[id(5, 11)], id(4, 10));
    let payload = Bytes::from_static(b"12345");
    append.entries[0].payload = EntryPayload::Normal(ProposedData {
        kind: EntryKind::Trim,
        payload,
        placed: None,
        ticket: None,
    });
    assert!(why(guard().check_append(&append)).contains("invalid trim payload of 5 bytes"));
}

#[test]
fn snapshot_marker_must_be_consistent_with_commit_index_and_term() {
    let marker = |term, at: Option<(u64, u64)>| SnapshotMarker {
        vote: Vote::new_committed(term, 2),
        checkpoint: Checkpoint {
            at: at.map(|(term, index)| Position::new(Term::new(term), Index::new(index))),
            membership: StoredMembership::default(),
            log_start: Offset::ZERO,
            next_offset: Offset::new(3),
            machine: Vec::new(),
        },
    };
    assert_eq!(guard().check_marker(&marker(5, Some((4, 20)))), Ok(()));
    for (term, at) in [(5, None), (5, Some((6, 20))), (6, Some((6, 9))), (6, Some((3, 20)))] {
        assert!(guard().check_marker(&marker(term, at)).is_err(), "{at:?}");
    }
    let of_another = SnapshotMarker { vote: Vote::new_committed(6, 3), ..marker(6, Some((4, 20))) };
    assert!(guard().check_marker(&of_another).is_err());
}

proptest! {
    #[test]
    fn no_accepted_append_truncates_committed_entries(
        term in 4_u64..8, prev in (0_u64..8, 0_u64..16), next in (0_u64..8), commit in (0_u64..8, 0_u64..16),
    ) {
        let prev = id(prev.0, prev.1);
        let entry = id(next, prev.index + 1);
        let append = append(term, prev, &[entry], id(commit.0, commit.1));
        if guard().check_append(&append).is_ok() && term >= 5 {
            for at in [prev, entry, id(commit.0, commit.1)] {
                prop_assert!(at.index != 10 || at.leader_id.term == 4);
                prop_assert!(at.leader_id.term <= term);
                prop_assert!(at.leader_id.term <= 4 || at.index > 10);
            }
        }
    }
}
