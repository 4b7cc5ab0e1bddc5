//! Timestamps this node's events and keeps the history file up to date. Only one task touches the
//! disk, and it holds no lock meanwhile, so a full or stalled disk delays nothing else.

use super::history::{EventLog, Fact, HistoryFile, Observation, Report, Selection};
use parking_lot::Mutex;
use protocol::api::ActivitySample;
use server_broker::cluster::Cluster;
use server_core::tasks::blocking;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage::{DiskState, Store};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

/// The maximum number of events that wait for the file to be read.
const EARLY_EVENTS_MAX: usize = 1_000;
/// How long after the start the first events wait for the clocks of the other brokers.
const CLOCKS_TIMEOUT: Duration = Duration::from_millis(700);
const CLOCKS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long after the start a request waits for the file to be read.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay of a flush, which keeps it from competing with the elections after a failure.
const FLUSH_DELAY: Duration = Duration::from_secs(5);
/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the last write.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

enum State {
    Loading(Vec<(Instant, Observation)>),
    Loaded(EventLog),
}

pub(super) struct Recorder {
    node: u64,
    cluster: Arc<Cluster>,
    store: Store,
    started_at: Instant,
    state: Mutex<State>,
    loaded: CancellationToken,
    changed: Notify,
}

/// Converts a past instant to the clock that reads `now_ms`.
fn time_of(at: Instant, now_ms: i64) -> i64 {
    now_ms.saturating_sub(i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX))
}

impl Recorder {
    pub(super) fn new(node: u64, cluster: Arc<Cluster>, store: Store) -> Self {
        Self {
            node,
            cluster,
            store,
            started_at: Instant::now(),
            state: Mutex::new(State::Loading(Vec::new())),
            loaded: CancellationToken::new(),
            changed: Notify::new(),
        }
    }

    pub(super) fn add(&self, kind: &'static str, text: String) {
        self.record(vec![(Instant::now(), Observation { kind, text, fact: Fact::Plain })]);
    }

    pub(super) fn add_facts(&self, facts: Vec<(Instant, Fact)>) {
        let describe = |(at, fact)| (at, Observation::of(fact, self.node));
        self.record(facts.into_iter().map(describe).collect());
    }

    /// Records that this process did not run between two instants.
    pub(super) fn add_pause(&self, from: Instant, to: Instant) {
        let (node, from_ms) = (self.node, time_of(from, self.cluster.liveness().event_time_ms()));
        self.add_facts(vec![
            (from, Fact::Down { node, is_confirmed: true }),
            (to, Fact::Absent { from_ms }),
            (to, Fact::Up { node }),
        ]);
    }

    fn record(&self, observations: Vec<(Instant, Observation)>) {
        match &mut *self.state.lock() {
            State::Loading(early) => {
                early.extend(observations);
                early.truncate(EARLY_EVENTS_MAX);
            }
            State::Loaded(log) => self.append(log, observations),
        }
        self.changed.notify_one();
    }

    fn append(&self, log: &mut EventLog, observations: Vec<(Instant, Observation)>) {
        // One reading of both clocks keeps the observations in order.
        let (now, now_ms) = (Instant::now(), self.cluster.liveness().event_time_ms());
        for (at, observation) in observations {
            let age_ms = i64::try_from((now - at).as_millis()).unwrap_or(i64::MAX);
            log.add(observation, now_ms.saturating_sub(age_ms), now_ms);
        }
    }

    fn with_log<T>(&self, action: impl FnOnce(&mut EventLog) -> T) -> Option<T> {
        match &mut *self.state.lock() {
            State::Loading(_) => None,
            State::Loaded(log) => Some(action(log)),
        }
    }

    pub(super) async fn add_sample(&self, sample: ActivitySample) {
        self.loaded.cancelled().await;
        self.with_log(|log| log.add_sample(self.cluster.liveness().event_time_ms(), sample));
        self.changed.notify_one();
    }

