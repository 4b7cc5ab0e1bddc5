//! Finding the leader of a group and asking it: here if this node leads, else over there, one hop.
//!
//! | answer | a write | a write that may come twice | a read |
//! |---|---|---|---|
//! | a reply, or a definite error | the answer | the answer | the answer |
//! | not the leader, never sent | asked again elsewhere | asked again elsewhere | asked again elsewhere |
//! | sent, no answer; outcome unknown | never asked again | asked again; unknown if nobody ever answers | asked again elsewhere |
//!
//! An idempotent producer's batch may come twice: the leader that has it already says where it is. So the answer is
//! exact once there is one: a reply, or a gap before the batch (there were none, had it been appended). Another
//! error is about this copy and not about the one before: if it can pass it is waited for, else the outcome stays
//! unknown.
//!
//! A broker that hangs holds nobody up for longer than its succession takes: once another broker leads, the old one's
//! answer is waited for a moment only, and while it is silent it is not asked.
//!
//! Every candidate is asked once a round; between two rounds there is a pause, which ends early when the local
//! replica learns of a leader. The deadline bounds all of it.
//!
//! The router knows no call by name: the part of the broker that makes a call also answers it on the leader
//! ([`Serve`]).

mod call;
mod hints;
mod leaders;
mod outcomes;
mod peers;
mod search;

