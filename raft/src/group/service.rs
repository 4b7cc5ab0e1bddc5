//! The receiving end of `adapter::network`: handles a peer's request to one group and encodes the
//! reply.

use super::guard::MessageValidator;
use super::incomplete::report_gap;
use super::state::{GroupHealth, Inner};
use super::supervisor::apply_event;
use crate::NodeId;
use crate::adapter::append::{catch_up_bytes, has_produced_records, request_bytes};
use crate::adapter::codec::{self, RpcKind};
use crate::adapter::config::{LogId, Types, Vote, log_id, position};
use crate::adapter::log_store::blocking;
use crate::adapter::messages::{
    AppendReply, MarkerReply, TransferMessage, TransferRefusal, VoteMessage, VoteReply,
};
use crate::adapter::promotion::fits_learner;
use crate::adapter::refusal::Refusal;
use crate::role::RoleEvent;
use crate::transport::{Handler, HandlerResult, ProtocolViolation};
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::{Term, planted};
use tokio::time::{Instant, timeout};

/// The maximum time that catch-up entries for a new replica are throttled, since the leader is
/// waiting for the response.
const THROTTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The reason with which a replica of a quiescent group rejects a vote request.
const HAS_LEADER: &str = "the group has a leader";
/// The reason with which a replica that has lost entries rejects a log that may lack them.
const BELOW_FLOOR: &str = "the log may lack committed entries";
/// The reason with which a node rejects a candidate that may know it to be stale.
const UNCONSULTED: &str = "the candidate has not said which generation it remembers";
/// The reason with which a diverged replica rejects heartbeats and snapshots.
const DIVERGED: &str = "the follower has a committed entry that the leader lacks";
/// The reason with which a follower rejects heartbeats while it cannot flush its log.
const STALLED: &str = "the follower's disk is stalled";

