//! Where the time of a request goes. The task that works on a request carries a list of its parts along, as it would a
//! span; what waits for something notes that there, and nobody in between has to pass it on.
//!
//! | stage | in that time |
//! |---|---|
//! | `body` | the rest of the request was still on its way here |
//! | `turn` | others went first: memory or places were taken, or the queue of the partition was long |
//! | `quota` | its user had written or read more than the quota allows |
//! | `wait` | there was nothing to answer yet: no record, no other member of the group |
//! | `leader` | no node was known that leads the partition |
//! | `forward` | the request, or its answer, was on its way between two nodes |
//! | `serve` | the other node worked on it, or waited for what has no stage of its own |
//! | `confirm` | a majority had yet to confirm that the leader leads |
//! | `read` | records were read from the log |
//! | `log` | the leader's own log took the records, and its disk flushed them |
//! | `replicate` | a majority of the replicas had yet to have them |
//! | `apply` | the node applied what was committed |
//! | `answer` | the client took the answer |
//!
//! Parts that take less than [`PART_MIN`] are not noted, unless the request is traced: so one that is fast costs a few looks
//! at the clock.

mod path;
mod trace;

pub(crate) use path::critical_path;
pub(crate) use trace::{TRACE_PARENT, Trace, new_span};

use parking_lot::Mutex;
use raft::{Group, NodeId, Ordered, Outcome, Proposal, ProposalProgress, Timeline};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use storage::GroupId;

/// The shortest part that is noted of a request that is not traced.
const PART_MIN: Duration = Duration::from_millis(1);
/// The most parts that are noted of one request; later ones are left out.
pub(crate) const PARTS_MAX: usize = 256;

macro_rules! stages {
    ($($stage:ident = $name:literal $about:literal;)*) => {
        /// What a request waited for, or was worked on by. The head of the module says more.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub(crate) enum Stage { $(#[doc = $about] $stage,)* }

        impl Stage {
            /// All of them.
            pub(crate) const ALL: &[Self] = &[$(Self::$stage),*];

            /// Its name in logs and traces.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$stage => $name,)* }
            }
        }
    };
}

stages! {
    Body      = "body"      "The rest of the request was still to come.";
    Turn      = "turn"      "Other requests went first.";
    Quota     = "quota"     "The user was held back by his quota.";
    Wait      = "wait"      "There was nothing to answer yet.";
    Leader    = "leader"    "No leader was known.";
    Forward   = "forward"   "Another node was asked.";
    Serve     = "serve"     "The other node worked on it.";
    Confirm   = "confirm"   "The leader was being confirmed.";
    Read      = "read"      "Records were read.";
    Log       = "log"       "The leader's log took the records.";
    Replicate = "replicate" "A majority had yet to have them.";
    Apply     = "apply"     "What was committed was applied.";
    Answer    = "answer"    "The client took the answer.";
}

impl Stage {
    /// Whether such a wait is as it should be, however long it is.
    pub(crate) const fn is_by_design(self) -> bool {
        matches!(self, Self::Quota | Self::Wait)
    }

    /// Whether other stages may lie within it, and only the rest of its time is its own.
    const fn is_around(self) -> bool {
        matches!(self, Self::Serve | Self::Forward | Self::Answer)
    }
}

/// A part of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    /// What it was.
    pub(crate) stage: Stage,
    /// The Raft group that it was about.
    pub(crate) group: Option<GroupId>,
    /// The node where it was, if the request was passed on to another one.
    pub(crate) node: Option<NodeId>,
    /// The node that it waited for there: the one that was asked, or the follower that made a majority.
    pub(crate) peer: Option<NodeId>,
    /// The span that stands for it in a trace, if it has one already.
    pub(crate) span: Option<u64>,
    /// When it began, from the beginning of the request.
    pub(crate) began: Duration,
    /// How long it took.
    pub(crate) took: Duration,
}

impl Part {
    /// When it ended, from the beginning of the request.
    pub(crate) fn ended(&self) -> Duration {
        self.began + self.took
    }
}

