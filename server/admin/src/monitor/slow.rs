//! Requests that took longer than `slow-request-ms`, and what they waited for.

use parking_lot::Mutex;
use server_core::config::LiveConfig;
use server_core::maps::CollectMap;
use server_core::stages::{Stage, StageInterval, Stages, critical_path};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use storage::GroupId;

/// The maximum number of slow requests logged per second. The rest are only counted.
const LINES_PER_SECOND_MAX: u32 = 10;
/// The label for time that no stage accounts for.
const OTHER: &str = "other";
/// The minimum interval between slow request events.
const EVENT_INTERVAL: Duration = Duration::from_secs(10);

/// The description of a request for logs and traces. It is built only if the request is reported.
#[derive(Debug, Clone)]
pub struct RequestView {
    /// The ID by which the client can identify the request: its `Request-Id`, or its Kafka
    /// correlation ID.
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
    state: Mutex<SlowRequestLogState>,
}

#[derive(Debug, Default)]
struct SlowRequestLogState {
    /// The number of lines logged in the current second.
    lines: u32,
    suppressed: u64,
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
    elapsed: Duration,
    /// The time that each stage contributed to the critical path.
    stages: BTreeMap<Stage, Duration>,
    /// The partition or other Raft group that the request waited for longest.
    group: Option<GroupId>,
    /// The peer that the request was waiting for during its longest wait.
    node: Option<u64>,
}

impl LatencyBreakdown {
    /// Returns the breakdown of a request if it was slow. Time spent waiting for new records or
    /// throttled by a quota is intended and does not count.
    fn if_slow(
        intervals: &[StageInterval],
        elapsed: Duration,
        threshold: Duration,
    ) -> Option<Self> {
        let path = critical_path(intervals, elapsed);
        let mut stages: BTreeMap<Stage, Duration> = BTreeMap::new();
        for share in &path {
            *stages.entry(share.part.stage).or_default() += share.duration;
        }
        let intended = stages.iter().filter(|(stage, _)| stage.is_intentional());
        if elapsed.saturating_sub(intended.map(|(_, elapsed)| *elapsed).sum()) < threshold {
            return None;
        }
        let longest = |predicate: &dyn Fn(&StageInterval) -> bool| {
            let counted = path.iter().filter(|share| predicate(&share.part));
            counted.max_by_key(|share| share.duration).map(|share| share.part)
        };
        let mut waited = longest(&|part| !part.stage.is_intentional());
        if let Some(StageInterval { stage: Stage::Leader, began: started, .. }) = waited {
            // A wait for a leader is attributed to the unresponsive node that was tried before it.
            waited = longest(&|part| part.began < started && part.peer.is_some());
        }
        Some(Self {
            elapsed,
            stages,
            group: longest(&|part| part.group.is_some()).and_then(|part| part.group),
            node: waited.and_then(|part| Some(part.peer.or(part.node)?.0)),
        })
    }

    /// Returns the time that no stage accounts for: CPU time and scheduling delay.
    fn other(&self) -> Duration {
        self.elapsed.saturating_sub(self.stages.values().sum())
    }

    /// Returns the name and the duration of the stage that took the most time.
    fn dominant_stage(&self) -> (&'static str, Duration) {
        let stages = self.stages.iter().filter(|(stage, _)| !stage.is_intentional());
        let stages = stages.map(|(stage, took)| (stage.name(), *took));
        stages.chain([(OTHER, self.other())]).max_by_key(|(_, took)| *took).unwrap_or_default()
    }
}

impl SlowRequests {
    pub(super) fn new(live: LiveConfig) -> Self {
        Self { live, state: Mutex::default() }
    }

    /// Counts and logs a completed request if it was slow. `outage` describes the brokers that do
    /// not respond.
    pub(super) fn record(
        &self,
        stages: &Stages,
        name_of: impl FnOnce(GroupId) -> String,
        describe: impl FnOnce() -> RequestView,
        outage: impl FnOnce() -> Option<String>,
    ) {
        let took = stages.started().elapsed();
        let threshold = self.live.current().slow_request;
        if took < threshold || threshold.is_zero() {
            return;
        }
        let Some(breakdown) = LatencyBreakdown::if_slow(&stages.parts(), took, threshold) else {
            return;
        };
        let view = describe();
        let (stage, stage_time) = breakdown.dominant_stage();
        // These stages can hide a wait for another broker, which has no stage of its own or shows
        // only as a missing leader or quorum. Name the outage as the cause in that case.
        let may_await_broker = stage == OTHER
            || [Stage::Serve, Stage::Leader, Stage::Confirm].map(Stage::name).contains(&stage);
        let cause = stages.cause().or_else(|| may_await_broker.then(outage).flatten());
        let should_log = {
            let mut inner = self.state.lock();
            inner.count += 1;
            *inner.totals.entry(stage).or_default() += 1;
            if inner.slowest.as_ref().is_none_or(|(slowest, _)| *slowest < took) {
                let text = summarize(&view.request, took, stage, stage_time, cause.as_deref());
                inner.slowest = Some((breakdown.elapsed, text));
            }
            let should_log = inner.lines < LINES_PER_SECOND_MAX;
            inner.lines += u32::from(should_log);
            inner.suppressed += u64::from(!should_log);
            should_log
        };
        if should_log {
            let partition = breakdown.group.map(name_of);
            log_slow_request(&view, &breakdown, partition.as_deref(), cause.as_deref());
        }
    }

