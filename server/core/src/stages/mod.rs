//! The latency breakdown of a request. The task that handles a request carries a task-local list of
//! timed parts, much like a tracing span. Code that waits records the wait in that list, so
//! intermediate layers do not have to pass it along.
//!
//! | stage | time spent |
//! |---|---|
//! | `body` | receiving the rest of the request |
//! | `turn` | queued behind other requests: for memory, for a permit, or in the partition's queue |
//! | `quota` | throttled, because the user exceeded a produce or fetch quota |
//! | `wait` | waiting for something to return, such as new records or other group members |
//! | `leader` | waiting for the partition to have a known leader |
//! | `forward` | sending the request or its response between two nodes |
//! | `serve` | on the other node, working or in a wait that has no stage of its own |
//! | `confirm` | waiting for a quorum to confirm leadership |
//! | `read` | reading records from the log |
//! | `log` | appending the records to the leader's log and flushing them |
//! | `replicate` | waiting for a quorum of replicas to have the records |
//! | `apply` | applying the committed entries |
//! | `answer` | sending the response to the client |
//!
//! Parts shorter than `PART_MIN` are recorded only if the request is traced, so a fast request
//! costs just a few clock reads.

mod path;
mod proposal;
mod trace;

pub use path::critical_path;
pub use proposal::TimedProposal;
pub(crate) use proposal::enqueue;
pub use proposal::propose;
pub use trace::{TRACE_PARENT, Trace, new_span};

use parking_lot::Mutex;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use storage::GroupId;

/// The shortest part that is recorded for an untraced request.
const PART_MIN: Duration = Duration::from_millis(1);
/// The maximum number of parts recorded per request. Later parts are dropped.
pub(crate) const PARTS_MAX: usize = 256;

macro_rules! stages {
    ($($stage:ident = $name:literal $about:literal;)*) => {
        /// A phase in which a request spends time. The module documentation describes each one.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Stage { $(#[doc = $about] $stage,)* }

        impl Stage {
            /// All stages, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$stage),*];

            /// Returns the name used in logs and traces.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$stage => $name,)* }
            }
        }
    };
}

stages! {
    Body      = "body"      "Receiving the rest of the request.";
    Turn      = "turn"      "Queued behind other requests.";
    Quota     = "quota"     "Throttled by the user's quota.";
    Wait      = "wait"      "Waiting for something to return.";
    Leader    = "leader"    "Waiting for a known leader.";
    Forward   = "forward"   "Forwarding the request to another node.";
    Serve     = "serve"     "Being handled by the other node.";
    Confirm   = "confirm"   "Confirming leadership with a quorum.";
    Read      = "read"      "Reading records from the log.";
    Log       = "log"       "Appending records to the leader's log.";
    Replicate = "replicate" "Replicating records to a quorum.";
    Apply     = "apply"     "Applying committed entries.";
    Answer    = "answer"    "Sending the response to the client.";
}

impl Stage {
    /// Returns whether a wait in this stage is intentional, however long it lasts.
    pub const fn is_intentional(self) -> bool {
        matches!(self, Self::Quota | Self::Wait)
    }

    /// Returns whether this stage can enclose other stages, in which case only the remaining time
    /// is attributed to it.
    const fn is_enclosing(self) -> bool {
        matches!(self, Self::Serve | Self::Forward | Self::Answer)
    }
}

/// A timed interval that a request spent in one stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageInterval {
    /// The stage that the request was in.
    pub stage: Stage,
    /// The Raft group involved, if any.
    pub group: Option<GroupId>,
    /// The node on which the part ran, if the request was forwarded.
    pub node: Option<NodeId>,
    /// The node that the part waited for: the target of a forwarded request, or the follower that
    /// completed the quorum.
    pub peer: Option<NodeId>,
    /// The id of the part's trace span, if one has been assigned.
    pub span: Option<u64>,
    /// The start time, relative to the start of the request.
    pub began: Duration,
    /// The duration of the part.
    pub took: Duration,
}

impl StageInterval {
    /// Returns the end time, relative to the start of the request.
    pub fn ended(&self) -> Duration {
        self.began + self.took
    }
}

tokio::task_local! {
    /// The parts of the request that the current task is handling.
    static CURRENT: Stages;
}