pub use call::NotServed;
pub(in crate::broker) use call::{
    Call, Message, Repeat, decode_request, encode_not_served, encode_reply, no_batches,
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
use call::Terms;
use hints::Hints;
use leaders::Missed;
use protocol::{PartitionId, TopicName};
use raft::{CallError, Group, GroupId, Lane, Node, NodeId, Role};
use search::{AttemptFailure, Search};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// How long one broker may take to answer what may be asked again, beyond the wait asked for, before another is
/// asked.
const ANSWER_PATIENCE: Duration = Duration::from_secs(2);
/// How long a broker that has a successor may take to answer what may be asked again; one that only handed over does so at once.
const SUCCEEDED_PATIENCE: Duration = Duration::from_millis(20);
/// The same for what may not: afterwards its outcome is unknown.
const SUCCEEDED_PATIENCE_IF_REPEAT_HARMS: Duration = Duration::from_millis(500);
/// Calls of this node that wait at other brokers for records to come. Each holds a place among the calls between two
/// nodes (1,024), where produces need some too. Callers that are gone leave theirs.
const WAITING_ELSEWHERE_MAX: usize = 512;
/// How long a call waits here that finds so many waiting elsewhere; it is answered with what is there then.
const WAIT_HERE_MAX: Duration = Duration::from_secs(1);

/// Answers calls from what is on this node.
pub(in crate::broker) trait Serve<C: Call>: Sync {
    /// Answers a call about the group of `target`, or says that another broker can.
    fn serve(
        &self,
        target: &Target,
        call: C,
        deadline: Instant,
    ) -> impl Future<Output = Result<C::Reply, NotServed>> + Send;
}

/// The group that a call is about.
#[derive(Debug, Clone)]
pub(in crate::broker) struct Target {
    /// The Raft group whose leader is called.
    pub(in crate::broker) group: GroupId,
    /// Its name in messages, such as `orders-3`.
    pub(in crate::broker) name: String,
    /// The brokers that may lead it.
    pub(in crate::broker) candidates: Vec<NodeId>,
}

/// Finds leaders and asks them.
pub(in crate::broker) struct Router {
    node: Node,
    images: watch::Receiver<Arc<Image>>,
    peers: Arc<Peers>,
    hints: Hints,
    missed: Missed,
    waiting_elsewhere: Semaphore,
}

impl Target {
    /// The metadata group, which these brokers may lead.
    pub(in crate::broker) fn metadata(candidates: Vec<NodeId>) -> Self {
        Self { group: METADATA_GROUP, name: "the metadata".to_owned(), candidates }
    }

    /// A group where its replicas were placed.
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
        let (hints, missed) = (Hints::default(), Missed::default());
        Self { node, images, peers, hints, missed, waiting_elsewhere }
    }

    /// This node's Raft groups and connections.
    pub(in crate::broker) fn node(&self) -> &Node {
        &self.node
    }

    /// The id of this node.
    pub(in crate::broker) fn id(&self) -> NodeId {
        self.node.id()
    }

    /// The nodes that this one knows.
    pub(in crate::broker) fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The metadata as this node knows it now.
    pub(in crate::broker) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.images.borrow())
    }

    /// The metadata as it changes.
    pub(in crate::broker) fn images(&self) -> watch::Receiver<Arc<Image>> {
        self.images.clone()
    }

    /// The name of a group in messages.
    pub(in crate::broker) fn name_of(&self, group: GroupId) -> String {
        self.image().name_of(group)
    }

    /// The group of a partition.
    pub(in crate::broker) fn partition(
        &self,
        topic: &TopicName,
        partition: PartitionId,
    ) -> Result<Target, Error> {
        let image = self.image();
        let (_, placed) = image.partition(topic, partition)?;
        Ok(Target::placed(format!("{topic}-{partition}"), placed))
    }

    /// Asks the leader of the group, wherever it is; `here` answers if this node is asked.
    pub(in crate::broker) async fn route<C: Call>(
        &self,
        here: &impl Serve<C>,
        target: &Target,
        call: C,
        deadline: Instant,
    ) -> Result<C::Reply, Error> {
        let repeat = repeat(&call);
        let mut search = Search::default();
        loop {
            let likely = [self.local_leader(target.group), self.hints.get(target.group)];
            if let Some(broker) = search.next(&likely, &target.candidates) {
                match self.attempt(here, target, &call, (broker, deadline)).await {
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

    /// Asks one broker. An error of the outer kind says that nothing was done, or that it does not matter, and who
    /// leads instead if that was said.
    async fn attempt<C: Call>(
        &self,
        here: &impl Serve<C>,
        target: &Target,
        call: &C,
        (broker, deadline): (NodeId, Instant),
    ) -> Result<Result<C::Reply, Error>, (AttemptFailure, Option<NodeId>)> {
        let repeat = repeat(call);
        let answer = if broker == self.id() {
            // A leader that was cut off from the others must not take all the time there is.
            let deadline = match repeat {
                Repeat::DoesOnce => deadline.min(Instant::now() + ANSWER_PATIENCE),
                Repeat::Harms | Repeat::ChangesNothing => deadline,
            };
            // Boxed: every caller would carry the depth of all that can be asked.
            Ok(Box::pin(here.serve(target, call.clone(), deadline)).await)
        } else if target.group != METADATA_GROUP && self.node.is_silent(broker) {
            // Not so for the metadata: a node that is new, or has left, gets no signs of life and has to ask.
            Err(CallError::NotSent { to: broker, why: "it gives no sign of life".to_owned() })
        } else {
            self.ask(broker, target.group, call.clone(), deadline).await
        };
        match answer {
            Ok(Ok(reply)) => Ok(Ok(reply)),
            Ok(Err(NotServed::Failed(error)))
                if error.kind == ErrorKind::OutcomeUnknown && repeat == Repeat::DoesOnce =>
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
            Err(CallError::Unanswered { to, why }) if repeat == Repeat::Harms => {
                let message = format!("{}: broker {to} gave no answer: {why}", target.name);
                Ok(Err(Error::new(ErrorKind::OutcomeUnknown, message)))
            }
            Err(CallError::Unanswered { to, why }) => {
                let why = format!("broker {to} gave no answer: {why}");
                Err((AttemptFailure::Unanswered(why), None))
            }
        }
    }

    /// Asks another broker.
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
                // It waits here, where it takes no place among the calls between two nodes.
                let until = Instant::now() + WAIT_HERE_MAX.min(call.wait());
                let _waits = stages::begin(Stage::Wait, Some(group));
                sleep_until(until.min(deadline)).await;
                call = at_once;
            }
        }
        let now = Instant::now();
        let (deadline, patience) = match repeat(&call) {
            Repeat::Harms => (deadline, SUCCEEDED_PATIENCE_IF_REPEAT_HARMS),
            Repeat::DoesOnce | Repeat::ChangesNothing => {
                let image = self.image();
                let transfer_time =
                    image.group(group).map(|(_, _, topic, _)| topic.settings.transfer_time());
                let timeout = call.wait() + ANSWER_PATIENCE + transfer_time.unwrap_or_default();
                (deadline.min(now + timeout), SUCCEEDED_PATIENCE)
            }
        };
        let lane = if call.is_abandoned() { Lane::Read } else { Lane::Call };
        let (budget, waits) = (deadline.saturating_duration_since(now), !call.wait().is_zero());
        let terms = Terms { budget, trace: stages::recorded_trace() };
        let body = call::encode_request(call, terms);
        // A caller that goes away ends it here: then it waited for what the other node waits for.
        let stage = if waits { Stage::Wait } else { Stage::Forward };
        let asks = stages::begin(stage, Some(group)).for_node(to);
        let reply = tokio::select! {
            reply = self.node.call(to, lane, C::KIND, group, body, deadline) => reply?,
            () = self.succeeded(to, group, patience) => {
                let why = "another broker leads by now".to_owned();
                return Err(CallError::Unanswered { to, why });
            }
        };
        asks.turned_out(Stage::Forward);
        drop(place);
        let (elsewhere, reply) = call::decode_reply(reply)
            .map_err(|error| CallError::Unanswered { to, why: format!("its answer: {error}") })?;
        stages::note_elsewhere((to, group), now.into_std(), &elsewhere);
        Ok(reply)
    }

    /// Ends when a broker that was taken for the leader of the group has had a successor for that long.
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

    /// Says which broker leads, with its address for callers that do not know it.
    pub(in crate::broker) fn led_by(&self, leader: Option<NodeId>) -> NotServed {
        let leader = leader.filter(|leader| *leader != self.id());
        let image = self.image();
        let address = leader.and_then(|leader| image.broker(leader)).map(|b| b.peer.clone());
        NotServed::NotLeader { leader, address }
    }

    /// Remembers where a leader is that another broker named.
    fn note_address(&self, leader: Option<NodeId>, address: Option<&str>) {
        let (Some(leader), Some(address)) = (leader, address) else { return };
        if leader == self.id() {
            return;
        }
        // A node registers its own address; what others say of it is only a hint.
        if self.peers.knows(leader) {
            self.node.also_at(leader, address);
        } else {
            self.node.set_peer(leader, address);
        }
    }

    /// The leader of a group and its term, as the replica here knows them.
    pub(in crate::broker) fn leader_of(&self, group: GroupId) -> Option<(NodeId, u64)> {
        match self.node.group(group)?.role() {
            Role::Leading { term } => Some((self.id(), term.get())),
            Role::Following { term, leader } => leader.map(|leader| (leader, term.get())),
            Role::Electing { .. } | Role::Taking { .. } => None,
        }
    }

    /// The leader, as the replica here knows it.
    fn local_leader(&self, group: GroupId) -> Option<NodeId> {
        self.node.group(group).as_ref().and_then(Group::leader)
    }

    /// Waits until the replica here changes its role, or `until`.
    async fn pause(&self, group: GroupId, until: Instant) {
        let _searches = stages::begin(Stage::Leader, Some(group));
        match self.node.group(group) {
            Some(group) => {
                let mut roles = group.watch_role();
                // Time out, a role, or the group's end: each is a reason to look again.
                drop(timeout_at(until, roles.changed()).await);
            }
            None => sleep_until(until).await,
        }
    }
}

/// What sending the call again may do.
fn repeat(call: &impl Call) -> Repeat {
    let repeat = call.repeat();
    if repeat == Repeat::Harms && planted!(RetryUnknown) { Repeat::DoesOnce } else { repeat }
}
