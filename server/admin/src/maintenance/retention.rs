//! Retention. Periodically, this node checks the partitions that it leads and proposes the trims
//! that their topics' settings require. Every replica then deletes its own segments.
//!
//! Nothing is trimmed until the controller has confirmed those settings. A default `retention.ms`
//! also waits for the [holds](super::holds) of readers, after the queues have parked the jobs that
//! wait long. A partition with a replica on a low disk is checked every second. Each check also
//! expires archived idempotency keys, because they keep entries in the log too.

use super::held::HeldTopic;
use super::holds::{Hold, Holds};
use futures::StreamExt;
use futures::stream;
use protocol::TopicName;
use raft::{Group, GroupId, NotAppended, Offset, Outcome, Role};
use server_broker::cluster::Cluster;
use server_broker::groups::ConsumerGroups;
use server_broker::replicas::Replicas;
use server_broker::routing::{ConfirmedImage, Router};
use server_broker::transactions::Transactions;
use server_core::config::LiveConfig;
use server_core::fan_out::FanOut;
use server_core::metadata::Topic;
use server_core::removal::{Needed, PARK_AHEAD_MS, Rules};
use server_core::retention::Extent;
use server_core::tasks::blocking;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::SealedEnd;
use tokio::time::Instant;

/// The maximum delay before the first check after a start.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(10);
/// The maximum number of concurrent trim proposals. Each is a log entry with its own flush, which
/// competes with producers.
const TRIMS_IN_FLIGHT_MAX: usize = 16;
/// The timeout of a trim. A failed one is repeated at the next check.
const TRIM_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of held offsets that are examined for being only transaction markers and
/// aborted records.
const EMPTY_HOLD_OFFSETS_MAX: u64 = 1024;

/// A log in which retention would remove records if no reader needed them, or in which it is about
/// to reach the jobs of a queue.
struct DueLog {
    group: Group,
    name: TopicName,
    /// The topic, with the settings by which the log is due.
    topic: Arc<Topic>,
    rules: Rules,
    sealed: Vec<SealedEnd>,
    active: Option<SealedEnd>,
    log_start: Offset,
    high_watermark: Offset,
    now_ms: i64,
    has_queue: bool,
}

impl DueLog {
    fn extent(&self) -> Extent<'_> {
        let Self { active, log_start, high_watermark, .. } = *self;
        Extent { sealed: &self.sealed, active, log_start, high_watermark }
    }

    /// Returns the new log start offset, given the first offset that readers need.
    fn start_for(&self, needed: Offset) -> Offset {
        let needed = Needed { by_anybody: Some(needed), ..Needed::default() };
        self.rules.log_start(self.extent(), needed, self.now_ms)
    }

    fn start_without_readers(&self) -> Offset {
        self.rules.log_start(self.extent(), Needed::default(), self.now_ms)
    }

    /// Returns the offset below which jobs are parked, if the default retention is about to remove
    /// their records.
    fn park_below(&self) -> Option<Offset> {
        let soon_ms = self.now_ms.saturating_add(PARK_AHEAD_MS);
        let start = |needed| self.rules.log_start(self.extent(), needed, soon_ms);
        let unheld = start(Needed::default());
        let held = start(Needed { by_anybody: Some(Offset::ZERO), ..Needed::default() });
        (self.has_queue && held < unheld).then_some(unheld)
    }

    fn depends_on_readers(&self) -> bool {
        self.start_for(Offset::ZERO) < self.start_without_readers()
    }
}

/// Trims logs that exceed their retention time or size.
pub(crate) struct RetentionEnforcer {
    pub(crate) router: Arc<Router>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) groups: Arc<ConsumerGroups>,
    pub(crate) holds: Arc<Holds>,
    /// The live settings, which include the interval between checks.
    pub(crate) live: LiveConfig,
}

