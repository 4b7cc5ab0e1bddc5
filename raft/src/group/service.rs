//! The receiving end of `adapter::network`: handles a peer's request to one group and encodes the reply.

use super::guard::MessageValidator;
use super::state::Inner;
use crate::NodeId;
use crate::adapter::codec::{self, Kind};
use crate::adapter::config::Types;
use crate::adapter::log_store::blocking;
use crate::adapter::network::{catch_up_bytes, is_records};
use crate::transport::{Answer, Breach};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use storage::{Term, planted};
use tokio::time::{Instant, timeout};

/// The maximum time that catch-up entries for a new replica are throttled, since the leader is waiting for the
/// response.
const PACE_PATIENCE: Duration = Duration::from_secs(20);
/// The reason with which a replica of a quiescent group rejects a vote request.
const HAS_LEADER: &str = "the group has a leader";

/// Passes a request to the group's core and encodes the response. A rejection makes the peer back off. A message that
/// no correct member would send is a protocol violation (`Breach`) and never reaches the core.
pub(crate) async fn serve(
    group: &Inner,
    from: NodeId,
    may_replicate: impl Fn() -> bool,
    kind: Kind,
    mut body: Bytes,
) -> Answer {
    let raft = &group.raft;
    let addressee = understood(group, codec::addressee(&mut body))?;
    let guard = MessageValidator::new(group, from, may_replicate);
    if addressee != group.member.incarnation && !planted!(NewcomerVotes) {
        told(group, guard.check_known())?;
        return Ok(refuse(format!(
            "the request is for replica {addressee}, but the local replica is {}",
            group.member
        )));
    }
    let removed = || Ok(refuse(format!("node {from} is no longer a member of the group")));
    let answered = match kind {
        Kind::Append => {
            let request = understood(group, codec::decode_append(body))?;
            if guard.is_from_removed(&request.vote) {
                return removed();
            }
            told(group, guard.check_append(&request))?;
            append(group, request).await
        }
        Kind::Vote => {
            let request: VoteRequest<_> = decoded(group, &body)?;
            if guard.is_from_removed(&request.vote) {
                return removed();
            }
            told(group, guard.check_vote(&request.vote))?;
            if !request.leadership_transfer && group.liveness.vouches_for_leader() {
                return Ok(refuse(HAS_LEADER));
            }
            reply(raft.call(|raft| async move { raft.vote(request).await }).await)
        }
        Kind::PreVote => {
            let request: VoteRequest<_> = decoded(group, &body)?;
            if guard.is_from_removed(&request.vote) {
                return removed();
            }
            told(group, guard.check_vote(&request.vote))?;
            if group.liveness.vouches_for_leader() {
                return Ok(refuse(HAS_LEADER));
            }
            reply(raft.call(|raft| async move { raft.pre_vote(request).await }).await)
        }
        Kind::TransferLeader => {
            let request: TransferLeaderRequest<Types> = decoded(group, &body)?;
            told(group, guard.check_vote(request.from_leader()))?;
            if *request.to_node_id() == group.member.raft_id() {
                group
                    .liveness
                    .heartbeat
                    .ask_to_lead(Term::new(request.from_leader().leader_id().term));
            }
            reply(raft.call(|raft| async move { raft.handle_transfer_leader(request).await }).await)
        }
        Kind::Marker => {
            let marker: codec::SnapshotMarker = decoded(group, &body)?;
            told(group, guard.check_marker(&marker))?;
            let (vote, snapshot) = (marker.vote, marker.checkpoint.snapshot());
            let installing =
                raft.call(|raft| async move { raft.install_full_snapshot(vote, snapshot).await });
            reply(installing.await)
        }
    };
    Ok(answered)
}

/// Appends entries to the log. Catch-up writes to a new replica are throttled.
async fn append(group: &Inner, request: AppendEntriesRequest<Types>) -> Vec<Bytes> {
    let raft = &group.raft;

    // The remaining disk space is reserved for writes needed to free space: trims, votes, metadata and commits.
    if request.entries.iter().any(is_records) && !group.log.takes_records() {
        return refuse("this node's disk is full and accepts no more records");
    }
    let turn = match catch_up_bytes(&request) {
        Some(bytes) if !group.replica.votes(group.member) => {
            let turn = group.paces.received.turn(bytes);
            timeout(PACE_PATIENCE, turn).await.ok().flatten()
        }
        Some(_) | None => None,
    };
    let began = (!request.entries.is_empty()).then(Instant::now);
    let answer = raft.call(|raft| async move { raft.append_entries(request).await }).await;
    // A learner flushes before acknowledging, regardless of the flush policy. Once it becomes a voter, the replica it
    // replaces is deleted, and a power failure must not then lose the whole log.
    if began.is_some() && !group.replica.votes(group.member) && !group.log.is_durable() {
        let log = group.log.clone();
        if let Err(error) = blocking(move || log.sync()).await {
            return refuse(error);
        }
    }
    let stored_within = began.map(|began| began.elapsed());
    if let Some(turn) = turn {
        turn.end();
    }
    match &answer {
        // The sender has an older term, so it is not the current leader.
        Ok(AppendEntriesResponse::HigherVote(_)) | Err(_) => {}
        Ok(
            AppendEntriesResponse::Success
            | AppendEntriesResponse::PartialSuccess(_)
            | AppendEntriesResponse::Conflict,
        ) => group.liveness.heartbeat.hear(),
    }
    codec::encode_reply(answer.map_err(|error| error.to_string()), stored_within)
}

fn decoded<T: DeserializeOwned>(group: &Inner, body: &[u8]) -> Result<T, Breach> {
    understood(group, storage::codec::decode(body))
}

fn understood<T>(group: &Inner, decoded: io::Result<T>) -> Result<T, Breach> {
    told(group, decoded.map_err(|error| Breach(error.to_string())))
}

/// Adds the group name to a protocol violation.
fn told<T>(group: &Inner, checked: Result<T, Breach>) -> Result<T, Breach> {
    checked.map_err(|Breach(why)| Breach(format!("{}: {why}", group.name)))
}

fn reply<T: Serialize>(answer: Result<T, impl Display>) -> Vec<Bytes> {
    codec::encode_reply(answer.map_err(|error| error.to_string()), None)
}

/// Encodes a rejection with the given reason.
pub(crate) fn refuse(why: impl Display) -> Vec<Bytes> {
    codec::encode_reply::<()>(Err(why.to_string()), None)
}
