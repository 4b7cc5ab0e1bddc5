//! Monitoring data of this node, for metrics, activity requests and the console. Tasks sample it
//! every few seconds and cache it, so that readers never wait.
//!
//! ```text
//!   Monitor ── the activity of this node, and on request of all nodes
//!     ├── events ── changes between two snapshots: leaders, brokers, topics, moves, disks
//!     │     └── presence ── which brokers respond, as far as this node can judge
//!     ├── recorder ── timestamps events, and saves them without blocking
//!     ├── history ── the stored events of this node, and the merge of all nodes' events
//!     ├── queries ── the calls that collect the history
//!     ├── samples ── totals every five seconds, for the last ten minutes
//!     ├── peer_samples ── copies of the samples of other nodes, which outlive those nodes
//!     ├── slow ── slow requests, and what they waited for
//!     ├── traces ── request spans, exported to an OpenTelemetry collector
//!     └── lag ── the lag of the consumer groups that this node coordinates
//!           └── backlogs ── the number and the age of the records after an offset
//! ```

mod backlogs;
mod calls;
mod events;
mod history;
mod lag;
mod peer_samples;
mod presence;
mod queries;
mod recorder;
mod samples;
mod slow;
mod traces;

pub(super) use calls::{GetActivity, GetEventHistory, GetLagHistory, GetSavedSamples};
pub use history::{EventGap, EventPosition, Timeline};
pub use lag::LAG_SERIES_MAX;
pub use slow::RequestView;

use crate::census::Census;
use crate::health::BLOCKING_AGE_MS;
use crate::health::Health;
use backlogs::Backlogs;
use events::PeerWatch;
use futures::future::join;
use history::HistoryFile;
use jiff::Timestamp;
use lag::Lags;
use parking_lot::Mutex;
use peer_samples::PeerSamples;
use protocol::api::{
    ActivitySample, GroupLagView, HealthReport, LagSample, NodeActivity, TopicActivity,
};
use raft::{NodeId, Role};
use recorder::Recorder;
use samples::Samples;
use server_broker::cluster::Cluster;
use server_broker::groups::ConsumerGroups;
use server_broker::replicas::{Replicas, TopicTraffic};
use server_broker::routing::{Call, Router, Serve};
use server_core::config::LiveConfig;
use server_core::fan_out::join_all;
use server_core::stages::{self, Stages};
use server_core::tasks::{Tasks, blocking, boxed};
use slow::SlowRequests;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use storage::{DiskState, DurationCounts, Durations, Log};
use thread_safe::ThreadSafe;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use traces::Traces;
use uuid::Uuid;

/// The interval between samples of log sizes, consumer lag and cluster health.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// Measuring the logs opens every segment, so the next measurement waits this many times as long as
/// the last one took, up to a maximum.
const SIZES_PAUSE_FACTOR: u32 = 100;
const SIZES_PAUSE_MAX: Duration = Duration::from_mins(2);
/// The timeout for another node to return its monitoring data.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The period of the timer that measures scheduling delay and observes the peers.
const DELAY_PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The monitoring data of this node.
#[derive(ThreadSafe)]
pub struct Monitor {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    census: Arc<Census>,
    health: Arc<Health>,
    groups: Arc<ConsumerGroups>,
    events: Recorder,
    peer_watch: PeerWatch,
    samples: Samples,
    peer_samples: PeerSamples,
    lags: Lags,
    slow: SlowRequests,
    traces: Traces,
    /// The total size in bytes of each topic's local replicas.
    sizes: Mutex<HashMap<Uuid, u64>>,
    /// The last cluster health report, kept while this node is the controller or there is none.
    last_health: Mutex<Option<HealthReport>>,
    /// The scheduling delays of this process, measured as timer lateness.
    delays: Durations,
}

