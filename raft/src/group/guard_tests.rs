//! Tests of message validation, with one case per rule.

use super::*;
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{Payload, ProposedData, StoredMembership};
use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::{Compression, Record};
use storage::{Index, Offset, Position, Term};

fn id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

/// Returns a validator for a message from node 2 to a replica in term 5 that has committed entry
/// 4.10.
fn validator() -> MessageValidator {
    MessageValidator {
        from: NodeId(2),
        is_member: true,
        vote: Vote::new_committed(5, 2),
        committed: Some(id(4, 10)),
    }
}

fn rejection(result: Result<(), ProtocolViolation>) -> String {
    result.err().map_or_default(|breach| breach.0)
}

#[test]
fn vote_must_match_its_sender_and_sender_must_be_a_member() {
    assert_eq!(validator().check_vote(&Vote::new(6, 2)), Ok(()));
    assert_eq!(
        rejection(validator().check_vote(&Vote::new(6, 3))),
        "node 2 sent a message on behalf of node 3"
    );
    let non_member = MessageValidator { is_member: false, ..validator() };
    assert_eq!(
        rejection(non_member.check_vote(&Vote::new(6, 2))),
        "node 2 is not a member of the group"
    );
    // The sender was removed while it was leader, and this replica has not committed the removal
    // yet.
    assert_eq!(non_member.check_vote(&Vote::new_committed(5, 2)), Ok(()));
    assert!(!validator().is_from_non_member(&Vote::new(6, 2)));
    assert!(non_member.is_from_non_member(&Vote::new(6, 2)));
    assert!(
        !non_member.is_from_non_member(&Vote::new_committed(5, 2)),
        "a removed leader keeps leading until its removal is committed"
    );
}

#[test]
fn term_too_far_ahead_is_rejected() {
    assert_eq!(validator().check_vote(&Vote::new(5 + TERM_JUMP_MAX, 2)), Ok(()));
    for term in [6 + TERM_JUMP_MAX, u64::MAX] {
        assert_eq!(
            rejection(validator().check_vote(&Vote::new(term, 2))),
            format!("term {term} is too far ahead of local term 5")
        );
    }
}

fn data(payload: Bytes) -> Payload {
    EntryPayload::Normal(ProposedData {
        kind: EntryKind::Data,
        payload,
        placed: None,
        observer: None,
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
    for (append, expected) in [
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
        let reason = rejection(validator().check_append(&append));
        assert_eq!(reason.is_empty(), expected.is_empty(), "{append}: {reason}");
        assert!(reason.contains(expected), "{append}: {reason}");
    }
    let mut candidate = append(6, id(4, 10), &[], id(4, 10));
    candidate.vote = Vote::new(6, 2);
    assert_eq!(rejection(validator().check_append(&candidate)), "entries from a candidate");
}

#[test]
fn only_a_later_leader_can_lack_a_committed_entry() {
    for (vote, log_id, is_diverged) in [
        (Vote::new_committed(6, 2), id(6, 9), true),
        (Vote::new_committed(6, 2), id(3, 12), true),
        (Vote::new_committed(6, 2), id(6, 11), false),
        // The leader of term 4 has sent entry 4.10 itself.
        (Vote::new_committed(4, 2), id(3, 12), false),
        (Vote::new(6, 2), id(6, 9), false),
        (Vote::new_committed(6, 3), id(6, 9), false),
        (Vote::new_committed(u64::MAX, 2), id(6, 9), false),
    ] {
        let expected = is_diverged.then_some(id(4, 10));
        assert_eq!(validator().divergence(&vote, [log_id]), expected, "{vote}, {log_id}");
    }
}

#[test]
fn append_with_a_malformed_payload_is_rejected() {
    let mut bad_crc = batch().to_vec();
    *bad_crc.last_mut().unwrap() ^= 1;
    let two_batches = [batch(), batch()].concat();
    let mut bad_count = batch().to_vec();
    // The record count, which the checksum covers.
    bad_count[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    for payload in [Vec::new(), b"batch".to_vec(), bad_crc, two_batches, bad_count] {
        let mut append = append(5, id(4, 10), &[id(5, 11)], id(4, 10));
        append.entries[0].payload = data(payload.into());
        assert!(validator().check_append(&append).is_err());
    }
    let mut append = append(5, id(4, 10), &[id(5, 11)], id(4, 10));
    let payload = Bytes::from_static(b"12345");
    append.entries[0].payload = EntryPayload::Normal(ProposedData {
        kind: EntryKind::Trim,
        payload,
        placed: None,
        observer: None,
    });
    assert!(
        rejection(validator().check_append(&append)).contains("invalid trim payload of 5 bytes")
    );
}

#[test]
fn snapshot_marker_must_be_consistent_with_commit_index_and_term() {
    let marker = |term, position: Option<(u64, u64)>| SnapshotMarker {
        vote: Vote::new_committed(term, 2),
        checkpoint: Checkpoint {
            at: position.map(|(term, index)| Position::new(Term::new(term), Index::new(index))),
            membership: StoredMembership::default(),
            log_start: Offset::ZERO,
            next_offset: Offset::new(3),
            machine: Vec::new(),
        },
    };
    assert_eq!(validator().check_marker(&marker(5, Some((4, 20)))), Ok(()));
    for (term, position) in [(5, None), (5, Some((6, 20))), (6, Some((6, 9))), (6, Some((3, 20)))] {
        assert!(validator().check_marker(&marker(term, position)).is_err(), "{position:?}");
    }
    let wrong_sender =
        SnapshotMarker { vote: Vote::new_committed(6, 3), ..marker(6, Some((4, 20))) };
    assert!(validator().check_marker(&wrong_sender).is_err());
}

proptest! {
    #[test]
    fn no_accepted_append_truncates_committed_entries(
        term in 4_u64..8, prev in (0_u64..8, 0_u64..16), next in (0_u64..8), commit in (0_u64..8, 0_u64..16),
    ) {
        let prev = id(prev.0, prev.1);
        let entry = id(next, prev.index + 1);
        let append = append(term, prev, &[entry], id(commit.0, commit.1));
        if validator().check_append(&append).is_ok() && term >= 5 {
            for log_id in [prev, entry, id(commit.0, commit.1)] {
                prop_assert!(log_id.index != 10 || log_id.leader_id.term == 4);
                prop_assert!(log_id.leader_id.term <= term);
                prop_assert!(log_id.leader_id.term <= 4 || log_id.index > 10);
            }
        }
    }
}
