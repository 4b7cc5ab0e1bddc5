//! Routes a call to the leader of a Raft group: it is served locally if this node leads, and
//! otherwise forwarded in one hop. If the leader is unreachable, a broker that names it as the
//! leader [relays](relay) the call. For a group with one replica, any other broker does.
//!
//! | result of an attempt | non-idempotent write | idempotent write | read |
//! |---|---|---|---|
//! | a reply, or a definite error | returned | returned | returned |
//! | not the leader, or never sent | retried elsewhere | retried elsewhere | retried elsewhere |
//! | sent, but no response | never retried; outcome unknown | retried; unknown if no attempt gets a response | retried elsewhere |
//!
//! An idempotent producer's batch can be retried, because a leader that already has it returns its
//! offset. Two responses settle the outcome: a reply, and a sequence gap before the batch, which
//! could not exist if it had been appended. Any other error concerns only the latest attempt. If it
//! is retriable the call is retried, and otherwise the outcome stays unknown.
//!
//! An unanswered attempt may still be on its way. [Permits](permits) keep it from taking effect
//! after its retry.
//!
//! A hung broker delays a call only until failover. Once another broker leads, the old leader's
//! response is awaited only briefly, and a broker that sends no heartbeats is not called at all.
//!
//! Every candidate is tried once per round. The pause between rounds ends early when the local
//! replica learns of a leader. The deadline bounds the whole process.
//!
//! The router is independent of specific calls: the component that makes a call also serves it on
//! the leader ([`Serve`]). Its logic is compiled once, for [calls without their types](erased).

mod call;
mod erased;
mod hints;
mod leader_search;
mod leaders;
mod losses;
mod outcomes;
mod peers;
mod permits;
mod permitted;
mod relay;
mod revision;
mod survey;

pub use call::{
    Call, Lateness, Message, NotServed, RetrySafety, declare_call, plain_messages,
    reject_trailing_bytes,
};
pub(crate) use call::{decode_request, encode_not_served, encode_reply, undecodable, with_stages};
#[cfg(fuzzing)]
pub use call::{reencode_reply, reencode_request};
pub use leaders::{GetLeaders, LeaderRequirement, Leaders};
pub use outcomes::outcome_unknown;
pub(crate) use outcomes::stopped_error;
pub use peers::Peers;
pub(crate) use permits::Permit;
pub use permitted::GetPermit;
pub(crate) use relay::RELAY_KIND;
pub(crate) use revision::GET_REVISION_KIND;
pub use revision::{ConfirmRevision, ConfirmedImage, METADATA_TIMEOUT};
pub use survey::{Reports, Survey, has_majority};

use bytes::Bytes;
use call::CallContext;
use erased::{AnyCall, AnyRouted, Properties, Routed};
use hints::LeaderHints;
use leader_search::{AttemptFailure, LeaderSearch};
use leaders::FailedLeaderLookups;
use parking_lot::Mutex;
use permits::Permits;
use protocol::{PartitionId, TopicName};
use raft::{CallError, Group, GroupId, Node, NodeId, Role};
use relay::Envelope;
use server_core::error::{Error, ErrorKind};
use server_core::loss::LostPart;
use server_core::metadata::{Image, METADATA_GROUP, Placement};
use server_core::shared_rounds::SharedRounds;
use server_core::stages::{self, Stage};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use thread_safe::ThreadSafe;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The timeout of one attempt of a retriable call, in addition to the call's own wait. Another
/// broker is tried afterwards.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a replaced leader may still take to respond to a retriable call. After a clean transfer
/// it responds immediately.
const FAILOVER_GRACE: Duration = Duration::from_millis(20);
/// How long a replaced leader may still take to respond to a non-retriable call. The outcome is
/// unknown afterwards.
const FAILOVER_GRACE_NO_RETRY: Duration = Duration::from_millis(500);
/// The maximum number of this node's calls that long-poll other brokers for records. Each occupies
/// one of the 1,024 call slots between two nodes, which produce requests also need. A cancelled
/// call frees its slot.
const LONG_POLLS_MAX: usize = 512;
/// The longest that a call waits locally when too many are long-polling. It then returns whatever
/// is available.
const LOCAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// A component that serves calls from this node's local state.
pub trait Serve<C: Call>: Sync {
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
pub struct Target {
    /// The Raft group whose leader is called.
    pub group: GroupId,
    /// The group's name in messages, such as `orders-3`.
    pub name: String,
    /// The brokers that may be the leader.
    pub candidates: Vec<NodeId>,
}

/// The way of one attempt.
#[derive(Clone, Copy)]
struct Path {
    broker: NodeId,
    /// The broker that relays the call, if any.
    via: Option<NodeId>,
    /// Whether the call is retried.
    safety: RetrySafety,
}

/// The reason why a call may be retried, and the leader if the broker named one.
type Retry = (AttemptFailure, Option<NodeId>);
/// The result of one attempt. The call holds the reply of a successful one.
type AttemptResult = Result<Result<(), Error>, Retry>;

/// Finds the leaders of Raft groups and sends calls to them.
#[derive(ThreadSafe)]
pub struct Router {
    node: Node,
    images: watch::Receiver<Arc<Image>>,
    peers: Arc<Peers>,
    hints: LeaderHints,
    failed_lookups: FailedLeaderLookups,
    long_polls: Semaphore,
    permits: Permits,
    lost: Mutex<BTreeMap<GroupId, Vec<LostPart>>>,
    revision_rounds: SharedRounds,
}

impl Target {
    /// Returns the target for the metadata group, whose leader is one of `candidates`.
    pub fn metadata(candidates: Vec<NodeId>) -> Self {
        Self { group: METADATA_GROUP, name: "the metadata".to_owned(), candidates }
    }

