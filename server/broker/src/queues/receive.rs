//! Receives records of a queue through any node.
//!
//! The brokers are asked one after another, because parallel requests would lock more records than
//! the receiver takes. A long poll waits with calls that lock nothing. Only one receiver per queue
//! and node makes those calls, so a single record does not wake all idle workers.

use super::acquire::{AcquireLimits, Acquired, LOCK_WAIT_DIVISOR};
use super::calls::{Acquire, AcquireReply, AwaitRecords};
use super::leader::QueueLeader;
use super::settle::check_range;
use super::{Queues, placements};
use crate::routing::{NotServed, Serve, Target};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use protocol::api::QUEUE_RECORDS_MAX;
use protocol::partitioner::murmur2;
use raft::{GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Queue;
use server_core::queue::{Holder, LOCK_MS};
use server_core::stages::{self, Stage};
use server_core::tasks::boxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// How long a broker may take to lock records.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);
/// How much earlier than its caller a broker gives up, so that it does not hand out records to
/// nobody.
const REPLY_TIME: Duration = Duration::from_millis(500);
/// The duration of one wait on a broker. A partition that has moved is found by the next one.
const WATCH_TIME: Duration = Duration::from_secs(1);
/// The delay before a long poll asks again after a failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long the receivers on a node start at the same partition, which lets them share its
/// replication rounds.
const STICKY_MS: i64 = 50;
/// Receivers ask their own broker first, which saves a hop, except in one of this many periods.
/// Those keep a local backlog from starving the partitions of other brokers.
const FAIR_PERIODS: usize = 4;

/// The parameters of a receive.
#[derive(Debug, Clone, Copy)]
pub struct Receive {
    /// The maximum number of records.
    pub records_max: usize,
    /// The size at which no more records are added.
    pub bytes_max: usize,
    /// The duration of the locks in milliseconds, instead of the queue's.
    pub lock_ms: Option<u64>,
    /// How long to wait for the first record.
    pub wait: Duration,
}

impl Receive {
    /// Checks the parameters against their limits.
    pub fn check(&self) -> Result<(), Error> {
        check_range("max", Some(self.records_max), &(1..=QUEUE_RECORDS_MAX))?;
        check_range("lock_ms", self.lock_ms, &LOCK_MS)
    }
}

/// The partitions of a queue and the brokers that may lead them, in the order in which they are
/// asked.
struct Sources {
    groups: Vec<GroupId>,
    brokers: Vec<NodeId>,
}

/// What a receiver has collected in one pass over the brokers.
struct Round {
    /// What the receiver still takes.
    limits: AcquireLimits,
    lock_duration: Duration,
    acquired: Vec<Acquired>,
    /// When the acquired records stop waiting for those of other brokers. The first records set it.
    cutoff: Option<Instant>,
    /// Whether a broker that leads a partition of the queue has replied.
    is_served: bool,
    /// Whether a broker or one of its partitions failed.
    has_failures: bool,
    last_error: Option<Error>,
}

impl Round {
    fn new(queue: &Queue, receive: Receive) -> Self {
        let holder = Holder::Receipt(rand::random::<u32>().into());
        Self {
            limits: AcquireLimits::new(
                holder,
                receive.lock_ms,
                receive.records_max,
                receive.bytes_max,
            ),
            lock_duration: Duration::from_millis(receive.lock_ms.unwrap_or(queue.settings.lock_ms)),
            acquired: Vec::new(),
            cutoff: None,
            is_served: false,
            has_failures: false,
            last_error: None,
        }
    }

    /// Returns the deadline of a call to the next broker, or `None` if the round is over.
    fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let deadline = now + ACQUIRE_TIMEOUT;
        let Some(cutoff) = self.cutoff else { return Some(deadline) };
        if self.limits.is_exhausted() || now >= cutoff {
            return None;
        }
        // Add `REPLY_TIME`, because the broker stops that long before the deadline and should stop
        // at the cutoff.
        Some(deadline.min(cutoff + REPLY_TIME))
    }

    fn add_reply(&mut self, reply: AcquireReply, asked_at: Instant) {
        self.is_served |= reply.is_leader;
        self.has_failures |= reply.has_failures;
        // Ignore the limits of an empty reply, because records that were locked and then taken back
        // may have reduced them.
        if reply.acquired.is_empty() {
            return;
        }
        // The locks began at `asked_at` at the earliest.
        self.cutoff.get_or_insert(asked_at + self.lock_duration / LOCK_WAIT_DIVISOR);
        self.limits = reply.limits;
        self.acquired.extend(reply.acquired);
    }

    fn add_failure(&mut self, error: Error) {
        self.has_failures = true;
        self.last_error = Some(error);
    }

    /// Returns the records. One leader's reply is a success, so that an unavailable partition does
    /// not stop the queue.
    fn into_result(self, queue: &Queue) -> Result<Vec<Acquired>, Error> {
        if self.is_served {
            return Ok(self.acquired);
        }
        Err(self.last_error.unwrap_or_else(|| {
            let message = format!("no partition of queue {} has a leader", queue.name);
            Error::new(ErrorKind::NoLeader, message)
        }))
    }
}

