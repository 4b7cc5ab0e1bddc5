//! The run loop of a worker.
//!
//! A job occupies a slot from its receive until the response to its decision. The worker receives
//! only for free slots, so no locked record waits in a buffer while another worker is idle.

use super::settle::is_permanent;
use super::{Job, Queue, Receive};
use crate::{Backoff, Error};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use protocol::api::{QUEUE_RECORDS_MAX, REJECT_REASON_BYTES_MAX, ReceiptStatus};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::sleep;

/// The duration of one long poll. A graceful stop waits for it, because an abandoned receive could
/// lock records.
const RECEIVE_WAIT: Duration = Duration::from_secs(1);
/// How often the locks are extended within their duration, so that one failed extension loses no
/// lock.
const EXTENSIONS_PER_LOCK: u32 = 3;

/// What a handler decides about its job.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Decision {
    /// The job is done.
    Ack,
    /// The job has failed. It is delivered again after the queue's back-off, unless this was its
    /// last delivery.
    Release,
    /// As [`Decision::Release`], with this delay instead of the back-off.
    ReleaseAfter(Duration),
    /// The job can never succeed, for this reason. The reason is cut to [`REJECT_REASON_BYTES_MAX`]
    /// bytes.
    Reject(String),
}

/// The numbers of deliveries that a worker has handled, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerTotals {
    /// Confirmed acknowledgements.
    pub acknowledged: u64,
    /// Confirmed releases, including those after a panic.
    pub released: u64,
    /// Confirmed rejections.
    pub rejected: u64,
    /// Decisions whose lock was lost or whose outcome is unknown. Their records may be delivered
    /// again.
    pub unconfirmed: u64,
    /// Jobs that were returned without using up a delivery, because the worker was stopping.
    pub given_back: u64,
}

/// Runs a handler for the records of a queue. It is created by [`Queue::worker`].
#[derive(Debug, Clone)]
pub struct Worker {
    queue: Queue,
    concurrency: usize,
    lock: Option<Duration>,
    stop_timeout: Option<Duration>,
}

impl Queue {
    /// Returns a worker that handles one job at a time.
    pub fn worker(&self) -> Worker {
        Worker { queue: self.clone(), concurrency: 1, lock: None, stop_timeout: None }
    }
}

impl Worker {
    /// Sets the maximum number of jobs in progress, from 1 to [`QUEUE_RECORDS_MAX`].
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency, ..self }
    }

    /// Sets the duration of the locks, which is how long the jobs of a crashed worker stay locked.
    /// The default is the queue's `lock_ms` when the worker starts.
    pub fn lock(self, lock: Duration) -> Self {
        Self { lock: Some(lock), ..self }
    }

    /// Limits how long a stopping worker waits for its handlers. It then aborts them, and gives
    /// their jobs back without using up a delivery. By default it waits until they have ended.
    pub fn stop_timeout(self, timeout: Duration) -> Self {
        Self { stop_timeout: Some(timeout), ..self }
    }

    /// Handles jobs until `stop` completes, and then finishes the jobs that it has begun. Jobs that
    /// arrive later are [given back](Queue::give_back).
    ///
    /// Each job runs in its own task, and its lock is extended for as long as it runs. A handler
    /// that can hang therefore needs its own timeout. A panic releases the job. Dropping this
    /// future aborts the handlers, and their jobs are delivered again when the locks expire.
    ///
    /// # Errors
    /// Fails if the queue cannot be described at the start. Later, the worker waits out any outage.
    /// It fails only if a request is rejected, for example because the queue was deleted, and only
    /// after its running handlers have ended.
    pub async fn run<H, F>(self, handler: H, stop: impl Future) -> Result<WorkerTotals, Error>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Decision> + Send + 'static,
    {
        let mut run = WorkerRun::start(&self).await?;
        let interval = run.lock / EXTENSIONS_PER_LOCK;
        let handler = Arc::new(handler);
        let mut stop = pin!(stop);
        let mut extension = pin!(sleep(interval));
        let mut abort = pin!(sleep(Duration::ZERO));
        let mut will_abort = false;
        while !run.is_finished() {
            run.receive_if_free();
            tokio::select! {
                _ = &mut stop, if !run.is_stopping => {
                    run.is_stopping = true;
                    will_abort = self.stop_timeout.is_some();
                    abort.set(sleep(self.stop_timeout.unwrap_or_default()));
                }
                () = &mut abort, if will_abort => {
                    will_abort = false;
                    run.handlers.abort_all();
                }
                () = &mut extension => {
                    extension.set(sleep(interval));
                    run.extend_locks();
                }
                Some(ended) = run.handlers.join_next_with_id() => run.send_decisions(ended),
                Some(response) = run.requests.next() => {
                    for job in run.on_response(response) {
                        let handler = Arc::clone(&handler);
                        let receipt = job.receipt.clone();
                        let task = run.handlers.spawn(async move { handler(job).await });
                        run.running.insert(task.id(), RunningJob { receipt, is_extended: true });
                    }
                }
            }
        }
        run.failure.map_or(Ok(run.totals), Err)
    }
}