    pub(super) fn samples(&self) -> Vec<ActivitySample> {
        self.with_log(|log| log.samples()).unwrap_or_default()
    }

    /// Returns `None` while the disk has not delivered the file.
    pub(super) async fn report(&self, selection: Selection) -> Option<Report> {
        timeout_at(self.started_at + LOAD_TIMEOUT, self.loaded.cancelled()).await.ok()?;
        self.with_log(|log| log.report(selection))
    }

    /// Loads the file and saves all changes until `stopping` is cancelled.
    pub(super) async fn run(
        &self,
        file: HistoryFile,
        has_run_before: bool,
        stopping: &CancellationToken,
    ) {
        let mut work = pin!(async {
            self.load(file.clone(), has_run_before, stopping).await;
            self.keep_saved(&file, stopping).await;
        });
        if stopping.run_until_cancelled(&mut work).await.is_none()
            && timeout(STOP_TIMEOUT, work).await.is_err()
        {
            tracing::warn!("the event history was not saved within {STOP_TIMEOUT:?}");
        }
    }

    async fn load(&self, file: HistoryFile, has_run_before: bool, stopping: &CancellationToken) {
        let Ok(stored) = blocking(move || file.read(has_run_before)).await else { return };
        while !self.cluster.liveness().has_read_all_clocks()
            && self.started_at.elapsed() < CLOCKS_TIMEOUT
            && !stopping.is_cancelled()
        {
            sleep(CLOCKS_POLL_INTERVAL).await;
        }
        let started_ms = time_of(self.started_at, self.cluster.liveness().event_time_ms());
        let mut log = EventLog::restore(self.node, stored, started_ms);
        let mut state = self.state.lock();
        if let State::Loading(early) = &mut *state {
            if early.len() == EARLY_EVENTS_MAX {
                let lost = Fact::Lost { from_ms: Some(started_ms) };
                early.push((Instant::now(), Observation::of(lost, self.node)));
            }
            self.append(&mut log, std::mem::take(early));
        }
        *state = State::Loaded(log);
        self.loaded.cancel();
    }

    async fn keep_saved(&self, file: &HistoryFile, stopping: &CancellationToken) {
        let mut flush_at = None;
        let mut is_failing = false;
        while !stopping.is_cancelled() {
            if let Err(error) = self.save(file.clone(), &mut flush_at).await {
                self.with_log(EventLog::require_rewrite);
                if !std::mem::replace(&mut is_failing, true) {
                    let text = format!("node {} cannot save its events: {error}", self.node);
                    tracing::warn!("{text}");
                    self.add("history-unsaved", text);
                }
                stopping.run_until_cancelled(sleep(RETRY_INTERVAL)).await;
                continue;
            }
            is_failing = false;
            let changed = stopping.run_until_cancelled(self.changed.notified());
            match flush_at {
                Some(deadline) => timeout_at(deadline, changed).await.ok().flatten(),
                None => changed.await,
            };
        }
        self.with_log(|log| log.stop(self.cluster.liveness().event_time_ms()));
        if let Err(error) = self.save(file.clone(), &mut Some(Instant::now())).await {
            tracing::warn!(%error, "cannot save the event history");
        }
    }

    /// Writes the changes, and flushes the file if `flush_at` has passed.
    async fn save(&self, file: HistoryFile, flush_at: &mut Option<Instant>) -> io::Result<()> {
        let batch = self.with_log(EventLog::take_batch).flatten();
        if let Some(batch) = &batch
            && batch.has_events()
        {
            flush_at.get_or_insert(Instant::now() + FLUSH_DELAY);
        }
        let must_flush = flush_at.take_if(|at| *at <= Instant::now()).is_some();
        let is_disk_full = self.store.space().state == DiskState::Full;
        let write = move || {
            batch.map_or(Ok(()), |batch| file.write(&batch, is_disk_full))?;
            if must_flush { file.flush() } else { Ok(()) }
        };
        blocking(write).await?
    }
}