impl Queues {
    /// Locks and returns records of the topics of `queue`. It fails only if it has no records and
    /// no broker served it. `interrupted` ends the wait early, but never discards records.
    pub async fn receive(
        &self,
        queue: &Queue,
        receive: Receive,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Vec<Acquired>, Error> {
        receive.check()?;
        let _permit = self.replicas.admission().fetch()?;
        let wait_until = Instant::now() + receive.wait;
        let mut interrupted = std::pin::pin!(interrupted);
        let mut first_broker = None;
        loop {
            let sources = self.sources(queue, first_broker)?;
            let round = self.gather(queue, &sources, receive).await;
            let has_failures = round.has_failures;
            let result = round.into_result(queue);
            if result.as_ref().is_ok_and(|acquired| !acquired.is_empty())
                || Instant::now() >= wait_until
            {
                return result;
            }
            let _stage = stages::begin(Stage::Wait, None);
            let watch = async {
                // A broker that announces records and then fails would otherwise be asked in a
                // tight loop.
                if has_failures && first_broker.is_some() {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                self.watch(queue).await
            };
            let woken = tokio::select! {
                biased;
                () = &mut interrupted => return result,
                woken = timeout_at(wait_until, Box::pin(watch)) => woken.ok(),
            };
            // After an error, make one more attempt, because the error may no longer apply after
            // the wait.
            if woken.is_none() && result.is_ok() {
                return result;
            }
            first_broker = woken.transpose()?;
        }
    }

    /// Waits until the queue with the name of `queue` reads other topics, or no longer exists.
    #[boxed]
    pub async fn topics_changed(&self, queue: &Queue) {
        let is_unchanged = |current: &Arc<Queue>| {
            current.id == queue.id && current.topics.keys().eq(queue.topics.keys())
        };
        let mut images = self.router.images();
        drop(images.wait_for(|image| !image.queue(&queue.name).is_ok_and(is_unchanged)).await);
    }

    fn sources(&self, queue: &Queue, first_broker: Option<NodeId>) -> Result<Sources, Error> {
        let image = self.router.image();
        image.queue(&queue.name)?;
        let mut partitions: Vec<_> = placements(&image, queue).collect();
        // The hash keeps a worker that polls periodically from always starting at the same
        // partition.
        let turn = (self.replicas.now_ms() / STICKY_MS).cast_unsigned()
            ^ self.router.id().0.reverse_bits();
        let turn = usize::try_from(murmur2(&turn.to_le_bytes())).unwrap_or(0);
        let first = turn.checked_rem(partitions.len()).ok_or_else(|| {
            Error::new(
                ErrorKind::IllegalState,
                format!("queue {} has no topics; add one first", queue.name),
            )
        })?;
        partitions.rotate_left(first);
        let is_fair = (turn / partitions.len()).is_multiple_of(FAIR_PERIODS);
        let first_leader = partitions.first().and_then(|it| self.router.leader_of(it.group));
        let leader =
            if is_fair { first_leader.map(|(leader, _)| leader) } else { Some(self.router.id()) };
        let replicas = partitions.iter().flat_map(|it| it.replicas.iter().chain(&it.joining));
        let mut brokers = Vec::new();
        for broker in first_broker.iter().chain(&leader).chain(replicas) {
            if !brokers.contains(broker) {
                brokers.push(*broker);
            }
        }
        Ok(Sources { groups: partitions.iter().map(|it| it.group).collect(), brokers })
    }

    /// Asks each broker once, until the receiver has enough or its first records have waited too
    /// long.
    async fn gather(&self, queue: &Queue, sources: &Sources, receive: Receive) -> Round {
        let mut round = Round::new(queue, receive);
        for broker in &sources.brokers {
            let asked_at = Instant::now();
            let Some(deadline) = round.next_deadline(asked_at) else { break };
            let call = Acquire {
                queue: queue.name.clone(),
                groups: sources.groups.clone(),
                limits: round.limits,
            };
            match self.call_broker(*broker, call, deadline).await {
                Ok(reply) => round.add_reply(reply, asked_at),
                Err(error) => round.add_failure(error),
            }
        }
        round
    }

    /// Waits until a broker may have a record, and returns that broker.
    ///
    /// Every broker is asked about all partitions. Unlike the reply of a reader's
    /// [wait](crate::read::Wait), this one does not say which of them the broker leads, so grouping
    /// them by their likely leaders would miss the records of one that has moved.
    async fn watch(&self, queue: &Queue) -> Result<NodeId, Error> {
        let new = || Arc::new(Semaphore::new(1));
        let key = (queue.id, queue.topics.keys().copied().collect());
        let watcher = Arc::clone(self.watchers.lock().entry(key).or_insert_with(new));
        let _turn = watcher.acquire().await;
        loop {
            let Sources { groups, brokers } = self.sources(queue, None)?;
            let round_end = Instant::now() + WATCH_TIME;
            let mut waits = FuturesUnordered::new();
            for broker in brokers {
                let call = AwaitRecords {
                    queue: queue.name.clone(),
                    groups: groups.clone(),
                    wait: WATCH_TIME,
                };
                waits.push(async move {
                    (broker, self.call_broker(broker, call, round_end + REPLY_TIME).await)
                });
            }
            while let Some((broker, has_records)) = waits.next().await {
                if has_records == Ok(true) {
                    return Ok(broker);
                }
            }
            sleep_until(round_end).await;
        }
    }
}

impl Serve<Acquire> for Queues {
    async fn serve(
        &self,
        _: &Target,
        call: Acquire,
        deadline: Instant,
    ) -> Result<AcquireReply, NotServed> {
        let Acquire { queue, groups, mut limits } = call;
        let leaders = self.leaders_among(&queue, groups);
        let deadline = deadline.checked_sub(REPLY_TIME).unwrap_or(deadline);
        let mut acquired = Vec::new();
        let mut failures = Vec::new();
        for (_, result) in self.acquire(&leaders, &mut limits, deadline).await {
            match result {
                Ok(records) => acquired.push(records),
                Err(error) => failures.push(error),
            }
        }
        let has_failures = !failures.is_empty();
        // If the failed partitions used up the limits, the others were not asked.
        let have_all_failed =
            acquired.is_empty() && (failures.len() == leaders.len() || limits.is_exhausted());
        match failures.pop() {
            Some(error) if have_all_failed => Err(error),
            Some(_) | None => {
                Ok(AcquireReply { is_leader: !leaders.is_empty(), has_failures, acquired, limits })
            }
        }
    }
}

impl Serve<AwaitRecords> for Queues {
    async fn serve(&self, _: &Target, call: AwaitRecords, _: Instant) -> Result<bool, NotServed> {
        let leaders = self.leaders_among(&call.queue, call.groups);
        Ok(timeout(call.wait.min(WATCH_TIME), QueueLeader::await_any(&leaders)).await.is_ok())
    }
}