tokio::task_local! {
    /// The parts of the request that this task works on.
    static CURRENT: Stages;
}

/// The parts of one request; clones are the same.
#[derive(Debug, Clone)]
pub(crate) struct Stages(Arc<Noted>);

#[derive(Debug)]
struct Noted {
    began: Instant,
    /// The trace that the request belongs to, if any.
    trace: OnceLock<Trace>,
    parts: Mutex<Vec<Part>>,
}

impl Stages {
    /// Those of a request that began then.
    pub(crate) fn since(began: Instant) -> Self {
        Self::of_trace(began, None)
    }

    /// The same, of one that belongs to a trace: if that is recorded, short parts are noted too.
    pub(crate) fn of_trace(began: Instant, trace: Option<Trace>) -> Self {
        let trace = trace.map_or_else(OnceLock::new, OnceLock::from);
        Self(Arc::new(Noted { began, trace, parts: Mutex::default() }))
    }

    /// The trace that the request belongs to.
    pub(crate) fn trace(&self) -> Option<&Trace> {
        self.0.trace.get()
    }

    /// The trace, if it is recorded: then short parts are noted too.
    pub(crate) fn recorded(&self) -> Option<&Trace> {
        self.trace().filter(|trace| trace.is_sampled)
    }

    /// When the request began.
    pub(crate) fn began(&self) -> Instant {
        self.0.began
    }

    /// Has a future note its parts here.
    pub(crate) fn follow<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Has a function note its parts here.
    pub(crate) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self.clone(), work)
    }

    /// What was noted so far.
    pub(crate) fn parts(&self) -> Vec<Part> {
        self.0.parts.lock().clone()
    }

    /// Notes a part that is over, and was about no group.
    pub(crate) fn note(&self, stage: Stage, time: (Instant, Instant)) {
        self.note_about(stage, None, None, time);
    }

    fn note_about(
        &self,
        stage: Stage,
        group: Option<GroupId>,
        peer: Option<NodeId>,
        (began, ended): (Instant, Instant),
    ) {
        let took = ended.saturating_duration_since(began);
        if took >= PART_MIN || self.recorded().is_some() {
            let began = began.saturating_duration_since(self.0.began);
            self.push([Part { stage, group, node: None, peer, span: None, began, took }]);
        }
    }

    fn push(&self, more: impl IntoIterator<Item = Part>) {
        let mut parts = self.0.parts.lock();
        let room = PARTS_MAX - parts.len();
        parts.extend(more.into_iter().take(room));
    }
}

/// A part that goes on; it is over when this is dropped.
#[derive(Debug)]
#[must_use = "the part ends when it is dropped"]
pub(crate) struct Running {
    stage: Stage,
    group: Option<GroupId>,
    peer: Option<NodeId>,
    began: Instant,
}

/// Begins a part of the request that this task works on.
pub(crate) fn begin(stage: Stage, group: Option<GroupId>) -> Running {
    Running { stage, group, peer: None, began: Instant::now() }
}

impl Running {
    /// Says which node it waits for.
    pub(crate) fn for_node(mut self, node: NodeId) -> Self {
        self.peer = Some(node);
        self
    }

    /// Ends the part, which was another one than it seemed.
    pub(crate) fn turned_out(mut self, stage: Stage) {
        self.stage = stage;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        note(self.stage, self.group, self.peer, (self.began, Instant::now()));
    }
}

/// Notes a part of the request that this task works on, if it works on one.
fn note(stage: Stage, group: Option<GroupId>, peer: Option<NodeId>, time: (Instant, Instant)) {
    // Other tasks, such as those of upkeep, have no list.
    CURRENT.try_with(|stages| stages.note_about(stage, group, peer, time)).ok();
}

/// The id of the trace that is recorded of the request that this task works on.
pub(crate) fn recorded_trace() -> Option<u128> {
    CURRENT.try_with(|stages| Some(stages.recorded()?.id)).ok().flatten()
}

