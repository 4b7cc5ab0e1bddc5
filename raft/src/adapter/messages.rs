//! The control messages and replies that replicas exchange. openraft changes its own types between
//! releases, so only these are serialized. Their bytes, and those of the votes, log ids and
//! memberships that are also stored on disk, are pinned by the tests below.

use crate::adapter::config::{LogId, Types, Vote};
use openraft::raft::{
    AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

/// The reply to an AppendEntries request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    Success,
    /// The follower has the entries up to this one. No release of Ottla sends it.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl AppendReply {
    pub(crate) fn new(result: &AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }

    /// Converts the reply to a request whose entries follow `previous` and end at `last`.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> AppendResult<Types> {
        match (self, previous) {
            (Self::Success, _) => Ok(last),
            (Self::PartialSuccess(matching), _) => Ok(matching.min(last)),
            (Self::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            // A request without a previous entry cannot conflict, so treat the reply as
            // acknowledging nothing.
            (Self::Conflict, None) => Ok(None),
            (Self::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteMessage {
    pub(crate) vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has asked the candidate to take over.
    is_transfer: bool,
}

impl VoteMessage {
    pub(crate) fn new(request: &VoteRequest<Types>) -> Self {
        let is_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, is_transfer }
    }

    /// Converts the message for a replica whose own vote is `local`.
    ///
    /// A transfer overrides the lease of the leader that started it, and of no later one. A term
    /// has one leader, so that leader is `local` exactly if `local` won the preceding term.
    pub(crate) fn into_request(self, local: Vote) -> VoteRequest<Types> {
        let is_next_term = local.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let is_authorized = self.is_transfer && local.is_committed() && is_next_term;
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: is_authorized.then_some(local),
        }
    }
}

/// The reply to a [`VoteMessage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteReply {
    vote: Vote,
    is_granted: bool,
    last_log_id: Option<LogId>,
}

impl From<VoteResponse<Types>> for VoteReply {
    fn from(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse<Types>) -> Self {
        Self { vote, is_granted: vote_granted, last_log_id }
    }
}

impl From<VoteReply> for VoteResponse<Types> {
    fn from(reply: VoteReply) -> Self {
        Self::new(reply.vote, reply.last_log_id, reply.is_granted)
    }
}

/// A leader's announcement that the replica `to` is to take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransferMessage {
    pub(crate) from: Vote,
    pub(crate) to: u64,
    last_log_id: Option<LogId>,
}

impl From<TransferLeaderRequest<Types>> for TransferMessage {
    fn from(request: TransferLeaderRequest<Types>) -> Self {
        let last_log_id = request.last_log_id().copied();
        Self { from: *request.from_leader(), to: *request.to_node_id(), last_log_id }
    }
}

impl From<TransferMessage> for TransferLeaderRequest<Types> {
    fn from(message: TransferMessage) -> Self {
        Self::new(message.from, message.to, message.last_log_id)
    }
}

/// The reply to a [`TransferMessage`].
pub(crate) type TransferReply = Result<(), TransferRefusal>;

/// The reason why a successor does not take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl TransferRefusal {
    pub(crate) fn encode(response: TransferLeaderResponse<Types>) -> TransferReply {
        response.map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected, actual }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                Self::LogNotFlushed { expected, actual }
            }
        })
    }

    pub(crate) fn decode(reply: TransferReply) -> TransferLeaderResponse<Types> {
        reply.map_err(|refusal| match refusal {
            Self::VoteChanged { expected, actual } => {
                TransferLeaderError::VoteChanged { expected, actual }
            }
            Self::LogNotFlushed { expected, actual } => {
                TransferLeaderError::LogNotFlushed { expected, actual }
            }
        })
    }
}

/// The reply to a snapshot marker: the vote of the follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MarkerReply(Vote);

impl From<SnapshotResponse<Types>> for MarkerReply {
    fn from(response: SnapshotResponse<Types>) -> Self {
        Self(response.vote)
    }
}

impl From<MarkerReply> for SnapshotResponse<Types> {
    fn from(reply: MarkerReply) -> Self {
        Self::new(reply.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::config::{Membership, StoredMembership};
    use bytes::Bytes;
    use serde::de::DeserializeOwned;
    use std::collections::BTreeSet;
    use std::fmt::Debug;

    /// Checks a value against the bytes that release 0.4 writes for it.
    #[track_caller]
    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, expected: &str) {
        let bytes = Bytes::from(storage::codec::encode(value));
        assert_eq!(format!("{bytes:02x}"), expected);
        assert_eq!(&storage::codec::decode::<T>(&bytes).unwrap(), value);
    }

    #[test]
    fn messages_keep_their_bytes() {
        let (leader, vote) = (Vote::new_committed(5, 2), Vote::new(6, 3));
        let last = Some(LogId::new_term_index(4, 300));
        let mut request = VoteRequest::new(vote, last);
        check(&VoteMessage::new(&request), "01060103000104fb2c0100");
        request.leadership_transfer_from = Some(leader);
        check(&VoteMessage::new(&request), "01060103000104fb2c0101");
        check(&VoteReply::from(VoteResponse::new(vote, last, true)), "0106010300010104fb2c01");

        let transfer = TransferLeaderRequest::new(leader, 3, last);
        check(&TransferMessage::from(transfer), "0105010201030104fb2c01");
        let changed = TransferLeaderError::VoteChanged { expected: leader, actual: vote };
        let unflushed = TransferLeaderError::LogNotFlushed { expected: last, actual: None };
        check(&TransferRefusal::encode(Ok(())), "0100");
        check(&TransferRefusal::encode(Err(changed)), "0101000501020106010300");
        check(&TransferRefusal::encode(Err(unflushed)), "0101010104fb2c0100");
        check(&MarkerReply::from(SnapshotResponse::new(leader)), "0105010201");

        check(&AppendReply::Success, "0100");
        check(&AppendReply::PartialSuccess(last), "01010104fb2c01");
        check(&AppendReply::Conflict, "0102");
        check(&AppendReply::HigherVote(leader), "010305010201");
    }

    #[test]
    fn stored_values_keep_their_bytes() {
        check(&Vote::new_committed(5, 2), "0105010201");
        let voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])];
        let joint = Membership::new_with_defaults(voters, [5]);
        check(&joint, "01020301020303010204050102030405");
        let stored = StoredMembership::new(Some(LogId::new_term_index(4, 300)), joint);
        check(&stored, "010104fb2c01020301020303010204050102030405");
        check(&StoredMembership::default(), "01000000");
    }

    #[test]
    fn a_transfer_overrides_only_the_leader_of_the_preceding_term() {
        let message = VoteMessage { vote: Vote::new(6, 3), last_log_id: None, is_transfer: true };
        let overrides = |message: VoteMessage, local| {
            message.into_request(local).leadership_transfer_from == Some(local)
        };
        assert!(overrides(message, Vote::new_committed(5, 2)));
        assert!(!overrides(
            VoteMessage { is_transfer: false, ..message },
            Vote::new_committed(5, 2)
        ));
        for other in [Vote::new(5, 2), Vote::new_committed(4, 2), Vote::new_committed(6, 1)] {
            assert!(!overrides(message, other), "{other}");
        }
    }
}