impl Monitor {
    pub(super) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        census: Arc<Census>,
        health: Arc<Health>,
        groups: Arc<ConsumerGroups>,
        live: LiveConfig,
    ) -> Self {
        let node = router.id();
        let events = Recorder::new(node.0, Arc::clone(&cluster), replicas.store().clone());
        Self {
            router,
            replicas,
            cluster,
            census,
            health,
            groups,
            events,
            peer_watch: PeerWatch::default(),
            samples: Samples::default(),
            peer_samples: PeerSamples::default(),
            lags: Lags::default(),
            slow: SlowRequests::new(live.clone()),
            traces: Traces::new(node, live),
            sizes: Mutex::default(),
            last_health: Mutex::default(),
            delays: Durations::default(),
        }
    }

    /// Starts the monitoring tasks.
    pub(super) fn start(self: &Arc<Self>, tasks: &Tasks) {
        tasks.spawn("events", Arc::clone(self).watch_events());
        tasks.spawn("metadata events", Arc::clone(self).watch_metadata());
        tasks.spawn("saved samples", Arc::clone(self).save_samples());
        tasks.spawn("samples", Arc::clone(self).take_samples());
        tasks.spawn("survey", Arc::clone(self).survey());
        tasks.spawn("sizes", Arc::clone(self).measure_sizes());
        tasks.spawn("timer", Arc::clone(self).measure_timer_delays());
        let (monitor, stopping) = (Arc::clone(self), tasks.stopping().clone());
        let file = HistoryFile::in_dir(self.replicas.store().dir());
        let has_run_before = !self.router.peers().cluster().is_nil();
        tasks.spawn_to_end("history", async move {
            monitor.events.run(file, has_run_before, &stopping).await;
        });
        let monitor = Arc::clone(self);
        let stopping = tasks.stopping().clone();
        tasks.spawn_to_end("traces", async move {
            let name_of = |group| monitor.router.name_of(group);
            monitor.traces.run_exporter(&stopping, name_of).await;
        });
    }

    /// Creates the stage recorder for a request that began at `started_at`. `traceparent` is the
    /// client's header, if any.
    pub fn stages(&self, started_at: std::time::Instant, traceparent: Option<&str>) -> Stages {
        Stages::of_trace(started_at, self.traces.begin(traceparent))
    }

    /// Attaches the inter-broker call that this task is serving to a trace.
    pub(super) fn join_trace(&self, trace: u128) {
        stages::join_trace(self.traces.remote_context(trace));
    }

    /// Records that a request completed or that its client disconnected. A slow request is logged
    /// and reported as an event, and the spans of a traced request are exported.
    pub fn record_request(&self, stages: &Stages, describe: impl Fn() -> RequestView) {
        self.traces.end(stages, &describe);
        let outage = || self.cluster.liveness().describe_unresponsive(&self.router.image());
        self.slow.record(stages, |group| self.router.name_of(group), describe, outage);
    }

    /// Returns the number of requests whose traces were exported, and the number whose traces were
    /// dropped.
    pub fn traces(&self) -> (u64, u64) {
        self.traces.counts()
    }

    /// Returns the number of slow requests since this node started, by the stage that took the most
    /// time.
    pub fn slow_requests(&self) -> BTreeMap<&'static str, u64> {
        self.slow.totals()
    }

    /// Returns the histogram of timer delays. More than a few milliseconds indicates that the
    /// process is short of CPU time.
    pub fn delays(&self) -> DurationCounts {
        self.delays.read()
    }

    /// Returns a cluster health report that is at most ten seconds old, if this node is the
    /// controller or knows of none.
    pub fn health_report(&self) -> Option<HealthReport> {
        self.last_health.lock().clone()
    }

    /// Returns the lag of the groups that this node coordinates, furthest behind in time first.
    pub fn lags(&self) -> Arc<Vec<GroupLagView>> {
        self.lags.current()
    }

    /// Returns, for the same groups, the offsets that are retained in the assigned partitions
    /// without a commit, as `lag_records`.
    pub fn uncommitted(&self) -> Arc<Vec<GroupLagView>> {
        self.lags.uncommitted()
    }

    /// Returns the activity of the topics with local replicas or traffic, sorted by name.
    pub fn topics(&self) -> Vec<TopicActivity> {
        let image = self.router.image();
        let id = self.router.id();
        let traffic = self.replicas.traffic();
        let sizes = self.sizes.lock();
        let mut topics = BTreeMap::new();
        for (name, topic) in image.topics() {
            let local: Vec<_> = topic.partitions.iter().filter(|it| it.is_on(id)).collect();
            let is_leader = |group| {
                let replica = self.router.node().group(group);
                replica.is_some_and(|replica| matches!(replica.role(), Role::Leading { .. }))
            };
            let traffic = traffic.get(&topic.id).copied().unwrap_or_default();
            if local.is_empty() && traffic == TopicTraffic::default() {
                continue;
            }
            let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
            let activity = TopicActivity {
                topic: name.to_string(),
                leading: count(local.iter().filter(|placement| is_leader(placement.group)).count()),
                replicas: count(local.len()),
                log_bytes: sizes.get(&topic.id).copied().unwrap_or(0),
                produced_records: traffic.produced.0,
                produced_bytes: traffic.produced.1,
                fetched_records: traffic.fetched.0,
                fetched_bytes: traffic.fetched.1,
            };
            topics.insert(name, activity);
        }
        topics.into_values().collect()
    }

    fn local_activity(&self) -> NodeActivity {
        let mut groups = self.lags().to_vec();
        groups.sort_by(|a, b| (&a.group, &a.topic).cmp(&(&b.group, &b.topic)));
        let node = self.router.id().0;
        let samples = self.samples.all();
        NodeActivity { node, samples, topics: self.topics(), groups }
    }

    /// Returns the activity of every node that responds, sorted by node ID.
    #[boxed]
    pub async fn activity(&self) -> Vec<NodeActivity> {
        let (mut all, ()) = join(self.query_peers(GetActivity), self.collect_saved_samples()).await;
        all.push(self.local_activity());
        self.peer_samples.record(&all, Timestamp::now().as_millisecond());
        all.sort_by_key(|activity| activity.node);
        all
    }

    /// Returns, by node, the recent samples that [`Self::activity`] has collected and that
    /// `reports` lack.
    pub fn earlier_samples(&self, reports: &[NodeActivity]) -> Vec<(u64, Vec<ActivitySample>)> {
        self.peer_samples.missing_from(reports)
    }

    /// Returns the brokers whose disk is in `state`, which must be low or full.
    pub fn brokers_with_disk(&self, state: DiskState) -> Vec<u64> {
        let image = self.router.image();
        let is_in_state = |id: &NodeId| {
            self.replicas.disks().low_disk_usage(*id).is_some_and(|disk| disk.state == state)
        };
        image.brokers().map(|broker| broker.id).filter(is_in_state).map(|id| id.0).collect()
    }

    /// Returns a consumer group's lag over the last ten minutes, oldest first, even if its
    /// coordinator changed.
    #[boxed]
    pub async fn lag_history(&self, group: &str) -> Vec<LagSample> {
        let mut all = self.query_peers(GetLagHistory { group: group.to_owned() }).await.concat();
        all.extend(self.lags.history(group));
        all.sort();
        all
    }

    async fn query_peers<C: Call>(&self, call: C) -> Vec<C::Reply> {
        let peers = self.cluster.liveness().other_brokers().into_iter();
        let responses = join_all(peers.map(|node| self.query(node, call.clone()))).await;
        responses.into_iter().flatten().collect()
    }

    async fn survey(self: Arc<Self>) {
        let mut ticker = interval(SURVEY_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut backlogs = Backlogs::default();
        loop {
            ticker.tick().await;
            self.lags.sample(&mut backlogs, &self.census, &self.groups, &self.replicas).await;
            let is_controller = self.cluster.liveness().controller() == Some(self.router.id());
            // Without a controller, every remaining node must report the cluster's health.
            let reports_health = is_controller || self.cluster.view().controller.is_none();
            let health = if reports_health {
                Some(self.health.health_report(BLOCKING_AGE_MS).await)
            } else {
                None
            };
            *self.last_health.lock() = health;
        }
    }

    /// Measures the sizes of topics apart from the survey, which must not wait for the disk.
    async fn measure_sizes(self: Arc<Self>) {
        loop {
            let started_at = Instant::now();
            let sizes = self.topic_sizes().await;
            *self.sizes.lock() = sizes;
            let pause = started_at.elapsed() * SIZES_PAUSE_FACTOR;
            sleep(pause.clamp(SURVEY_INTERVAL, SIZES_PAUSE_MAX)).await;
        }
    }

    /// Returns the local size of each topic. A single blocking task reads all log sizes, because
    /// there may be thousands.
    async fn topic_sizes(&self) -> HashMap<Uuid, u64> {
        let image = self.router.image();
        let groups = self.router.node().groups().into_iter();
        let logs: Vec<(Uuid, Log)> = groups
            .filter_map(|group| Some((image.group(group.id())?.2.id, group.log().clone())))
            .collect();
        let sizes = move || {
            let mut sizes: HashMap<Uuid, u64> = HashMap::new();
            for (topic, log) in logs {
                *sizes.entry(topic).or_default() += log.disk_bytes().unwrap_or(0);
            }
            sizes
        };
        blocking(sizes).await.unwrap_or_default()
    }

    async fn measure_timer_delays(self: Arc<Self>) {
        loop {
            let due = Instant::now() + DELAY_PROBE_INTERVAL;
            sleep(DELAY_PROBE_INTERVAL).await;
            self.delays.record(due.elapsed());
            self.observe_peers(false);
        }
    }
}

impl Serve<GetActivity> for Monitor {
    async fn serve(
        &self,
        _: &server_broker::routing::Target,
        _: GetActivity,
        _: Instant,
    ) -> Result<NodeActivity, server_broker::routing::NotServed> {
        Ok(self.local_activity())
    }
}

impl Serve<GetLagHistory> for Monitor {
    async fn serve(
        &self,
        _: &server_broker::routing::Target,
        call: GetLagHistory,
        _: Instant,
    ) -> Result<Vec<LagSample>, server_broker::routing::NotServed> {
        Ok(self.lags.history(&call.group))
    }
}