    /// Returns the target for a group with the given placement.
    pub fn from_placement(name: String, placement: &Placement) -> Self {
        Self { group: placement.group, name, candidates: placement.candidates() }
    }
}

impl Router {
    pub fn new(node: Node, images: watch::Receiver<Arc<Image>>, peers: Arc<Peers>) -> Self {
        let long_polls = Semaphore::new(LONG_POLLS_MAX);
        let hints = LeaderHints::default();
        let failed_lookups = FailedLeaderLookups::default();
        Self {
            revision_rounds: SharedRounds::default(),
            node,
            images,
            peers,
            hints,
            failed_lookups,
            long_polls,
            permits: Permits::new(),
            lost: Mutex::default(),
        }
    }

    /// Returns this node's Raft groups and connections.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the ID of this node.
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// Returns the known peers.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns this node's current copy of the metadata.
    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.images.borrow())
    }

    /// Subscribes to metadata changes.
    pub fn images(&self) -> watch::Receiver<Arc<Image>> {
        self.images.clone()
    }

    /// Waits until this node's metadata has the lowest feature level at which it serves.
    pub async fn await_floor(&self) {
        // The sender is dropped only when the node stops, and then nothing is served either.
        if self.images().wait_for(|image| !image.is_below_floor()).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    #[boxed]
    async fn await_floor_until(&self, deadline: Instant) -> Result<(), Error> {
        timeout_at(deadline, self.await_floor()).await.or_else(|_| self.image().check_floor())
    }

    /// Returns the name of a group for use in messages.
    pub fn name_of(&self, group: GroupId) -> String {
        self.image().name_of(group)
    }

    /// Returns the target for a partition.
    pub fn partition(&self, topic: &TopicName, partition: PartitionId) -> Result<Target, Error> {
        let image = self.image();
        let (_, placement) = image.partition(topic, partition)?;
        Ok(Target::from_placement(format!("{topic}-{partition}"), placement))
    }

    /// Sends a call to the leader of the group, and retries where that is safe. `local` serves the
    /// call if this node is the leader.
    pub async fn route<C: Call>(
        &self,
        local: &impl Serve<C>,
        target: &Target,
        call: C,
        deadline: Instant,
    ) -> Result<C::Reply, Error> {
        let mut routed = Routed { local, call, reply: None };
        self.route_any(target, &mut routed, deadline).await?;
        Ok(routed.into_reply())
    }

    async fn route_any(
        &self,
        target: &Target,
        routed: &mut dyn AnyRouted,
        deadline: Instant,
    ) -> Result<(), Error> {
        let call = routed.call().properties();
        if !call.is_served_below_floor && self.images.borrow().is_below_floor() {
            self.await_floor_until(deadline).await?;
        }
        let has_permit = call.lateness != Lateness::Harmless;
        let is_once = call.lateness == Lateness::Once(());
        let safety = retry_safety(call);
        let mut unanswered = None;
        let mut search = LeaderSearch::default();
        loop {
            let likely = [self.local_leader(target.group), self.hints.get(target.group)];
            let relay = search.take_relay().filter(|(_, via)| self.may_relay(call, *via));
            let next = relay.map(|(leader, via)| (leader, Some(via)));
            let next = next.or_else(|| Some((search.next(&likely, &target.candidates)?, None)));
            if let Some((broker, via)) = next {
                let path = Path { broker, via, safety };
                let result = if has_permit {
                    let permit = &mut unanswered;
                    Box::pin(self.attempt_with_permit(target, routed, path, permit, deadline)).await
                } else {
                    self.attempt(target, routed, path, None, deadline).await
                };
                if is_once && unanswered.is_none() {
                    search.clear_doubt();
                }
                match result {
                    Ok(Ok(())) => {
                        self.hints.insert(target.group, broker);
                        if search.is_in_doubt() {
                            routed.qualify_reply();
                        }
                        return Ok(());
                    }
                    Ok(Err(error)) => {
                        if search.is_in_doubt() && routed.already_applied(&error) {
                            return Ok(());
                        }
                        let is_settled = routed.rules_out_earlier_attempts(&error);
                        if let Some(error) = search.final_error(&target.name, error, is_settled) {
                            return Err(error);
                        }
                    }
                    Err((failure, leader)) => {
                        if via.is_none() {
                            search.record_reachability(broker, &failure, leader);
                            if let Some(relay) = self.relay_to_sole_replica(target) {
                                search.add_relay(broker, relay);
                            }
                        }
                        search.record_failure(failure, leader, safety);
                        self.hints.remove(target.group);
                    }
                }
            } else {
                let retry_at = Instant::now() + search.end_round();
                if retry_at >= deadline {
                    return Err(self.with_loss(target.group, search.into_error(target)));
                }
                self.back_off(target.group, retry_at).await;
            }
            if Instant::now() >= deadline {
                return Err(self.with_loss(target.group, search.into_error(target)));
            }
        }
    }

    fn may_relay(&self, call: Properties, via: NodeId) -> bool {
        via != self.id() && call.is_relayable
    }

    /// Returns a broker that may relay calls to a group with one replica. Such a group has no
    /// follower that could name its leader.
    fn relay_to_sole_replica(&self, target: &Target) -> Option<NodeId> {
        let [replica] = *target.candidates else { return None };
        if target.group == METADATA_GROUP {
            return None;
        }
        let image = self.image();
        let mut brokers = image.brokers().map(|broker| broker.id);
        brokers.find(|id| ![replica, self.id()].contains(id) && !self.node.is_silent(*id))
    }

    /// Sends the call to one broker.
    async fn attempt(
        &self,
        target: &Target,
        routed: &mut dyn AnyRouted,
        path: Path,
        permit: Option<Permit>,
        deadline: Instant,
    ) -> AttemptResult {
        let Path { broker, via, safety } = path;
        let response = if broker == self.id() {
            // An isolated leader must not use up the whole deadline.
            let is_once = routed.call().properties().lateness == Lateness::Once(());
            let is_repeatable = safety == RetrySafety::Idempotent && !is_once;
            let deadline = if is_repeatable {
                deadline.min(Instant::now() + ATTEMPT_TIMEOUT)
            } else {
                deadline
            };
            Ok(self.serve_permitted(target, permit, is_once, routed.serve(target, deadline)).await)
        } else if via.is_none() && target.group != METADATA_GROUP && self.node.is_silent(broker) {
            // The metadata group is exempt: a new or removed node receives no heartbeats, but must
            // still call it.
            Err(CallError::NotSent { to: broker, why: "it sends no heartbeats".to_owned() })
        } else {
            let reply = self.call_via(path, target.group, routed.call(), permit, deadline).await;
            reply.and_then(|body| {
                routed.decode_reply(body).map_err(|error| unreadable(broker, &error))
            })
        };
        match response {
            Ok(Ok(())) => Ok(Ok(())),
            Ok(Err(refusal)) => self.after_refusal(refusal, safety).map(Err),
            Err(error) => after_call_error(target, error, safety).map(Err),
        }
    }

    /// Returns the final error of an attempt that a broker has not served, unless it is retried.
    fn after_refusal(&self, refusal: NotServed, safety: RetrySafety) -> Result<Error, Retry> {
        match refusal {
            NotServed::Failed(error)
                if error.kind == ErrorKind::OutcomeUnknown && safety == RetrySafety::Idempotent =>
            {
                Err((AttemptFailure::NoResponse(error.message), None))
            }
            NotServed::Failed(error) | NotServed::Removed(error) => Ok(error),
            NotServed::NotLeader { leader, address } => {
                self.record_leader_address(leader, address.as_deref());
                Err((AttemptFailure::NotLeader, leader))
            }
        }
    }

    /// Sends a call to a specific broker, without retries.
    pub async fn call_broker<C: Call>(
        &self,
        to: NodeId,
        group: GroupId,
        call: C,
        deadline: Instant,
    ) -> Result<Result<C::Reply, NotServed>, CallError> {
        let path = Path { broker: to, via: None, safety: retry_safety(call.properties()) };
        match call::decode_reply(self.call_via(path, group, &call, None, deadline).await?) {
            Ok(reply) => Ok(reply),
            Err(error) => Err(unreadable(to, &error)),
        }
    }

    /// Sends a call to another broker, and returns its encoded reply.
    #[boxed]
    async fn call_via(
        &self,
        path: Path,
        group: GroupId,
        call: &dyn AnyCall,
        permit: Option<Permit>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let Path { broker: to, via, safety } = path;
        let wait = call.properties().wait;
        let immediate = if wait.is_zero() { None } else { call.immediate() };
        let (mut call, mut slot) = (call, None);
        if let Some(immediate) = immediate.as_deref() {
            slot = self.long_polls.try_acquire().ok();
            if slot.is_none() {
                // Wait locally, which does not occupy an inter-broker call slot.
                let wake_at = Instant::now() + LOCAL_WAIT_MAX.min(wait);
                let _stage = stages::begin(Stage::Wait, Some(group));
                sleep_until(wake_at.min(deadline)).await;
                call = immediate;
            }
        }
        let now = Instant::now();
        let total_budget = deadline.saturating_duration_since(now);
        let Properties { kind, lateness, wait, is_cancellable, .. } = call.properties();
        let is_once = lateness == Lateness::Once(());
        let (deadline, grace) = match safety {
            RetrySafety::NonIdempotent => (deadline, FAILOVER_GRACE_NO_RETRY),
            RetrySafety::Idempotent | RetrySafety::Safe => {
                let image = self.image();
                let transfer_time =
                    image.group(group).map(|(_, _, topic, _)| topic.settings.transfer_time());
                let timeout = wait + ATTEMPT_TIMEOUT + transfer_time.unwrap_or_default();
                let grace = if is_once { FAILOVER_GRACE_NO_RETRY } else { FAILOVER_GRACE };
                (deadline.min(now + timeout), grace)
            }
        };
        let budget = deadline.saturating_duration_since(now);
        let is_long_poll = !wait.is_zero();
        let envelope = Envelope { to, kind, is_cancellable, budget };
        // Give a call that cannot be repeated the whole budget, because it keeps running after its
        // attempt times out, and the retry waits for it.
        let budget = if is_once { total_budget } else { budget };
        let context = CallContext { budget, trace: stages::sampled_trace_id() };
        let body = call.encode(context, permit);
        let reply = self.exchange(envelope, via, group, body, grace, is_long_poll).await?;
        drop(slot);
        let (remote_stages, reply) =
            call::split_stages(reply).map_err(|error| unreadable(to, &error))?;
        stages::merge_remote(to, group, now.into_std(), &remote_stages);
        Ok(reply)
    }

    /// Sends an encoded call, and waits for its reply until `grace` after a failover.
    async fn exchange(
        &self,
        envelope: Envelope,
        via: Option<NodeId>,
        group: GroupId,
        body: Vec<Bytes>,
        grace: Duration,
        is_long_poll: bool,
    ) -> Result<Bytes, CallError> {
        let to = envelope.to;
        // If the caller cancels a long poll, its time counts as waiting for records rather than as
        // forwarding.
        let stage = if is_long_poll { Stage::Wait } else { Stage::Forward };
        let timer = stages::begin(stage, Some(group)).for_node(to);
        let reply = tokio::select! {
            reply = self.send(envelope, via, group, body) => reply?,
            () = self.await_failover(to, group, grace) => {
                let reason = "another broker has become the leader".to_owned();
                return Err(CallError::Unanswered { to, why: reason });
            }
        };
        timer.finish_as(Stage::Forward);
        Ok(reply)
    }

    /// Completes once `grace` has passed since another broker replaced `leader` as the leader of
    /// `group`.
    async fn await_failover(&self, leader: NodeId, group: GroupId, grace: Duration) {
        let leader_in = |role: &Role| match role {
            Role::Following { leader, .. } => *leader,
            Role::Electing { .. } => None,
            Role::Taking { .. } | Role::Leading { .. } => Some(self.id()),
        };
        let is_replaced = |role: &Role| leader_in(role).is_some_and(|current| current != leader);
        let roles = self.node.group(group).map(|group| group.watch_role());
        let is_seen_locally = match roles.filter(|roles| leader_in(&roles.borrow()) == Some(leader))
        {
            Some(mut roles) => roles.wait_for(is_replaced).await.is_ok(),
            None => false,
        };
        if !is_seen_locally {
            self.await_replacement(leader, group).await;
        }
        sleep(grace).await;
    }

    /// Returns the not-leader error that names `leader`, with its address for callers that do not
    /// know it.
    pub fn not_leader(&self, leader: Option<NodeId>) -> NotServed {
        let leader = leader.filter(|leader| *leader != self.id());
        let image = self.image();
        let address = leader.and_then(|leader| image.broker(leader)).map(|b| b.peer.clone());
        NotServed::NotLeader { leader, address }
    }

    /// Records the address of a leader that another broker named.
    fn record_leader_address(&self, leader: Option<NodeId>, address: Option<&str>) {
        let (Some(leader), Some(address)) = (leader, address) else { return };
        if leader == self.id() {
            return;
        }
        // A node registers its own address. An address reported by another node is only a hint.
        if self.peers.contains(leader) {
            self.node.add_fallback_address(leader, address);
        } else {
            self.node.set_peer(leader, address);
        }
    }

    /// Returns a group's leader and its term, according to the local replica.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<(NodeId, u64)> {
        match self.node.group(group)?.role() {
            Role::Leading { term } => Some((self.id(), term.get())),
            Role::Following { term, leader } => leader.map(|leader| (leader, term.get())),
            Role::Electing { .. } | Role::Taking { .. } => None,
        }
    }

    /// Returns the broker that last served a routed call to `group`, unless a later call failed.
    pub fn last_server(&self, group: GroupId) -> Option<NodeId> {
        self.hints.get(group)
    }

    /// Returns the broker that a call to `group` would try first, if one is known to lead it.
    pub(crate) fn likely_leader(&self, group: GroupId) -> Option<NodeId> {
        self.local_leader(group).or_else(|| self.hints.get(group))
    }

    /// Returns a group's leader according to the local replica.
    fn local_leader(&self, group: GroupId) -> Option<NodeId> {
        self.node.group(group).as_ref().and_then(Group::leader)
    }

    /// Waits until the local replica changes its role, or until `until`.
    async fn back_off(&self, group: GroupId, until: Instant) {
        let _stage = stages::begin(Stage::Leader, Some(group));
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

/// Returns the final error of an attempt without a response, unless it is retried.
fn after_call_error(
    target: &Target,
    error: CallError,
    safety: RetrySafety,
) -> Result<Error, Retry> {
    match error {
        CallError::NotSent { to, why: reason } => {
            let reason = format!("broker {to} cannot be reached: {reason}");
            Err((AttemptFailure::NotSent(reason), None))
        }
        CallError::Unanswered { to, why: reason } if safety == RetrySafety::NonIdempotent => {
            let message = format!("{}: broker {to} did not respond: {reason}", target.name);
            Ok(Error::new(ErrorKind::OutcomeUnknown, message))
        }
        CallError::Unanswered { to, why: reason } => {
            let reason = format!("broker {to} did not respond: {reason}");
            Err((AttemptFailure::NoResponse(reason), None))
        }
    }
}

/// Returns the error for a response that cannot be decoded.
fn unreadable(to: NodeId, error: &io::Error) -> CallError {
    CallError::Unanswered { to, why: format!("cannot decode its response: {error}") }
}

/// Returns whether the call is safe to retry.
fn retry_safety(Properties { safety, .. }: Properties) -> RetrySafety {
    if planted!(RetryUnknown) && safety == RetrySafety::NonIdempotent {
        return RetrySafety::Idempotent;
    }
    safety
}