impl RetentionEnforcer {
    /// Enforces retention for the lifetime of the broker.
    pub(crate) async fn run(self) {
        // Sleep first, so that the other brokers' clock readings have arrived before the first
        // check.
        self.live.pause(|config| config.retention_check.min(FIRST_CHECK_DELAY)).await;
        tokio::join!(Box::pin(self.check_periodically()), Box::pin(self.relieve_low_disks()));
    }

    async fn check_periodically(&self) {
        loop {
            self.holds.queues.unpark().await;
            let groups = self.router.node().groups();
            let due = self.due_logs(&groups, |group, error| {
                tracing::warn!(partition = group.name(), %error, "cannot check retention");
            });
            self.holds.set_held(self.enforce(due.await).await);
            self.maintain_archives(&groups).await;
            self.groups.drop_unused_starts(&groups).await;
            drop(groups);
            self.live.pause(|config| config.retention_check).await;
        }
    }

    async fn relieve_low_disks(&self) {
        loop {
            self.replicas.disks().await_low_disk().await;
            let mut groups = self.router.node().groups();
            groups.retain(|group| self.replicas.disks().is_on_low_disk(group.id()));
            // The periodic check reports unreadable logs.
            self.enforce(self.due_logs(&groups, |_, _| {}).await).await;
            self.maintain_archives(&groups).await;
        }
    }

    async fn maintain_archives(&self, groups: &[Group]) {
        // Pass time 0 until the clocks are compared, so that a wrong clock expires no key.
        let now_ms = if self.cluster.liveness().has_compared_clocks() {
            self.cluster.liveness().now_ms()
        } else {
            0
        };
        self.replicas.maintain_archives(groups, now_ms).await;
        self.transactions.maintain_archives(groups, now_ms).await;
    }

    async fn due_logs(&self, groups: &[Group], on_error: fn(&Group, &io::Error)) -> Vec<DueLog> {
        let mut due = Vec::new();
        for group in groups {
            match self.due_log(group).await {
                Ok(log) => due.extend(log),
                Err(error) => on_error(group, &error),
            }
        }
        due
    }

    /// Trims the logs that are due, and returns the expired records that remain.
    async fn enforce(&self, mut due: Vec<DueLog>) -> Vec<(GroupId, HeldTopic)> {
        let parkings: Vec<_> = due.iter().map(|log| self.park_jobs(log)).collect();
        stream::iter(parkings).in_any_order(TRIMS_IN_FLIGHT_MAX).count().await;
        due.retain(|log| log.start_without_readers() > log.log_start);
        if due.is_empty() {
            return Vec::new();
        }
        let image = self.router.confirm_image(Instant::now() + TRIM_TIMEOUT).await;
        let mut reports = Vec::new();
        let Ok(image) = &image else {
            for log in &due {
                let report = self.held_topic(log, log.log_start, &Hold::UNKNOWN).await;
                reports.extend(report.map(|report| (log.group.id(), report)));
            }
            return reports;
        };
        let waiting = due.iter().filter(|log| log.depends_on_readers()).map(|log| log.group.id());
        let holds = self.holds.find(image, &waiting.collect::<Vec<_>>()).await;
        let mut trims = Vec::new();
        for log in &due {
            let hold = holds.get(&log.group.id());
            let to = hold.map_or(log.start_without_readers(), |hold| log.start_for(hold.offset));
            if let Some(hold) = hold
                && let Some(report) = self.held_topic(log, to, hold).await
            {
                reports.push((log.group.id(), report));
            }
            if to > log.log_start {
                trims.push(self.trim(image, log, to));
            }
        }
        stream::iter(trims).in_any_order(TRIMS_IN_FLIGHT_MAX).count().await;
        reports
    }

    async fn park_jobs(&self, log: &DueLog) {
        let Some(end) = log.park_below() else { return };
        let segments = log.sealed.iter().chain(&log.active);
        let reached = segments.filter(|segment| segment.marker.next_offset <= end);
        let appended_by_ms = reached.filter_map(|segment| segment.appended_ms).max();
        self.holds.queues.park(log.group.id(), end, appended_by_ms.unwrap_or(log.now_ms)).await;
    }

