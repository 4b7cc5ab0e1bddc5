//! Requests that took longer than `slow-request-ms`, and what they waited for.

use crate::config::LiveConfig;
use crate::stages::{Stage, StageInterval, Stages, critical_path};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use storage::GroupId;

/// The maximum number of slow requests logged per second. The rest are only counted.
const LINES_PER_SECOND_MAX: u32 = 10;
/// The label for time that no stage accounts for.
const OTHER: &str = "other";
/// The minimum interval between slow request events.
const EVENT_EVERY: Duration = Duration::from_secs(10);

/// The description of a request for logs and traces. It is built only if the request is reported.
#[derive(Debug, Clone)]
pub struct RequestView {
    /// The ID by which the client can identify the request: its `Request-Id`, or its Kafka correlation ID.
    pub id: String,
    /// The kind of request: an HTTP method and route, or a Kafka API name.
    pub name: String,
    /// The specific request: an HTTP method and path, or a Kafka API name.
    pub request: String,
    /// The status code of the response, if it has one.
    pub status: Option<u16>,
    /// The client ID or user agent.
    pub client: String,
    /// The IP address of the client.
    pub address: Option<IpAddr>,
    /// The user that made the request.
    pub user: String,
}

/// Logs and counts slow requests.
#[derive(Debug)]
pub(super) struct SlowRequests {
    live: LiveConfig,
    told: Mutex<SlowRequestLogState>,
}

#[derive(Debug, Default)]
struct SlowRequestLogState {
    /// The number of lines logged in the current second.
    lines: u32,
    left_out: u64,
    /// The number of slow requests since the last event.
    count: u64,
    slowest: Option<(Duration, String)>,
    event_at: Option<Instant>,
    /// The number of slow requests since the node started, by the stage that took the most time.
    totals: BTreeMap<&'static str, u64>,
}

/// The breakdown of a slow request's duration.
#[derive(Debug, PartialEq, Eq)]
struct LatencyBreakdown {
    took: Duration,
    /// The time that each stage contributed to the critical path.
    stages: BTreeMap<Stage, Duration>,
    /// The partition or other Raft group that the request waited for longest.
    group: Option<GroupId>,
    /// The peer that the request was waiting for during its longest wait.
    node: Option<u64>,
}

impl LatencyBreakdown {
    /// Returns the breakdown of a request if it was slow. Time spent waiting for new records or throttled by a quota is
    /// intended and does not count.
    fn of(parts: &[StageInterval], took: Duration, slow: Duration) -> Option<Self> {
        let path = critical_path(parts, took);
        let mut stages: BTreeMap<Stage, Duration> = BTreeMap::new();
        for share in &path {
            *stages.entry(share.part.stage).or_default() += share.took;
        }
        let by_design = stages.iter().filter(|(stage, _)| stage.is_by_design());
        if took.saturating_sub(by_design.map(|(_, took)| *took).sum()) < slow {
            return None;
        }
        let longest = |counts: &dyn Fn(&StageInterval) -> bool| {
            let counted = path.iter().filter(|share| counts(&share.part));
            counted.max_by_key(|share| share.took).map(|share| share.part)
        };
        let mut waited = longest(&|part| !part.stage.is_by_design());
        if let Some(StageInterval { stage: Stage::Leader, began, .. }) = waited {
            // A wait for a leader is attributed to the unresponsive node that was tried before it.
            waited = longest(&|part| part.began < began && part.peer.is_some());
        }
        Some(Self {
            took,
            stages,
            group: longest(&|part| part.group.is_some()).and_then(|part| part.group),
            node: waited.and_then(|part| Some(part.peer.or(part.node)?.0)),
        })
    }

    /// Returns the time that no stage accounts for: CPU time and scheduling delay.
    fn other(&self) -> Duration {
        self.took.saturating_sub(self.stages.values().sum())
    }

    /// Returns the name and the duration of the stage that took the most time.
    fn main(&self) -> (&'static str, Duration) {
        let stages = self.stages.iter().filter(|(stage, _)| !stage.is_by_design());
        let stages = stages.map(|(stage, took)| (stage.name(), *took));
        stages.chain([(OTHER, self.other())]).max_by_key(|(_, took)| *took).unwrap_or_default()
    }
}