/// Passes a request to the group's core and encodes the response. A rejection makes the peer back
/// off. A message that no correct member would send is a protocol violation (`ProtocolViolation`)
/// and never reaches the core.
pub(crate) async fn serve(
    group: &Inner,
    from: NodeId,
    upper_layer: &dyn Handler,
    kind: RpcKind,
    mut body: Bytes,
) -> HandlerResult {
    if !upper_layer.takes_part_in(group.id) {
        return Ok(reject("this node has left the group"));
    }
    let raft = &group.raft;
    let mut incarnation = check_decoded(group, codec::take_incarnation(&mut body))?;
    if planted!(NewcomerVotes) {
        incarnation = group.member.incarnation;
    }
    let validator =
        MessageValidator::new(group, from, || upper_layer.may_replicate(group.id, from));
    if incarnation != group.member.incarnation {
        return Ok(reject(format!(
            "the request is for replica {incarnation}, but the local replica is {}",
            group.member
        )));
    }
    let reject_non_member =
        || Ok(reject(format!("node {from} is not a known member of the group")));
    let response = match kind {
        RpcKind::Append => {
            let request = check_decoded(group, codec::decode_append(body))?;
            if validator.is_from_non_member(&request.vote) {
                return reject_non_member();
            }
            if let Err(violation) = validator.check_append(&request) {
                let entries = request.entries.iter().map(|entry| entry.log_id);
                let log_ids = entries.chain(request.prev_log_id).chain(request.leader_commit);
                let lacking = validator.divergence(&request.vote, log_ids);
                return Box::pin(refuse(group, request.vote, violation, lacking)).await;
            }
            if group.unfit.is_stalled(group.node) {
                follow_while_stalled(group, from, Term::new(request.vote.leader_id().term));
                // Reject the request while the core waits for the disk to save a vote, because
                // requests would pile up and fill the connection.
                if group.replica.is_saving_vote.load(Ordering::Relaxed) {
                    return Ok(reject(STALLED));
                }
            }
            append(group, request).await
        }
        RpcKind::Vote | RpcKind::PreVote => {
            let message: VoteMessage = decode_body(group, &body)?;
            if validator.is_from_non_member(&message.vote) {
                return reject_non_member();
            }
            with_group_name(group, validator.check_vote(&message.vote))?;
            if !group.generations.consult(&group.transport, from).await {
                return Ok(reject(UNCONSULTED));
            }
            let request = message.into_request(validator.local_vote());
            let last = request.last_log_id.as_ref().map(position);
            if !group.replica.election_standing().votes_for(last) {
                return Ok(reject(BELOW_FLOOR));
            }
            let is_transfer = kind == RpcKind::Vote && request.leadership_transfer_from.is_some();
            if !is_transfer && group.liveness.vouches_for_leader() {
                return Ok(reject(HAS_LEADER));
            }
            let response = if kind == RpcKind::Vote {
                raft.call(|raft| async move { raft.vote(request).await })
            } else {
                raft.call(|raft| async move { raft.pre_vote(request).await })
            };
            encode_result(response.await.map(VoteReply::from))
        }
        RpcKind::TransferLeader => {
            let message: TransferMessage = decode_body(group, &body)?;
            if validator.is_from_non_member(&message.from) {
                return reject_non_member();
            }
            with_group_name(group, validator.check_vote(&message.from))?;
            if message.to == group.member.raft_id() {
                if !group.replica.election_standing().campaigns() {
                    return Ok(reject(BELOW_FLOOR));
                }
                let term = Term::new(message.from.leader_id().term);
                group.liveness.heartbeat.record_transfer_request(term);
            }
            let response =
                raft.call(|raft| async move { raft.handle_transfer_leader(message.into()).await });
            encode_result(response.await.map(TransferRefusal::encode))
        }
        RpcKind::Marker => {
            let marker: codec::SnapshotMarker = decode_body(group, &body)?;
            if validator.is_from_non_member(&marker.vote) {
                return reject_non_member();
            }
            if let Err(violation) = validator.check_marker(&marker) {
                let lacking = validator.divergence(&marker.vote, marker.checkpoint.at.map(log_id));
                return Box::pin(refuse(group, marker.vote, violation, lacking)).await;
            }
            if group.divergence.exists() {
                return Ok(reject(DIVERGED));
            }
            if !upper_layer.accepts_snapshot(group.id, &marker.checkpoint.machine) {
                return Ok(reject("the snapshot does not continue the history of this replica"));
            }
            let vote = marker.vote;
            let snapshot = marker.checkpoint.snapshot();
            let install =
                raft.call(|raft| async move { raft.install_full_snapshot(vote, snapshot).await });
            let installed = install.await;
            Box::pin(report_gap(group, vote, None)).await;
            encode_result(installed.map(MarkerReply::from))
        }
        RpcKind::Release => {
            let release: codec::Release = decode_body(group, &body)?;
            if validator.is_from_non_member(&release.vote) {
                return reject_non_member();
            }
            with_group_name(group, validator.check_vote(&release.vote))?;
            // A release deletes records, so obey it only if the current leader sent it and the disk
            // is full.
            if validator.is_current_leader(&release.vote) && !group.log.accepts_records() {
                group.replica.release_early(release.below);
            }
            codec::encode_reply(Ok(()), None)
        }
        RpcKind::Promoted => {
            let vote: Vote = decode_body(group, &body)?;
            if validator.is_from_non_member(&vote) {
                return reject_non_member();
            }
            with_group_name(group, validator.check_vote(&vote))?;
            group.replica.promotions.record_announcement();
            codec::encode_reply(Ok(()), None)
        }
    };
    Ok(response)
}

/// Refuses an invalid message, and closes its connection unless the leader merely lacks the
/// committed entry `lacking`. All groups share that connection, and such a leader repeats its
/// message for ever.
async fn refuse(
    group: &Inner,
    vote: Vote,
    violation: ProtocolViolation,
    lacking: Option<LogId>,
) -> HandlerResult {
    let Some(committed) = lacking else { return with_group_name(group, Err(violation)) };
    if group.divergence.record(position(&committed).index)
        && let Some(message) = group.divergence.finding()
    {
        tracing::error!(group = %group.id, "{}: {message}", group.name);
    }
    // The core gets the vote alone, which cannot change its log. It then follows this leader, so
    // the node can direct clients there.
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    append(group, heartbeat).await;
    Ok(reject(violation.0))
}

/// Publishes the leader of `term` ahead of the core, which reports nothing until it has stored that
/// leader's vote. This node would otherwise direct clients to the former leader, often itself, for
/// as long as its disk stalls.
fn follow_while_stalled(group: &Inner, leader: NodeId, term: Term) {
    let is_running = !group.closing.is_cancelled() && group.health() == GroupHealth::Running;
    if is_running && term >= group.role.borrow().term() {
        apply_event(group, RoleEvent::BecameFollower { term, leader: Some(leader) });
        group.liveness.heartbeat.record_contact();
    }
}