    /// Resets the per-second log limit, and returns the text of an event if one is due.
    pub(super) fn tick(&self, now: Instant) -> Option<String> {
        let mut state = self.state.lock();
        state.lines = 0;
        let suppressed = std::mem::take(&mut state.suppressed);
        if suppressed > 0 {
            tracing::warn!(left_out = suppressed, "too many slow requests; some were not logged");
        }
        if state.event_at.is_some_and(|at| now.duration_since(at) < EVENT_INTERVAL) {
            return None;
        }
        let (_, slowest) = state.slowest.take()?;
        state.event_at = Some(now);
        let count = std::mem::take(&mut state.count);
        Some(if count == 1 { slowest } else { format!("{count} requests; the slowest: {slowest}") })
    }

    /// Returns the number of slow requests since the start, by the stage that took the most time.
    /// Stages without any are included, so that the first occurrence shows as an increase.
    pub(super) fn totals(&self) -> BTreeMap<&'static str, u64> {
        let stages = Stage::ALL.iter().filter(|stage| !stage.is_intentional());
        let zeros = stages.map(|stage| (stage.name(), 0)).chain([(OTHER, 0)]);
        let counted = self.state.lock().totals.clone();
        zeros.chain(counted).collect_map()
    }
}

/// Describes a slow request for an event, given the stage that took the most time.
fn summarize(
    request: &str,
    took: Duration,
    stage: &str,
    stage_time: Duration,
    cause: Option<&str>,
) -> String {
    let summary = format!("{request} took {} ms", took.as_millis());
    let share = format!("{} ms of that", stage_time.as_millis());
    match (stage, cause) {
        (OTHER, None) => format!("{summary}, {share} using or waiting for the CPU"),
        (OTHER, Some(cause)) => format!("{summary}; {cause}"),
        (_, None) => format!("{summary}, {share} in the {stage} stage"),
        (_, Some(cause)) => format!("{summary}, {share} in the {stage} stage; {cause}"),
    }
}