/// The state of [`Worker::run`].
struct WorkerRun<'a> {
    worker: &'a Worker,
    lock: Duration,
    handlers: JoinSet<Decision>,
    running: HashMap<Id, RunningJob>,
    requests: FuturesUnordered<BoxFuture<'a, Response>>,
    occupied_slots: usize,
    is_receiving: bool,
    is_stopping: bool,
    /// Present while receives fail.
    backoff: Option<Backoff>,
    failure: Option<Error>,
    totals: WorkerTotals,
}

struct RunningJob {
    receipt: String,
    /// Whether the lock is still being extended.
    is_extended: bool,
}

type Statuses = Result<Vec<ReceiptStatus>, Error>;

enum Response {
    Received(Result<Vec<Job>, Error>),
    BackoffEnded,
    Decided { decision: Decision, count: usize, statuses: Statuses },
    Extended { tasks: Vec<Id>, statuses: Statuses },
    GivenBack { count: usize, statuses: Statuses },
}

impl<'a> WorkerRun<'a> {
    async fn start(worker: &'a Worker) -> Result<Self, Error> {
        let concurrency = worker.concurrency;
        if !(1..=QUEUE_RECORDS_MAX).contains(&concurrency) {
            let message =
                format!("the concurrency is {concurrency}, but must be 1 to {QUEUE_RECORDS_MAX}");
            return Err(Error::Invalid(message));
        }
        let lock_ms = worker.queue.describe().await?.summary.config.lock_ms;
        let lock = worker.lock.or(lock_ms.map(Duration::from_millis));
        Ok(Self {
            worker,
            lock: lock.ok_or_else(|| Error::Unreadable("the queue has no lock_ms".to_owned()))?,
            handlers: JoinSet::new(),
            running: HashMap::new(),
            requests: FuturesUnordered::new(),
            occupied_slots: 0,
            is_receiving: false,
            is_stopping: false,
            backoff: None,
            failure: None,
            totals: WorkerTotals::default(),
        })
    }

    fn is_finished(&self) -> bool {
        self.is_stopping && !self.is_receiving && self.occupied_slots == 0
    }

    fn receive_if_free(&mut self) {
        let free = self.worker.concurrency.saturating_sub(self.occupied_slots);
        if self.is_stopping || self.is_receiving || free == 0 {
            return;
        }
        self.is_receiving = true;
        let queue = &self.worker.queue;
        let receive = Receive::up_to(free).wait(RECEIVE_WAIT).lock(self.lock);
        self.requests
            .push(Box::pin(async move { Response::Received(queue.receive(receive).await) }));
    }

    /// Extends the locks of all running jobs. It does not wait for earlier extensions, which one
    /// unavailable partition could delay. Each ends within the duration of a lock, which bounds
    /// their number.
    fn extend_locks(&mut self) {
        let held = self.running.iter().filter(|(_, job)| job.is_extended);
        let (tasks, receipts): (Vec<Id>, Vec<String>) =
            held.map(|(task, job)| (*task, job.receipt.clone())).unzip();
        if tasks.is_empty() {
            return;
        }
        let Queue { client, name } = &self.worker.queue;
        let lock = self.lock;
        let queue = client.with_timeout(client.timeout().min(lock)).queue(name);
        self.requests.push(Box::pin(async move {
            Response::Extended { tasks, statuses: queue.extend(&receipts, Some(lock)).await }
        }));
    }

    /// Sends the decisions of all handlers that have ended, with one request for equal decisions.
    fn send_decisions(&mut self, first: Result<(Id, Decision), JoinError>) {
        let queue = &self.worker.queue;
        let mut batches: HashMap<Decision, Vec<String>> = HashMap::new();
        let others = std::iter::from_fn(|| self.handlers.try_join_next_with_id());
        let mut aborted = Vec::new();
        for ended in std::iter::once(first).chain(others) {
            if let Some(error) = ended.as_ref().err().filter(|error| error.is_cancelled()) {
                aborted.extend(self.running.remove(&error.id()).map(|job| job.receipt));
                continue;
            }
            let (task, decision) = ended.unwrap_or_else(|error| {
                tracing::warn!(queue = queue.name(), %error, "a handler failed; releasing its job");
                (error.id(), Decision::Release)
            });
            batches
                .entry(decision)
                .or_default()
                .extend(self.running.remove(&task).map(|job| job.receipt));
        }
        self.give_back(aborted);
        for (decision, receipts) in batches {
            self.requests.push(Box::pin(async move {
                let statuses = decision.send(queue, &receipts).await;
                Response::Decided { decision, count: receipts.len(), statuses }
            }));
        }
    }

