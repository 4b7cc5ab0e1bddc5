//! Routes a call to the leader of a Raft group: it is served locally if this node leads, and otherwise forwarded in one
//! hop.
//!
//! | result of an attempt | non-idempotent write | idempotent write | read |
//! |---|---|---|---|
//! | a reply, or a definite error | returned | returned | returned |
//! | not the leader, or never sent | retried elsewhere | retried elsewhere | retried elsewhere |
//! | sent, but no response | never retried; outcome unknown | retried; unknown if no attempt gets a response | retried elsewhere |
//!
//! An idempotent producer's batch can be retried, because a leader that already has it returns its offset. Two
//! responses settle the outcome: a reply, and a sequence gap before the batch, which could not exist if it had been
//! appended. Any other error concerns only the latest attempt. If it is retriable the call is retried, and otherwise
//! the outcome stays unknown.
//!
//! A hung broker delays a call only until failover. Once another broker leads, the old leader's response is awaited
//! only briefly, and a broker that sends no heartbeats is not called at all.
//!
//! Every candidate is tried once per round. The pause between rounds ends early when the local replica learns of a
//! leader. The deadline bounds the whole process.
//!
//! The router is independent of specific calls: the component that makes a call also serves it on the leader
//! ([`Serve`]).

mod call;
mod hints;
mod leader_search;
mod leaders;
mod outcomes;
mod peers;

pub use call::NotServed;
pub(in crate::broker) use call::{
    Call, Message, RetrySafety, decode_request, encode_not_served, encode_reply, no_batches,
    plain_messages, unreadable, with_stages,
};
#[cfg(fuzzing)]
pub(in crate::broker) use call::{reread_reply, reread_request};
pub(in crate::broker) use leaders::GetLeaders;
pub use leaders::{Leaders, WantedLeader};
pub(in crate::broker) use outcomes::{outcome_unknown, stopped};
pub(in crate::broker) use peers::Peers;

use crate::error::{Error, ErrorKind};
use crate::metadata::{Image, METADATA_GROUP, Placement};
use crate::stages::{self, Stage};
use call::CallContext;
use hints::LeaderHints;
use leader_search::{AttemptFailure, LeaderSearch};
use leaders::FailedLeaderLookups;
use protocol::{PartitionId, TopicName};
use raft::{CallError, Group, GroupId, Lane, Node, NodeId, Role};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The timeout of one attempt of a retriable call, in addition to the call's own wait. Another broker is tried
/// afterwards.
const ANSWER_PATIENCE: Duration = Duration::from_secs(2);
/// How long a replaced leader may still take to respond to a retriable call. After a clean transfer it responds
/// immediately.
const SUCCEEDED_PATIENCE: Duration = Duration::from_millis(20);
/// How long a replaced leader may still take to respond to a non-retriable call. The outcome is unknown afterwards.
const SUCCEEDED_PATIENCE_IF_REPEAT_HARMS: Duration = Duration::from_millis(500);
/// The maximum number of this node's calls that long-poll other brokers for records. Each occupies one of the 1,024
/// call slots between two nodes, which produce requests also need. A cancelled call frees its slot.
const WAITING_ELSEWHERE_MAX: usize = 512;
/// The longest that a call waits locally when too many are long-polling. It then returns whatever is available.
const WAIT_HERE_MAX: Duration = Duration::from_secs(1);

/// A component that serves calls from this node's local state.
pub(in crate::broker) trait Serve<C: Call>: Sync {
    /// Serves a call for the group of `target`, or reports that another broker must serve it.
    fn serve(
        &self,
        target: &Target,
        call: C,
        deadline: Instant,
    ) -> impl Future<Output = Result<C::Reply, NotServed>> + Send;
}

/// The Raft group to which a call is addressed.
#[derive(Debug, Clone)]
pub(in crate::broker) struct Target {
    /// The Raft group whose leader is called.
    pub(in crate::broker) group: GroupId,
    /// The group's name in messages, such as `orders-3`.
    pub(in crate::broker) name: String,
    /// The brokers that may be the leader.
    pub(in crate::broker) candidates: Vec<NodeId>,
}