impl SlowRequests {
    pub(super) fn new(live: LiveConfig) -> Self {
        Self { live, told: Mutex::default() }
    }

    /// Counts and logs a completed request if it was slow.
    pub(super) fn answered(
        &self,
        stages: &Stages,
        name_of: impl FnOnce(GroupId) -> String,
        describe: impl FnOnce() -> RequestView,
    ) {
        let (took, slow) = (stages.began().elapsed(), self.live.now().slow_request);
        if took < slow || slow.is_zero() {
            return;
        }
        let Some(account) = LatencyBreakdown::of(&stages.parts(), took, slow) else { return };
        let (view, main) = (describe(), account.main());
        let may_tell = {
            let mut told = self.told.lock();
            told.count += 1;
            *told.totals.entry(main.0).or_default() += 1;
            if told.slowest.as_ref().is_none_or(|(slowest, _)| *slowest < took) {
                let (request, (stage, of_it)) = (&view.request, main);
                let (took, of_it) = (took.as_millis(), of_it.as_millis());
                let most = match stage {
                    OTHER => "using or waiting for the CPU".to_owned(),
                    stage => format!("in the {stage} stage"),
                };
                let text = format!("{request} took {took} ms, {of_it} ms of that {most}");
                told.slowest = Some((account.took, text));
            }
            let may_tell = told.lines < LINES_PER_SECOND_MAX;
            told.lines += u32::from(may_tell);
            told.left_out += u64::from(!may_tell);
            may_tell
        };
        if may_tell {
            tell(&view, &account, account.group.map(name_of).as_deref());
        }
    }

    /// Resets the per-second log limit, and returns the text of an event if one is due.
    pub(super) fn look(&self, now: Instant) -> Option<String> {
        let mut told = self.told.lock();
        told.lines = 0;
        let left_out = std::mem::take(&mut told.left_out);
        if left_out > 0 {
            tracing::warn!(left_out, "too many slow requests; some were not logged");
        }
        if told.event_at.is_some_and(|at| now.duration_since(at) < EVENT_EVERY) {
            return None;
        }
        let (_, slowest) = told.slowest.take()?;
        told.event_at = Some(now);
        let count = std::mem::take(&mut told.count);
        Some(if count == 1 { slowest } else { format!("{count} requests; the slowest: {slowest}") })
    }

    /// Returns the number of slow requests since the start, by the stage that took the most time. Stages without any
    /// are included, so that the first occurrence shows as an increase.
    pub(super) fn totals(&self) -> BTreeMap<&'static str, u64> {
        let stages = Stage::ALL.iter().filter(|stage| !stage.is_by_design());
        let none = stages.map(|stage| (stage.name(), 0)).chain([(OTHER, 0)]);
        let some = self.told.lock().totals.clone();
        none.chain(some).collect()
    }
}