/// Appends entries to the log. Catch-up writes to a new replica are throttled.
async fn append(group: &Inner, request: AppendEntriesRequest<Types>) -> Vec<Bytes> {
    let raft = &group.raft;

    // The remaining disk space is reserved for writes needed to free space: trims, votes, metadata
    // and commits. Transaction markers may use it too, because a trim cannot overtake them.
    if request.entries.iter().any(has_produced_records) && !group.log.accepts_records() {
        return codec::encode_reply::<()>(Err(Refusal::DiskFull), None);
    }
    let permit = match catch_up_bytes(&request) {
        Some(bytes) if !group.replica.is_voter(group.member) => {
            let permit = group.rate_limiters.received.acquire_write_permit(bytes);
            timeout(THROTTLE_TIMEOUT, permit).await.ok().flatten()
        }
        Some(_) | None => None,
    };
    // Check the space after the wait for the permit, because other new replicas use up space
    // meanwhile.
    if is_copy_without_space(group, &request) {
        return codec::encode_reply::<()>(Err(Refusal::DiskLow), None);
    }
    let AppendEntriesRequest { vote, leader_commit, .. } = request;
    let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
    let started = (!request.entries.is_empty()).then(Instant::now);
    let storing = started.map(|started| group.pending_appends.begin(started));
    let result = raft.call(|raft| async move { raft.append_entries(request).await }).await;
    let result = result.map(|result| AppendReply::new(&result));
    drop(storing);
    // A learner flushes before acknowledging, regardless of the flush policy. Once it becomes a
    // voter, the replica it replaces is deleted, and a power failure must not then lose the whole
    // log.
    if started.is_some() && !group.replica.is_voter(group.member) && !group.log.is_durable() {
        let log = group.log.clone();
        if let Err(error) = blocking(move || log.sync()).await {
            return reject(error);
        }
    }
    let store_time = started.map(|started| started.elapsed());
    if let Some(permit) = permit {
        permit.release();
    }
    let is_matched = matches!(result, Ok(AppendReply::Success));
    if is_matched {
        group.divergence.record_match(last.map(|last| position(&last).index));
    }
    match result {
        // The sender has an older term, so it is not the current leader.
        Ok(AppendReply::HigherVote(_)) | Err(_) => {}
        Ok(AppendReply::Success | AppendReply::PartialSuccess(_) | AppendReply::Conflict) => {
            group.liveness.heartbeat.record_contact();
            if group.replica.gap.has_reports() {
                Box::pin(report_gap(group, vote, leader_commit)).await;
            }
            if started.is_none() && group.pending_appends.is_stalled(group.timing.election_min) {
                return reject(STALLED);
            }
            // Reject the heartbeat, because a diverged log can match up to the lost entry, which
            // may be close enough for the leader to count this replica as in sync.
            if started.is_none() && is_matched && group.divergence.exists() {
                return reject(DIVERGED);
            }
        }
    }
    codec::encode_reply(result.map_err(Refusal::declined), store_time)
}

/// Returns whether a request has records for a learner whose disk is too low for them.
fn is_copy_without_space(group: &Inner, request: &AppendEntriesRequest<Types>) -> bool {
    group.replica.promotions.is_learner(group.member)
        && request.entries.iter().any(has_produced_records)
        && !fits_learner(group.log.disk_space(), request_bytes(request))
}

fn decode_body<T: DeserializeOwned>(group: &Inner, body: &[u8]) -> Result<T, ProtocolViolation> {
    check_decoded(group, storage::codec::decode(body))
}

fn check_decoded<T>(group: &Inner, result: io::Result<T>) -> Result<T, ProtocolViolation> {
    with_group_name(group, result.map_err(|error| ProtocolViolation(error.to_string())))
}

/// Adds the group name to a protocol violation.
fn with_group_name<T>(
    group: &Inner,
    result: Result<T, ProtocolViolation>,
) -> Result<T, ProtocolViolation> {
    result
        .map_err(|ProtocolViolation(reason)| ProtocolViolation(format!("{}: {reason}", group.name)))
}

fn encode_result<T: Serialize>(result: Result<T, impl Display>) -> Vec<Bytes> {
    codec::encode_reply(result.map_err(Refusal::declined), None)
}

/// Encodes a rejection with the given reason.
pub(crate) fn reject(reason: impl Display) -> Vec<Bytes> {
    codec::encode_reply::<()>(Err(Refusal::declined(reason)), None)
}