/// The trace that the caller of the request names which this task works on, in his words.
pub(crate) fn named_trace() -> Option<Arc<str>> {
    CURRENT.try_with(|stages| stages.trace()?.text.clone()).ok().flatten()
}

/// The request that this task works on belongs to a trace, from now on.
pub(crate) fn join(trace: Trace) {
    // It belongs to one at most.
    CURRENT.try_with(|stages| stages.0.trace.set(trace).ok()).ok();
}

/// Takes over what another node noted while it answered for this one. Its clock is another one: the way there and the way
/// back are taken to be equally long.
pub(crate) fn note_elsewhere((node, group): (NodeId, GroupId), asked: Instant, there: &Elsewhere) {
    let take_over = |stages: &Stages| {
        let on_the_way = asked.elapsed().saturating_sub(there.took);
        let arrived = asked.saturating_duration_since(stages.0.began) + on_the_way / 2;
        let part = |part: &Part| Part {
            node: part.node.or(Some(node)),
            began: arrived.saturating_add(part.began),
            ..*part
        };
        if !there.is_empty() {
            let all = Part {
                stage: Stage::Serve,
                group: Some(group),
                node: Some(node),
                peer: None,
                span: there.span,
                began: arrived,
                took: there.took,
            };
            stages.push(std::iter::once(all).chain(there.parts.iter().map(part)));
        }
    };
    CURRENT.try_with(take_over).ok();
}

/// What a node noted while it answered for another one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Elsewhere {
    /// How long all of it took.
    took: Duration,
    /// The span that stands for it in a trace.
    span: Option<u64>,
    parts: Vec<Part>,
}

impl From<&Stages> for Elsewhere {
    fn from(stages: &Stages) -> Self {
        let span = stages.recorded().map(|trace| trace.span);
        Self { took: stages.0.began.elapsed(), span, parts: stages.parts() }
    }
}

impl Elsewhere {
    /// Whether there is nothing to tell.
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.took < PART_MIN
    }
}

/// A proposal that goes on. What it waited for is noted when this is dropped: also if nobody waits for its end any more.
struct Proposing<'a> {
    group: &'a Group,
    asked: Instant,
    progress: ProposalProgress,
}

impl Drop for Proposing<'_> {
    fn drop(&mut self) {
        let (group, timeline, ended) = (self.group, self.progress.timeline(), Instant::now());
        for (stage, began, ended) in parts_of(timeline, self.asked, ended) {
            let peer = if stage != Stage::Replicate {
                None
            } else if timeline.committed.is_some() {
                timeline.follower
            } else {
                missing_follower(group)
            };
            note(stage, Some(group.id()), peer, (began, ended));
        }
    }
}

/// A follower that keeps its leader from having a majority.
fn missing_follower(group: &Group) -> Option<NodeId> {
    let voters = group.replicas()?.into_iter().filter(|follower| follower.voter);
    // One that has only just stopped still counts as in sync.
    let missing = voters.min_by_key(|follower| (follower.in_sync, follower.matching));
    missing.map(|follower| follower.member.node)
}

/// Proposes to a group, and notes what that waited for.
pub(crate) async fn propose(
    group: &Group,
    proposal: Proposal,
    ordered: Option<Ordered>,
    deadline: tokio::time::Instant,
) -> Outcome {
    let followers = CURRENT.try_with(|stages| stages.recorded()?.followers.clone()).ok().flatten();
    let progress = ProposalProgress::new(followers);
    let proposing = Proposing { group, asked: Instant::now(), progress };
    group.propose_followed(proposal, ordered, deadline, &proposing.progress).await
}