/// Logs one slow request. Stages that took no time are omitted.
fn tell(view: &RequestView, account: &LatencyBreakdown, partition: Option<&str>) {
    let ms = |took: &Duration| u64::try_from(took.as_millis()).ok().filter(|ms| *ms > 0);
    let of = |stage: Stage| account.stages.get(&stage).and_then(ms);
    let address = view.address.map(|address| address.to_string());
    tracing::warn!(
        id = Some(view.id.as_str()).filter(|id| !id.is_empty()),
        request = view.request,
        status = view.status,
        took_ms = ms(&account.took),
        partition,
        body_ms = of(Stage::Body),
        turn_ms = of(Stage::Turn),
        quota_ms = of(Stage::Quota),
        wait_ms = of(Stage::Wait),
        leader_ms = of(Stage::Leader),
        forward_ms = of(Stage::Forward),
        serve_ms = of(Stage::Serve),
        confirm_ms = of(Stage::Confirm),
        read_ms = of(Stage::Read),
        log_ms = of(Stage::Log),
        replicate_ms = of(Stage::Replicate),
        apply_ms = of(Stage::Apply),
        answer_ms = of(Stage::Answer),
        other_ms = ms(&account.other()),
        by_node = account.node,
        client = Some(view.client.as_str()).filter(|client| !client.is_empty()),
        address,
        user = Some(view.user.as_str()).filter(|user| !user.is_empty()),
        "slow request"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use raft::NodeId;

    fn part(stage: Stage, began: u64, took: u64) -> StageInterval {
        let (began, took) = (Duration::from_millis(began), Duration::from_millis(took));
        let group = Some(GroupId::new(7));
        StageInterval { stage, group, node: None, peer: None, span: None, began, took }
    }

    #[test]
    fn a_wait_for_records_or_for_a_quota_is_not_slow() {
        let account = |parts: &[StageInterval]| {
            LatencyBreakdown::of(parts, Duration::from_secs(1), Duration::from_millis(100))
        };
        assert_eq!(account(&[part(Stage::Wait, 0, 950)]), None);
        assert_eq!(account(&[part(Stage::Quota, 0, 500), part(Stage::Wait, 500, 450)]), None);
        let far = StageInterval { node: Some(NodeId(2)), ..part(Stage::Log, 500, 300) };
        let slow = account(&[part(Stage::Quota, 0, 500), far]).unwrap();
        assert_eq!(slow.main(), ("log", Duration::from_millis(300)));
        assert_eq!((slow.group, slow.node), (Some(GroupId::new(7)), Some(2)));
        assert_eq!(slow.other(), Duration::from_millis(200));
        assert_eq!(account(&[]).unwrap().main().0, "other");
    }

    #[test]
    fn slow_request_names_the_node_with_the_longest_wait() {
        let node_of = |parts: &[StageInterval]| {
            let took = parts.iter().map(StageInterval::ended).max().unwrap();
            LatencyBreakdown::of(parts, took, Duration::from_millis(100)).unwrap().node
        };
        let asked = |node, began, took| {
            let peer = Some(NodeId(node));
            StageInterval { peer, ..part(Stage::Forward, began, took) }
        };
        let there = |node, part| StageInterval { node: Some(NodeId(node)), ..part };
        let after_succession = [
            asked(2, 0, 2000),
            part(Stage::Leader, 2000, 2500),
            asked(3, 4500, 20),
            there(3, part(Stage::Log, 4505, 10)),
        ];
        assert_eq!(node_of(&after_succession), Some(2), "the one that hung, not its successor");
        assert_eq!(node_of(&after_succession[1..]), None, "no node was tried before the wait");
        // A slow follower, and then a slow local disk.
        let replicated =
            |took| StageInterval { peer: Some(NodeId(1)), ..part(Stage::Replicate, 20, took) };
        assert_eq!(node_of(&[asked(2, 0, 1000), there(2, replicated(900))]), Some(1));
        assert_eq!(node_of(&[part(Stage::Log, 0, 900), replicated(10)]), None);
    }

    #[test]
    fn slow_requests_are_counted_and_summarized_in_one_event() {
        let slow_request = Duration::from_millis(5);
        let requests =
            SlowRequests::new(LiveConfig::new(Config { slow_request, ..Config::default() }));
        let now = Instant::now();
        let ask = |ms: u64| {
            let stages = Stages::since(now.checked_sub(Duration::from_millis(ms)).unwrap());
            let view = || RequestView {
                id: String::new(),
                name: String::new(),
                request: format!("GET /{ms}"),
                status: None,
                client: String::new(),
                address: None,
                user: String::new(),
            };
            requests.answered(&stages, |group| group.to_string(), view);
        };
        assert_eq!(requests.look(now), None);
        (0..LINES_PER_SECOND_MAX).for_each(|_| ask(60_000));
        (0..3).for_each(|_| ask(100_000));
        let told = |of: fn(&SlowRequestLogState) -> u64| of(&requests.told.lock());
        assert_eq!(told(|told| told.left_out), 3);
        let event = requests.look(now).unwrap();
        assert!(event.starts_with("13 requests; the slowest: GET /100000 took 100"), "{event}");
        assert!(event.ends_with("ms of that using or waiting for the CPU"), "{event}");
        assert_eq!(told(|told| told.left_out), 0);
        ask(70_000);
        assert_eq!(requests.look(now), None, "too soon after the previous event");
        let event = requests.look(now + EVENT_EVERY).unwrap();
        assert!(event.starts_with("GET /70000 took 70"), "{event}");
        assert_eq!((requests.totals()["other"], requests.totals()["log"]), (14, 0));
    }
}