/// Logs one slow request. Stages that took no time are omitted.
fn log_slow_request(
    view: &RequestView,
    breakdown: &LatencyBreakdown,
    partition: Option<&str>,
    cause: Option<&str>,
) {
    let ms = |took: &Duration| u64::try_from(took.as_millis()).ok().filter(|ms| *ms > 0);
    let stage_ms = |stage: Stage| breakdown.stages.get(&stage).and_then(ms);
    let address = view.address.map(|address| address.to_string());
    tracing::warn!(
        id = Some(view.id.as_str()).filter(|id| !id.is_empty()),
        request = view.request,
        status = view.status,
        took_ms = ms(&breakdown.elapsed),
        partition,
        body_ms = stage_ms(Stage::Body),
        turn_ms = stage_ms(Stage::Turn),
        quota_ms = stage_ms(Stage::Quota),
        wait_ms = stage_ms(Stage::Wait),
        leader_ms = stage_ms(Stage::Leader),
        forward_ms = stage_ms(Stage::Forward),
        serve_ms = stage_ms(Stage::Serve),
        confirm_ms = stage_ms(Stage::Confirm),
        read_ms = stage_ms(Stage::Read),
        log_ms = stage_ms(Stage::Log),
        replicate_ms = stage_ms(Stage::Replicate),
        apply_ms = stage_ms(Stage::Apply),
        answer_ms = stage_ms(Stage::Answer),
        other_ms = ms(&breakdown.other()),
        by_node = breakdown.node,
        cause,
        client = Some(view.client.as_str()).filter(|client| !client.is_empty()),
        address,
        user = Some(view.user.as_str()).filter(|user| !user.is_empty()),
        "slow request"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::NodeId;
    use server_core::config::Config;

    fn interval(stage: Stage, started: u64, took: u64) -> StageInterval {
        let started = Duration::from_millis(started);
        let took = Duration::from_millis(took);
        let group = Some(GroupId::new(7));
        StageInterval { stage, group, node: None, peer: None, span: None, began: started, took }
    }

    #[test]
    fn a_wait_for_records_or_for_a_quota_is_not_slow() {
        let breakdown = |parts: &[StageInterval]| {
            LatencyBreakdown::if_slow(parts, Duration::from_secs(1), Duration::from_millis(100))
        };
        assert_eq!(breakdown(&[interval(Stage::Wait, 0, 950)]), None);
        assert_eq!(
            breakdown(&[interval(Stage::Quota, 0, 500), interval(Stage::Wait, 500, 450)]),
            None
        );
        let remote = StageInterval { node: Some(NodeId(2)), ..interval(Stage::Log, 500, 300) };
        let slow = breakdown(&[interval(Stage::Quota, 0, 500), remote]).unwrap();
        assert_eq!(slow.dominant_stage(), ("log", Duration::from_millis(300)));
        assert_eq!((slow.group, slow.node), (Some(GroupId::new(7)), Some(2)));
        assert_eq!(slow.other(), Duration::from_millis(200));
        assert_eq!(breakdown(&[]).unwrap().dominant_stage().0, "other");
    }

    #[test]
    fn slow_request_names_the_node_with_the_longest_wait() {
        let node_of = |parts: &[StageInterval]| {
            let took = parts.iter().map(StageInterval::ended).max().unwrap();
            LatencyBreakdown::if_slow(parts, took, Duration::from_millis(100)).unwrap().node
        };
        let forwarded = |node, started, took| {
            let peer = Some(NodeId(node));
            StageInterval { peer, ..interval(Stage::Forward, started, took) }
        };
        let on_node = |node, part| StageInterval { node: Some(NodeId(node)), ..part };
        let after_failover = [
            forwarded(2, 0, 2000),
            interval(Stage::Leader, 2000, 2500),
            forwarded(3, 4500, 20),
            on_node(3, interval(Stage::Log, 4505, 10)),
        ];
        assert_eq!(node_of(&after_failover), Some(2), "the one that hung, not its successor");
        assert_eq!(node_of(&after_failover[1..]), None, "no node was tried before the wait");
        // A slow follower, and then a slow local disk.
        let replicated =
            |took| StageInterval { peer: Some(NodeId(1)), ..interval(Stage::Replicate, 20, took) };
        assert_eq!(node_of(&[forwarded(2, 0, 1000), on_node(2, replicated(900))]), Some(1));
        assert_eq!(node_of(&[interval(Stage::Log, 0, 900), replicated(10)]), None);
    }

    #[test]
    fn a_wait_with_a_known_cause_is_not_attributed_to_the_cpu() {
        let took = Duration::from_secs(5);
        let text = summarize("PUT /t", took, OTHER, took, Some("node 3 does not respond"));
        assert_eq!(text, "PUT /t took 5000 ms; node 3 does not respond");
    }

    #[test]
    fn slow_requests_are_counted_and_summarized_in_one_event() {
        let slow_request = Duration::from_millis(5);
        let requests =
            SlowRequests::new(LiveConfig::new(Config { slow_request, ..Config::default() }));
        let now = Instant::now();
        let send_request = |ms: u64| {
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
            requests.record(&stages, |group| group.to_string(), view, || None);
        };
        assert_eq!(requests.tick(now), None);
        (0..LINES_PER_SECOND_MAX).for_each(|_| send_request(60_000));
        (0..3).for_each(|_| send_request(100_000));
        let read_state = |field: fn(&SlowRequestLogState) -> u64| field(&requests.state.lock());
        assert_eq!(read_state(|read_state| read_state.suppressed), 3);
        let event = requests.tick(now).unwrap();
        assert!(event.starts_with("13 requests; the slowest: GET /100000 took 100"), "{event}");
        assert!(event.ends_with("ms of that using or waiting for the CPU"), "{event}");
        assert_eq!(read_state(|read_state| read_state.suppressed), 0);
        send_request(70_000);
        assert_eq!(requests.tick(now), None, "too soon after the previous event");
        let event = requests.tick(now + EVENT_INTERVAL).unwrap();
        assert!(event.starts_with("GET /70000 took 70"), "{event}");
        assert_eq!((requests.totals()["other"], requests.totals()["log"]), (14, 0));
    }
}