    fn give_back(&mut self, receipts: Vec<String>) {
        if receipts.is_empty() {
            return;
        }
        let queue = &self.worker.queue;
        self.requests.push(Box::pin(async move {
            Response::GivenBack {
                count: receipts.len(),
                statuses: queue.give_back(&receipts).await,
            }
        }));
    }

    /// Processes a response, and returns the jobs to start.
    fn on_response(&mut self, response: Response) -> Vec<Job> {
        match response {
            Response::Received(Ok(jobs)) => {
                self.is_receiving = false;
                self.backoff = None;
                self.occupied_slots += jobs.len();
                if !self.is_stopping {
                    return jobs;
                }
                self.give_back(jobs.into_iter().map(|job| job.receipt).collect());
            }
            Response::Received(Err(error)) => self.on_receive_failed(error),
            Response::GivenBack { count, statuses } => {
                self.occupied_slots -= count;
                for status in statuses.unwrap_or_else(|_| vec![ReceiptStatus::Unknown; count]) {
                    let is_confirmed = status == ReceiptStatus::Ok;
                    self.totals.given_back += u64::from(is_confirmed);
                    self.totals.unconfirmed += u64::from(!is_confirmed);
                }
            }
            Response::BackoffEnded => self.is_receiving = false,
            Response::Decided { decision, count, statuses } => {
                self.on_decided(&decision, count, statuses);
            }
            Response::Extended { tasks, statuses } => self.on_extended(&tasks, statuses),
        }
        Vec::new()
    }

    fn on_receive_failed(&mut self, error: Error) {
        if self.backoff.is_none() {
            tracing::warn!(queue = self.worker.queue.name(), %error, "cannot receive jobs");
        }
        let delay = self.backoff.get_or_insert_default().next(error.retry_after());
        self.requests.push(Box::pin(async move {
            sleep(delay).await;
            Response::BackoffEnded
        }));
        self.stop_if_permanent(error);
    }

    fn on_decided(&mut self, decision: &Decision, count: usize, statuses: Statuses) {
        self.occupied_slots -= count;
        let statuses = statuses.unwrap_or_else(|error| {
            tracing::warn!(queue = self.worker.queue.name(), %error, count, "cannot finish jobs");
            self.stop_if_permanent(error);
            vec![ReceiptStatus::Unknown; count]
        });
        for status in statuses {
            let total = match decision {
                _ if status != ReceiptStatus::Ok => &mut self.totals.unconfirmed,
                Decision::Ack => &mut self.totals.acknowledged,
                Decision::Release | Decision::ReleaseAfter(_) => &mut self.totals.released,
                Decision::Reject(_) => &mut self.totals.rejected,
            };
            *total += 1;
        }
    }

    /// Stops extending the locks that are lost. Their handlers continue, because a late
    /// acknowledgement still counts.
    fn on_extended(&mut self, tasks: &[Id], statuses: Statuses) {
        let queue = self.worker.queue.name();
        let (statuses, cause) = match statuses {
            Ok(statuses) => (statuses, "the lock has ended".to_owned()),
            Err(error) if is_permanent(&error) => {
                (vec![ReceiptStatus::LockLost; tasks.len()], error.to_string())
            }
            Err(_) => return,
        };
        for (task, status) in tasks.iter().zip(statuses) {
            if status == ReceiptStatus::LockLost
                && let Some(job) = self.running.get_mut(task)
            {
                job.is_extended = false;
                tracing::warn!(queue, %cause, "cannot extend a lock; another worker may receive the job");
            }
        }
    }

    fn stop_if_permanent(&mut self, error: Error) {
        if is_permanent(&error) {
            self.is_stopping = true;
            self.failure.get_or_insert(error);
        }
    }
}

impl Decision {
    async fn send(&self, queue: &Queue, receipts: &[String]) -> Statuses {
        match self {
            Self::Ack => queue.ack(receipts).await,
            Self::Release => queue.release(receipts, None).await,
            Self::ReleaseAfter(delay) => queue.release(receipts, Some(*delay)).await,
            Self::Reject(reason) => {
                let end = reason.floor_char_boundary(REJECT_REASON_BYTES_MAX);
                queue.reject(receipts, reason.get(..end)).await
            }
        }
    }
}