/// The recorded parts of one request. Clones share the same list.
#[derive(Debug, Clone)]
pub struct Stages(Arc<StageRecording>);

#[derive(Debug)]
struct StageRecording {
    started: Instant,
    /// The trace that the request belongs to, if any.
    trace: OnceLock<Trace>,
    parts: Mutex<Vec<StageInterval>>,
    /// The most recent error that made the request wait, if any.
    cause: Mutex<Option<String>>,
}

impl Stages {
    /// Creates an empty list for a request that started at `started`.
    pub fn since(started: Instant) -> Self {
        Self::of_trace(started, None)
    }

    /// Creates an empty list for a request that may belong to a trace. If the trace is sampled,
    /// short parts are recorded too.
    pub fn of_trace(started: Instant, trace: Option<Trace>) -> Self {
        let trace = trace.map_or_else(OnceLock::new, OnceLock::from);
        let parts = Mutex::default();
        let cause = Mutex::default();
        Self(Arc::new(StageRecording { started, trace, parts, cause }))
    }

    /// Returns the trace that the request belongs to.
    pub(crate) fn trace(&self) -> Option<&Trace> {
        self.0.trace.get()
    }

    /// Returns the trace if it is sampled, in which case short parts are recorded too.
    pub fn sampled_trace(&self) -> Option<&Trace> {
        self.trace().filter(|trace| trace.is_sampled)
    }

    /// Returns the start time of the request.
    pub fn started(&self) -> Instant {
        self.0.started
    }

    /// Wraps a future so that it records its parts in this list.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Runs a function so that it records its parts in this list.
    pub fn sync_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self.clone(), work)
    }

    /// Returns the parts recorded so far.
    pub fn parts(&self) -> Vec<StageInterval> {
        self.0.parts.lock().clone()
    }

    /// Returns the most recent error that made the request wait; see [`record_cause`].
    pub fn cause(&self) -> Option<String> {
        self.0.cause.lock().clone()
    }

    /// Records a completed part that involves no Raft group.
    pub fn record(&self, stage: Stage, started: Instant, ended: Instant) {
        self.record_part(stage, None, None, started, ended);
    }

    fn record_part(
        &self,
        stage: Stage,
        group: Option<GroupId>,
        peer: Option<NodeId>,
        started: Instant,
        ended: Instant,
    ) {
        let duration = ended.saturating_duration_since(started);
        if duration >= PART_MIN || self.sampled_trace().is_some() {
            let started = started.saturating_duration_since(self.0.started);
            self.push([StageInterval {
                stage,
                group,
                node: None,
                peer,
                span: None,
                began: started,
                took: duration,
            }]);
        }
    }

    fn push(&self, new_parts: impl IntoIterator<Item = StageInterval>) {
        let mut parts = self.0.parts.lock();
        let capacity = PARTS_MAX - parts.len();
        parts.extend(new_parts.into_iter().take(capacity));
    }
}

/// A guard for a part in progress, which records the part when it is dropped.
#[derive(Debug)]
#[must_use = "the part ends when it is dropped"]
pub struct StageTimer {
    stage: Stage,
    group: Option<GroupId>,
    peer: Option<NodeId>,
    started: Instant,
}

/// Starts a part of the request that the current task is handling.
pub fn begin(stage: Stage, group: Option<GroupId>) -> StageTimer {
    StageTimer { stage, group, peer: None, started: Instant::now() }
}

impl StageTimer {
    /// Sets the node that this part waits for.
    pub fn for_node(mut self, node: NodeId) -> Self {
        self.peer = Some(node);
        self
    }

    /// Ends the part and records it under a different stage than it started with.
    pub fn finish_as(mut self, stage: Stage) {
        self.stage = stage;
    }
}

impl Drop for StageTimer {
    fn drop(&mut self) {
        record_current(self.stage, self.group, self.peer, self.started, Instant::now());
    }
}

/// Records a part of the current task's request, if there is one.
fn record_current(
    stage: Stage,
    group: Option<GroupId>,
    peer: Option<NodeId>,
    started: Instant,
    ended: Instant,
) {
    // Other tasks, such as maintenance tasks, have no list.
    CURRENT.try_with(|stages| stages.record_part(stage, group, peer, started, ended)).ok();
}