/// The parts of a proposal. While its own disk flushes, a leader has the records replicated, and a majority may be there
/// without it: then the proposal waited for the others alone.
fn parts_of(
    timeline: Timeline,
    asked: Instant,
    ended: Instant,
) -> impl Iterator<Item = (Stage, Instant, Instant)> {
    let Timeline { submitted, flushed, committed, follower: _ } = timeline;
    let taken = submitted.unwrap_or(ended);
    let until = committed.unwrap_or(ended);
    let flushed = match flushed {
        Some(flushed) if flushed <= until => flushed,
        Some(_) => taken,
        None if committed.is_some() => taken,
        None => until,
    };
    let parts = [
        (Stage::Turn, asked, taken),
        (Stage::Log, taken, flushed),
        (Stage::Replicate, flushed, until),
        (Stage::Apply, until, ended),
    ];
    parts.into_iter().filter(|(_, began, ended)| began < ended)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The parts of a proposal that was asked for at 0 and ended at 100.
    fn split(submitted: u64, flushed: Option<u64>, committed: Option<u64>) -> Vec<(Stage, u64)> {
        let asked = Instant::now();
        let at = |ms: u64| asked + Duration::from_millis(ms);
        let timeline = Timeline {
            submitted: Some(at(submitted)),
            flushed: flushed.map(at),
            committed: committed.map(at),
            follower: None,
        };
        let parts = parts_of(timeline, asked, at(100));
        let took = |began: Instant, ended: Instant| (ended - began).as_millis().try_into().unwrap();
        parts.map(|(stage, began, ended)| (stage, took(began, ended))).collect()
    }

    #[test]
    fn a_proposal_waited_for_what_came_last() {
        use Stage::{Apply, Log, Replicate, Turn};
        let usual = split(10, Some(30), Some(90));
        assert_eq!(usual, [(Turn, 10), (Log, 20), (Replicate, 60), (Apply, 10)]);
        // A majority had it before the leader's disk did, which does not matter then.
        assert_eq!(split(0, Some(95), Some(90)), [(Replicate, 90), (Apply, 10)]);
        assert_eq!(split(0, None, Some(100)), [(Replicate, 100)]);
        // The deadline came: the disk hangs, or the followers do.
        assert_eq!(split(0, None, None), [(Log, 100)]);
        assert_eq!(split(0, Some(5), None), [(Log, 5), (Replicate, 95)]);
        let mut never = parts_of(Timeline::default(), Instant::now(), Instant::now());
        assert!(never.all(|(stage, ..)| stage == Turn));
    }

    #[tokio::test]
    async fn the_task_of_a_request_notes_its_long_parts_and_all_if_it_is_traced() {
        let stages = Stages::since(Instant::now());
        stages.follow(async { drop(begin(Stage::Read, None)) }).await;
        assert_eq!(stages.parts(), []);
        let traced = async {
            join(Trace::new());
            drop(begin(Stage::Read, Some(GroupId::new(7))));
        };
        stages.follow(traced).await;
        let noted = stages.parts();
        assert_eq!(noted.iter().map(|part| part.stage).collect::<Vec<_>>(), [Stage::Read]);
        // Without a request nothing is noted, and nothing breaks.
        drop(begin(Stage::Read, None));
        let many = (0..PARTS_MAX * 2).map(|_| noted[0]);
        stages.push(many);
        assert_eq!(stages.parts().len(), PARTS_MAX);
    }

    #[tokio::test]
    async fn parts_of_another_node_lie_between_question_and_answer() {
        let began = Instant::now();
        let stages = Stages::since(began);
        let part = Part {
            stage: Stage::Log,
            group: None,
            node: None,
            peer: None,
            span: None,
            began: Duration::from_millis(1),
            took: Duration::from_millis(2),
        };
        let there = Elsewhere { took: Duration::ZERO, span: Some(7), parts: vec![part] };
        stages.within(|| note_elsewhere((NodeId(3), GroupId::new(7)), began, &there));
        assert_eq!((stages.parts()[0].stage, stages.parts()[0].span), (Stage::Serve, Some(7)));
        let noted = stages.parts()[1];
        assert_eq!((noted.node, noted.took), (Some(NodeId(3)), part.took));
        assert!(noted.began >= part.began && noted.began <= part.began + began.elapsed());
    }
}