/// Finds the leaders of Raft groups and sends calls to them.
pub(in crate::broker) struct Router {
    node: Node,
    images: watch::Receiver<Arc<Image>>,
    peers: Arc<Peers>,
    hints: LeaderHints,
    missed: FailedLeaderLookups,
    waiting_elsewhere: Semaphore,
}

impl Target {
    /// Returns the target for the metadata group, whose leader is one of `candidates`.
    pub(in crate::broker) fn metadata(candidates: Vec<NodeId>) -> Self {
        Self { group: METADATA_GROUP, name: "the metadata".to_owned(), candidates }
    }

    /// Returns the target for a group with the given placement.
    pub(in crate::broker) fn placed(name: String, placed: &Placement) -> Self {
        Self { group: placed.group, name, candidates: placed.candidates() }
    }
}

impl Router {
    pub(in crate::broker) fn new(
        node: Node,
        images: watch::Receiver<Arc<Image>>,
        peers: Arc<Peers>,
    ) -> Self {
        let waiting_elsewhere = Semaphore::new(WAITING_ELSEWHERE_MAX);
        let (hints, missed) = (LeaderHints::default(), FailedLeaderLookups::default());
        Self { node, images, peers, hints, missed, waiting_elsewhere }
    }

    /// Returns this node's Raft groups and connections.
    pub(in crate::broker) fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the ID of this node.
    pub(in crate::broker) fn id(&self) -> NodeId {
        self.node.id()
    }