    /// Describes the expired records that remain from `start` on, unless the holder has read them
    /// all and only stopped before a transaction marker.
    async fn held_topic(&self, log: &DueLog, start: Offset, hold: &Hold) -> Option<HeldTopic> {
        let end = log.start_without_readers();
        let unread = hold.offset.max(start).get()..end.get();
        if unread.end.saturating_sub(unread.start) <= EMPTY_HOLD_OFFSETS_MAX {
            let replica = self.replicas.local_replica(log.group.id())?;
            if replica.count_records(vec![unread]).await.is_ok_and(|counts| counts == [0]) {
                return None;
            }
        }
        let is_held =
            |it: &&SealedEnd| start < it.marker.next_offset && it.marker.next_offset <= end;
        let bytes =
            log.sealed.iter().chain(&log.active).filter(is_held).map(|segment| segment.bytes).sum();
        Some(HeldTopic::new(log.name.clone(), hold.holder.clone(), bytes))
    }

    async fn trim(&self, image: &ConfirmedImage, log: &DueLog, to: Offset) {
        let group = &log.group;
        // The settings have changed, so the next check decides by the new ones.
        if !image.confirms(group.id(), &log.topic.settings) {
            return;
        }
        let name = self.router.name_of(group.id());
        match group.trim(to, Instant::now() + TRIM_TIMEOUT).await {
            Outcome::Appended(_) => tracing::debug!(partition = name, %to, "retention trimmed"),
            // The new leader runs the same check.
            Outcome::NotAppended(NotAppended::NotLeader { .. } | NotAppended::ShuttingDown) => {}
            // If the trim did not take effect, the next check repeats it.
            outcome @ (Outcome::NotAppended(_) | Outcome::Unknown(_)) => {
                tracing::warn!(partition = name, %to, ?outcome, "the retention trim failed");
            }
        }
    }

    /// Returns the log of a group if this node leads it, and it exceeds its retention.
    async fn due_log(&self, group: &Group) -> io::Result<Option<DueLog>> {
        let image = self.router.image();
        let Some((name, _, topic, _)) = image.group(group.id()) else { return Ok(None) };
        let has_queue = image.queues().any(|queue| queue.topics.contains_key(&topic.id));
        let mut rules = Rules::of(&topic.settings);
        if !self.cluster.liveness().has_compared_clocks() {
            rules = rules.without_age_limit();
        }
        let retention = rules.retention();
        let has_limit = retention.ms.is_some() || retention.bytes.is_some();
        if !has_limit || !matches!(group.role(), Role::Leading { .. }) {
            return Ok(None);
        }
        let watermark = group.watermark();
        let log = group.log().clone();
        let read_ends = move || {
            // Only a queue's updates are large enough to be worth reading the segments of an
            // earlier release.
            if has_queue && retention.bytes.is_some() {
                log.measure_batches()?;
            }
            log.record_ends()
        };
        let local_start = group.log().first_offset().get();
        let (sealed, active) = blocking(read_ends).await??;
        // Read the tier after the log, so that it includes any segment that was evicted meanwhile.
        let Some(replica) = self.replicas.local_replica(group.id()) else { return Ok(None) };
        let (sealed, active) = replica.tier().snapshot().extent_with(local_start, &sealed, active);
        // Records that this replica lacks expire only together with a later one that it has.
        let missing = group.missing_records().filter(|_| replica.tier().evicted().is_none());
        let log = DueLog {
            group: group.clone(),
            name: name.clone(),
            topic: Arc::clone(topic),
            rules,
            sealed,
            active,
            log_start: missing.map_or(watermark.log_start, |missing| missing.offsets.end),
            high_watermark: watermark.high_watermark,
            now_ms: self.cluster.liveness().now_ms(),
            has_queue,
        };
        let is_due = log.start_without_readers() > log.log_start || log.park_below().is_some();
        Ok(is_due.then_some(log))
    }
}