/// Records why the current task's request had to wait. The stages show only where it waited.
pub fn record_cause(cause: &str) {
    CURRENT.try_with(|stages| *stages.0.cause.lock() = Some(cause.to_owned())).ok();
}

/// Returns the trace id of the current task's request, if its trace is sampled.
pub fn sampled_trace_id() -> Option<u128> {
    CURRENT.try_with(|stages| Some(stages.sampled_trace()?.id)).ok().flatten()
}

/// Returns the `traceparent` value that the client sent with the current task's request.
pub fn client_traceparent() -> Option<Arc<str>> {
    CURRENT.try_with(|stages| stages.trace()?.text.clone()).ok().flatten()
}

/// Attaches the current task's request to a trace.
pub fn join_trace(trace: Trace) {
    // A request belongs to at most one trace.
    CURRENT.try_with(|stages| stages.0.trace.set(trace).ok()).ok();
}

/// Merges the parts that another node recorded while it handled a forwarded request. The clocks are
/// not synchronized, so the network time is assumed to be equal in both directions.
pub fn merge_remote(node: NodeId, group: GroupId, sent_at: Instant, remote: &RemoteStages) {
    let merge = |stages: &Stages| {
        let network_time = sent_at.elapsed().saturating_sub(remote.took);
        let arrived = sent_at.saturating_duration_since(stages.0.started) + network_time / 2;
        let part = |part: &StageInterval| StageInterval {
            node: part.node.or(Some(node)),
            began: arrived.saturating_add(part.began),
            ..*part
        };
        if !remote.is_empty() {
            let serve = StageInterval {
                stage: Stage::Serve,
                group: Some(group),
                node: Some(node),
                peer: None,
                span: remote.span,
                began: arrived,
                took: remote.took,
            };
            stages.push(std::iter::once(serve).chain(remote.parts.iter().map(part)));
        }
    };
    CURRENT.try_with(merge).ok();
}

/// The parts that a node recorded while it handled a forwarded request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteStages {
    /// The total handling time on that node.
    took: Duration,
    /// The id of the trace span for the handling, if the trace is sampled.
    span: Option<u64>,
    parts: Vec<StageInterval>,
}

impl From<&Stages> for RemoteStages {
    fn from(stages: &Stages) -> Self {
        let span = stages.sampled_trace().map(|trace| trace.span);
        Self { took: stages.0.started.elapsed(), span, parts: stages.parts() }
    }
}

impl RemoteStages {
    /// Returns whether there is nothing worth reporting.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.took < PART_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_records_only_slow_stages_unless_it_is_traced() {
        let stages = Stages::since(Instant::now());
        stages.scope(async { drop(begin(Stage::Read, None)) }).await;
        assert_eq!(stages.parts(), []);
        let traced = async {
            join_trace(Trace::random());
            drop(begin(Stage::Read, Some(GroupId::new(7))));
        };
        stages.scope(traced).await;
        let recorded = stages.parts();
        assert_eq!(recorded.iter().map(|part| part.stage).collect::<Vec<_>>(), [Stage::Read]);
        // Outside a request, nothing is recorded and nothing fails.
        drop(begin(Stage::Read, None));
        let many = (0..PARTS_MAX * 2).map(|_| recorded[0]);
        stages.push(many);
        assert_eq!(stages.parts().len(), PARTS_MAX);
    }

    #[tokio::test]
    async fn remote_stages_are_placed_between_the_request_and_the_response() {
        let started = Instant::now();
        let stages = Stages::since(started);
        let part = StageInterval {
            stage: Stage::Log,
            group: None,
            node: None,
            peer: None,
            span: None,
            began: Duration::from_millis(1),
            took: Duration::from_millis(2),
        };
        let remote = RemoteStages { took: Duration::ZERO, span: Some(7), parts: vec![part] };
        stages.sync_scope(|| merge_remote(NodeId(3), GroupId::new(7), started, &remote));
        assert_eq!((stages.parts()[0].stage, stages.parts()[0].span), (Stage::Serve, Some(7)));
        let recorded = stages.parts()[1];
        assert_eq!((recorded.node, recorded.took), (Some(NodeId(3)), part.took));
        assert!(recorded.began >= part.began && recorded.began <= part.began + started.elapsed());
    }
}