    /// Returns the known peers.
    pub(in crate::broker) fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns this node's current copy of the metadata.
    pub(in crate::broker) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.images.borrow())
    }

    /// Subscribes to metadata changes.
    pub(in crate::broker) fn images(&self) -> watch::Receiver<Arc<Image>> {
        self.images.clone()
    }

    /// Returns the name of a group for use in messages.
    pub(in crate::broker) fn name_of(&self, group: GroupId) -> String {
        self.image().name_of(group)
    }

    /// Returns the target for a partition.
    pub(in crate::broker) fn partition(
        &self,
        topic: &TopicName,
        partition: PartitionId,
    ) -> Result<Target, Error> {
        let image = self.image();
        let (_, placed) = image.partition(topic, partition)?;
        Ok(Target::placed(format!("{topic}-{partition}"), placed))
    }

    /// Sends a call to the leader of the group, and retries where that is safe. `here` serves the call if this node is
    /// the leader.
    pub(in crate::broker) async fn route<C: Call>(
        &self,
        here: &impl Serve<C>,
        target: &Target,
        call: C,
        deadline: Instant,
    ) -> Result<C::Reply, Error> {
        let repeat = repeat(&call);
        let mut search = LeaderSearch::default();
        loop {
            let likely = [self.local_leader(target.group), self.hints.get(target.group)];
            if let Some(broker) = search.next(&likely, &target.candidates) {
                match self.attempt(here, target, &call, broker, deadline).await {
                    Ok(Ok(reply)) => {
                        self.hints.note(target.group, broker);
                        return Ok(reply);
                    }
                    Ok(Err(error)) => {
                        if search.is_in_doubt()
                            && let Some(reply) = call.done_before(&error)
                        {
                            return Ok(reply);
                        }
                        let is_settled = call.settles_earlier_copies(&error);
                        if let Some(error) = search.settle(&target.name, error, is_settled) {
                            return Err(error);
                        }
                    }
                    Err((failure, leader)) => {
                        search.note(failure, leader, repeat);
                        self.hints.forget(target.group);
                    }
                }
            } else {
                let until = Instant::now() + search.end_round();
                if until >= deadline {
                    return Err(search.failure(target));
                }
                self.pause(target.group, until).await;
            }
            if Instant::now() >= deadline {
                return Err(search.failure(target));
            }
        }
    }

    /// Sends the call to one broker. An outer error means that the call may be retried, and includes the leader if the
    /// broker named one.
    async fn attempt<C: Call>(
        &self,
        here: &impl Serve<C>,
        target: &Target,
        call: &C,
        broker: NodeId,
        deadline: Instant,
    ) -> Result<Result<C::Reply, Error>, (AttemptFailure, Option<NodeId>)> {
        let repeat = repeat(call);
        let answer = if broker == self.id() {
            // An isolated leader must not use up the whole deadline.
            let deadline = match repeat {
                RetrySafety::DoesOnce => deadline.min(Instant::now() + ANSWER_PATIENCE),
                RetrySafety::Harms | RetrySafety::ChangesNothing => deadline,
            };
            // Boxed, because every caller's future would otherwise embed the handler's future.
            Ok(Box::pin(here.serve(target, call.clone(), deadline)).await)
        } else if target.group != METADATA_GROUP && self.node.is_silent(broker) {
            // The metadata group is exempt: a new or removed node receives no heartbeats, but must still call it.
            Err(CallError::NotSent { to: broker, why: "it sends no heartbeats".to_owned() })
        } else {
            self.ask(broker, target.group, call.clone(), deadline).await
        };
        match answer {
            Ok(Ok(reply)) => Ok(Ok(reply)),
            Ok(Err(NotServed::Failed(error)))
                if error.kind == ErrorKind::OutcomeUnknown && repeat == RetrySafety::DoesOnce =>
            {
                Err((AttemptFailure::Unanswered(error.message), None))
            }
            Ok(Err(NotServed::Failed(error) | NotServed::Removed(error))) => Ok(Err(error)),
            Ok(Err(NotServed::NotLeader { leader, address })) => {
                self.note_address(leader, address.as_deref());
                Err((AttemptFailure::NotLeader, leader))
            }
            Err(CallError::NotSent { to, why }) => {
                let why = format!("broker {to} cannot be reached: {why}");
                Err((AttemptFailure::NotSent(why), None))
            }
            Err(CallError::Unanswered { to, why }) if repeat == RetrySafety::Harms => {
                let message = format!("{}: broker {to} did not respond: {why}", target.name);
                Ok(Err(Error::new(ErrorKind::OutcomeUnknown, message)))
            }
            Err(CallError::Unanswered { to, why }) => {
                let why = format!("broker {to} did not respond: {why}");
                Err((AttemptFailure::Unanswered(why), None))
            }
        }
    }

    /// Sends a call to a specific broker, without retries.
    pub(in crate::broker) async fn ask<C: Call>(
        &self,
        to: NodeId,
        group: GroupId,
        mut call: C,
        deadline: Instant,
    ) -> Result<Result<C::Reply, NotServed>, CallError> {
        let mut place = None;
        if !call.wait().is_zero()
            && let Some(at_once) = call.without_wait()
        {
            place = self.waiting_elsewhere.try_acquire().ok();
            if place.is_none() {
                // Wait locally, which does not occupy an inter-broker call slot.
                let until = Instant::now() + WAIT_HERE_MAX.min(call.wait());
                let _waits = stages::begin(Stage::Wait, Some(group));
                sleep_until(until.min(deadline)).await;
                call = at_once;
            }
        }
        let now = Instant::now();
        let (deadline, patience) = match repeat(&call) {
            RetrySafety::Harms => (deadline, SUCCEEDED_PATIENCE_IF_REPEAT_HARMS),
            RetrySafety::DoesOnce | RetrySafety::ChangesNothing => {
                let image = self.image();
                let transfer_time =
                    image.group(group).map(|(_, _, topic, _)| topic.settings.transfer_time());
                let timeout = call.wait() + ANSWER_PATIENCE + transfer_time.unwrap_or_default();
                (deadline.min(now + timeout), SUCCEEDED_PATIENCE)
            }
        };
        let lane = if call.is_abandoned() { Lane::Read } else { Lane::Call };
        let (budget, waits) = (deadline.saturating_duration_since(now), !call.wait().is_zero());
        let terms = CallContext { budget, trace: stages::recorded_trace() };
        let body = call::encode_request(call, terms);
        // If the caller cancels a long poll, its time counts as waiting for records rather than as forwarding.
        let stage = if waits { Stage::Wait } else { Stage::Forward };
        let asks = stages::begin(stage, Some(group)).for_node(to);
        let reply = tokio::select! {
            reply = self.node.call(to, lane, C::KIND, group, body, deadline) => reply?,
            () = self.succeeded(to, group, patience) => {
                let why = "another broker has become the leader".to_owned();
                return Err(CallError::Unanswered { to, why });
            }
        };
        asks.turned_out(Stage::Forward);
        drop(place);
        let (elsewhere, reply) = call::decode_reply(reply).map_err(|error| {
            CallError::Unanswered { to, why: format!("cannot decode its response: {error}") }
        })?;
        stages::note_elsewhere(to, group, now.into_std(), &elsewhere);
        Ok(reply)
    }

    /// Completes once `patience` has passed since another broker replaced `leader` as the leader of `group`.
    async fn succeeded(&self, leader: NodeId, group: GroupId, patience: Duration) {
        let led_by = |role: &Role| match role {
            Role::Following { leader, .. } => *leader,
            Role::Electing { .. } => None,
            Role::Taking { .. } | Role::Leading { .. } => Some(self.id()),
        };
        let has_another = |role: &Role| led_by(role).is_some_and(|now| now != leader);
        let roles = self.node.group(group).map(|group| group.watch_role());
        let is_seen_here = match roles.filter(|roles| led_by(&roles.borrow()) == Some(leader)) {
            Some(mut roles) => roles.wait_for(has_another).await.is_ok(),
            None => false,
        };
        if !is_seen_here {
            self.until_replaced(leader, group).await;
        }
        sleep(patience).await;
    }

    /// Returns the not-leader error that names `leader`, with its address for callers that do not know it.
    pub(in crate::broker) fn led_by(&self, leader: Option<NodeId>) -> NotServed {
        let leader = leader.filter(|leader| *leader != self.id());
        let image = self.image();
        let address = leader.and_then(|leader| image.broker(leader)).map(|b| b.peer.clone());
        NotServed::NotLeader { leader, address }
    }

    /// Records the address of a leader that another broker named.
    fn note_address(&self, leader: Option<NodeId>, address: Option<&str>) {
        let (Some(leader), Some(address)) = (leader, address) else { return };
        if leader == self.id() {
            return;
        }
        // A node registers its own address. An address reported by another node is only a hint.
        if self.peers.knows(leader) {
            self.node.also_at(leader, address);
        } else {
            self.node.set_peer(leader, address);
        }
    }

    /// Returns a group's leader and its term, according to the local replica.
    pub(in crate::broker) fn leader_of(&self, group: GroupId) -> Option<(NodeId, u64)> {
        match self.node.group(group)?.role() {
            Role::Leading { term } => Some((self.id(), term.get())),
            Role::Following { term, leader } => leader.map(|leader| (leader, term.get())),
            Role::Electing { .. } | Role::Taking { .. } => None,
        }
    }

    /// Returns a group's leader according to the local replica.
    fn local_leader(&self, group: GroupId) -> Option<NodeId> {
        self.node.group(group).as_ref().and_then(Group::leader)
    }

    /// Waits until the local replica changes its role, or until `until`.
    async fn pause(&self, group: GroupId, until: Instant) {
        let _searches = stages::begin(Stage::Leader, Some(group));
        match self.node.group(group) {
            Some(group) => {
                let mut roles = group.watch_role();
                // Retry after the timeout, a role change, or the closing of the group.
                drop(timeout_at(until, roles.changed()).await);
            }
            None => sleep_until(until).await,
        }
    }
}

/// Returns whether the call is safe to retry.
fn repeat(call: &impl Call) -> RetrySafety {
    let repeat = call.repeat();
    if repeat == RetrySafety::Harms && planted!(RetryUnknown) {
        RetrySafety::DoesOnce
    } else {
        repeat
    }
}
