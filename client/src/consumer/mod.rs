//! A consumer that reads manually assigned partitions, or subscribes to topics as a member of a consumer group.
//!
//! ```text
//!   leaders ── fetcher (a task per partition, prefetches a page) ── buffer ── poll, next, stream
//!   group   ── membership (a task that sends heartbeats) ── changes ──┘         │
//!           ── commits (a task that sends commits in order) ◄───────────────────┘
//! ```
//!
//! Invariants:
//! - A position advances past a record only when that record is returned. Regardless of broker failures, each record of
//!   a partition is returned once and in order, until the partition is reassigned to another member.
//! - Automatic commits cover only records returned by an earlier call, which gives at-least-once delivery.
//! - Prefetched data takes about [`ConsumerBuilder::prefetch_bytes`], with a minimum of two pages of `FETCH_BYTES_MIN`
//!   per partition, or else two pages of [`ConsumerBuilder::fetch_bytes`] per partition.

mod batch;
mod builder;
mod commits;
mod delay;
mod fetch_buffer;
mod fetcher;
mod membership;
mod position;
mod rebalance;
mod record;

pub use batch::PartitionEvent;
pub use builder::ConsumerBuilder;
pub use commits::{Commits, Committing};
pub use delay::Delay;
pub use position::{Begin, Place};
pub use rebalance::{OnRebalance, Rebalance};
pub use record::Record;

use super::groups::{Commit, Committed, NewMember};
use super::leaders::MetadataCache;
use super::{Client, Error};
use crate::bootstrap::Bootstrap;
use crate::tasks::Tasks;
use commits::{CommitTask, Member};
use delay::Delays;
use fetch_buffer::{FetchBuffer, PartitionFlowState};
use fetcher::{Fetcher, FetcherEvent};
use futures::Stream;
use membership::{Membership, MembershipEvent};
use protocol::{PartitionId, TopicName, TopicPartition};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, sleep_until};

/// The minimum and maximum size of a page, in bytes.
const FETCH_BYTES_MIN: u64 = 16 * 1024;
const FETCH_BYTES_MAX: u64 = 1024 * 1024;
/// The task ID of the membership task in `Delays`. Fetcher IDs start at 1.
const MEMBERSHIP: u64 = 0;
/// How long closing the consumer waits for its tasks to stop.
const CLOSE_PATIENCE: Duration = Duration::from_secs(10);

/// The settings that control fetching and committing.
#[derive(Debug, Clone, Copy)]
struct Options {
    begin: Begin,
    records_max: usize,
    prefetch_bytes: u64,
    fetch_bytes: Option<u64>,
    retry_timeout: Option<Duration>,
    auto_commit: Option<Duration>,
}

/// A client that reads records from partitions.
///
/// Dropping the consumer leaves its group in the background and commits nothing. Call [`Consumer::close`] to commit and
/// wait for the shutdown.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let data = tempfile::tempdir()?;
/// # let server = server::Server::start_alone(data.path()).await?;
/// # let address = server.http_address().to_string();
/// # let client = client::Client::new(&[address.clone()], std::time::Duration::from_secs(10));
/// # let new = client::NewTopic { partitions: Some(3), ..Default::default() };
/// # client.create(&client::TopicName::new("orders")?, &new).await?;
/// # let producer = client::Producer::builder([address.clone()]).build()?;
/// # producer.send("orders", "ada", "tea").await?;
/// # producer.close().await?;
/// use futures::TryStreamExt;
/// use client::Consumer;
/// use client::consumer::Place;
/// use std::time::Duration;
///
/// let mut consumer = Consumer::builder([address]).build()?;
/// consumer.assign_topic("orders", Place::Earliest).await?;
///
/// for record in consumer.poll(Duration::from_secs(5)).await? {
///     println!("{} {}: {}", record.at, record.offset, record.text());
/// #   assert_eq!(record.text(), "tea");
///     consumer.seek(&record.at, Place::Offset(record.offset))?;
/// }
///
/// let again = std::pin::pin!(consumer.stream()).try_next().await?;
/// # assert_eq!(again.unwrap().text(), "tea");
/// # server.shutdown().await?;
/// # Ok(()) }
/// ```
pub struct Consumer {
    client: Client,
    leaders: MetadataCache,
    group: Option<String>,
    options: Options,
    fetch_buffer: FetchBuffer,
    events: (UnboundedSender<FetcherEvent>, UnboundedReceiver<FetcherEvent>),
    /// The number of fetchers started so far, which is also the ID of the latest one.
    rounds: u64,
    /// The reasons why the consumer's tasks are delayed.
    delays: Delays,
    /// The page size in bytes, derived from the number of assigned partitions.
    page_bytes: Arc<AtomicU64>,
    /// The consumer's identity in its group.
    member: Member,
    commits: Option<Commits>,
    commit_due: Instant,
    listener: Option<Box<dyn OnRebalance>>,
    /// Notifications from the membership task, if the consumer has a subscription.
    news: Option<UnboundedReceiver<MembershipEvent>>,
    /// A notification that was received but has not been fully handled yet.
    pending: Option<MembershipEvent>,
    tasks: Tasks,
}

impl Consumer {
    /// Returns a builder for a consumer. `servers` lists one or more brokers of the cluster as `host:port`.
    pub fn builder(servers: impl IntoIterator<Item = impl Into<String>>) -> ConsumerBuilder {
        ConsumerBuilder::new(Bootstrap::servers(servers.into_iter().map(Into::into).collect()))
    }

    fn new(
        client: Client,
        group: Option<String>,
        wish: NewMember,
        listener: Option<Box<dyn OnRebalance>>,
        options: Options,
    ) -> Self {
        let tasks = Tasks::default();
        let member = Member::default();
        let commits = group.clone().map(|group| {
            let (commits, jobs) = Commits::new();
            let commit_task =
                CommitTask { client: client.clone(), group, member: member.clone(), jobs };
            tasks.spawn(commit_task.run());
            commits
        });
        let delays = Delays::default();
        let subscribes = wish.topics.is_some() || wish.topic_pattern.is_some();
        let news = group.clone().filter(|_| subscribes).map(|group| {
            let (news, heard) = mpsc::unbounded_channel();
            let (client, stopping) = (client.clone(), tasks.stopping().clone());
            let member = member.clone();
            let delay = delays.of(MEMBERSHIP);
            let membership = Membership { client, group, wish, member, news, delay, stopping };
            tasks.spawn_to_end(membership.run());
            heard
        });
        Self {
            leaders: MetadataCache::new(client.clone()),
            client,
            group,
            options,
            fetch_buffer: FetchBuffer::default(),
            events: mpsc::unbounded_channel(),
            rounds: 0,
            delays,
            page_bytes: Arc::new(AtomicU64::new(options.fetch_bytes.unwrap_or(FETCH_BYTES_MAX))),
            member,
            commits,
            commit_due: Instant::now(),
            listener,
            news,
            pending: None,
            tasks,
        }
    }

    /// Returns the underlying client, for making other calls.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Replaces the current assignment with these partitions, each starting at the given position.
    ///
    /// # Errors
    /// Fails if the consumer has a subscription, because its group then assigns the partitions.
    pub fn assign(
        &mut self,
        partitions: impl IntoIterator<Item = (TopicPartition, Place)>,
    ) -> Result<(), Error> {
        self.check_unsubscribed()?;
        self.fetch_buffer = FetchBuffer::default();
        for (at, place) in partitions {
            self.begin(Arc::new(at), place, None);
        }
        Ok(())
    }

    /// Adds all current partitions of a topic to the assignment, starting at `place`. Returns the number of partitions.
    ///
    /// # Errors
    /// Fails if the topic does not exist or cannot be looked up, or if the consumer has a subscription.
    pub async fn assign_topic(&mut self, topic: &str, place: Place) -> Result<u32, Error> {
        self.check_unsubscribed()?;
        let topic = TopicName::new(topic).map_err(|error| Error::Invalid(error.message))?;
        let partitions = self.leaders.partitions(&topic).await?;
        for partition in (0..partitions).map(PartitionId) {
            self.begin(Arc::new(TopicPartition::new(topic.clone(), partition)), place, None);
        }
        Ok(partitions)
    }

    /// Adds a partition to the assignment, and reads only the records in `offsets`. Use `start..u64::MAX` to follow the
    /// partition indefinitely.
    ///
    /// The range is complete when the [position](Self::position) reaches its end, which [`poll_batch`](Self::poll_batch)
    /// reports as [`PartitionEvent::End`]. A [`seek`](Self::seek) keeps the end of the range.
    ///
    /// # Errors
    /// Fails if the consumer has a subscription.
    pub fn assign_range(&mut self, at: TopicPartition, offsets: Range<u64>) -> Result<(), Error> {
        self.check_unsubscribed()?;
        self.begin(Arc::new(at), Place::Offset(offsets.start), Some(offsets.end));
        Ok(())
    }

    /// Returns the next records, at most [`ConsumerBuilder::records_max`] of them.
    ///
    /// Waits up to `timeout` for records to arrive, and returns an empty list if none do. With [`Duration::ZERO`], it
    /// does not wait.
    ///
    /// # Errors
    /// Fails if a partition cannot be read because it was deleted, its data is corrupt, or its position is out of range
    /// and resets are disabled. Call [`seek`](Self::seek) to resume reading that partition. Also fails if the consumer
    /// cannot join or stay in its group.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<Record>, Error> {
        let until = Instant::now().checked_add(timeout);
        self.gather(self.options.records_max, until).await
    }

    /// Returns the next event of any partition, or `None` if there is none within `timeout`.
    ///
    /// Unlike [`poll`](Self::poll), it leaves decoding to the application, which can borrow the records from their
    /// batch, and it names the partition that an error belongs to. The position advances past the whole batch. This
    /// method is cancel safe.
    ///
    /// # Errors
    /// Fails if the consumer cannot join or stay in its group.
    pub async fn poll_batch(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<(Arc<TopicPartition>, PartitionEvent)>, Error> {
        let until = Instant::now().checked_add(timeout);
        self.wait_for(until, |buffer| Ok(buffer.take_event())).await
    }

    /// Returns the next record, waiting indefinitely for one to arrive.
    ///
    /// # Errors
    /// Returns the same errors as [`poll`](Self::poll).
    pub async fn next(&mut self) -> Result<Record, Error> {
        loop {
            if let Some(record) = self.gather(1, None).await?.pop() {
                return Ok(record);
            }
        }
    }

    /// Returns an endless stream of records from the current positions. It is safe to drop the stream and create a new
    /// one.
    pub fn stream(&mut self) -> impl Stream<Item = Result<Record, Error>> + Send + '_ {
        futures::stream::unfold(self, async |consumer| Some((consumer.next().await, consumer)))
    }

    /// Returns the consumer's member ID in its group, or `None` while it is not a member.
    pub fn member_id(&self) -> Option<String> {
        self.member.get().map(|committer| committer.member)
    }

    /// Returns the reason why the consumer is stalled, if it is: a partition has no leader, the group has no
    /// coordinator, or no broker responds.
    ///
    /// Without a [retry timeout](ConsumerBuilder::retry_timeout), the consumer retries indefinitely and resumes
    /// automatically. An application can use this method to apply its own timeout.
    pub fn delay(&self) -> Option<Delay> {
        self.delays.longest()
    }

    /// Returns the partitions that are stalled, each with the reason.
    pub fn partition_delays(&self) -> Vec<(Arc<TopicPartition>, Delay)> {
        let mut delays = self.delays.by_task();
        if delays.is_empty() {
            return Vec::new();
        }
        let fetchers = self.fetch_buffer.fetchers();
        fetchers.filter_map(|(at, id)| Some((Arc::clone(at), delays.remove(&id)?))).collect()
    }

    /// Returns the partitions currently assigned to the consumer.
    pub fn partitions(&self) -> Vec<Arc<TopicPartition>> {
        self.fetch_buffer.partitions().cloned().collect()
    }

    /// Returns the offset of the next record of a partition, or `None` if the partition is not assigned or its start
    /// offset is still being resolved.
    pub fn position(&self, at: &TopicPartition) -> Option<u64> {
        self.fetch_buffer.position(at)
    }

    /// Moves the consumer's position in a partition to `place`.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this consumer.
    pub fn seek(&mut self, at: &TopicPartition, place: Place) -> Result<(), Error> {
        let found = self.fetch_buffer.partitions().find(|known| ***known == *at).cloned();
        let at = found.ok_or_else(|| not_read(at))?;
        let end = self.fetch_buffer.end_offset(&at);
        self.begin(at, place, end);
        Ok(())
    }

    /// Stops returning records from a partition until [`resume`](Self::resume) is called. The position is kept.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this consumer.
    pub fn pause(&mut self, at: &TopicPartition) -> Result<(), Error> {
        self.fetch_buffer
            .set_flow(at, PartitionFlowState::Held)
            .then_some(())
            .ok_or_else(|| not_read(at))
    }

    /// Resumes returning records from a paused partition.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this consumer.
    pub fn resume(&mut self, at: &TopicPartition) -> Result<(), Error> {
        self.fetch_buffer
            .set_flow(at, PartitionFlowState::Given)
            .then_some(())
            .ok_or_else(|| not_read(at))
    }

    /// Commits the offsets of all records returned so far, and waits for the response.
    ///
    /// # Errors
    /// Fails without committing anything if the consumer has no group, or if a partition was reassigned to another
    /// member.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let positions = self.positions();
        self.commits()?.commit(positions).await?;
        self.fetch_buffer.committed();
        Ok(())
    }

    /// Queues a commit of the offsets of all records returned so far, without waiting for the response. Await the
    /// returned future to get the result.
    ///
    /// # Errors
    /// Fails if the consumer has no group.
    pub async fn commit_async(&mut self) -> Result<Committing, Error> {
        let positions = self.positions();
        let committing = self.commits()?.begin(positions).await?;
        self.fetch_buffer.committed();
        Ok(committing)
    }

    /// Commits the given offsets and their metadata, and waits for the response.
    ///
    /// # Errors
    /// Returns the same errors as [`commit`](Self::commit).
    pub async fn commit_offsets(&self, offsets: Vec<Commit>) -> Result<(), Error> {
        self.commits()?.commit(offsets).await
    }

    /// Returns the group's committed offsets for these partitions.
    ///
    /// # Errors
    /// Fails if the consumer has no group, or if the group coordinator is unreachable.
    pub async fn committed(&self, partitions: &[TopicPartition]) -> Result<Vec<Committed>, Error> {
        let group = self.group.as_deref().ok_or_else(no_group)?;
        self.client.committed(group, partitions).await
    }

    /// Makes a final commit if automatic commits are enabled, waits for all pending commits, leaves the group, and
    /// stops the consumer.
    ///
    /// With automatic commits, this includes every record of the last poll. If processing them failed, call
    /// [`close_without_commit`](Self::close_without_commit) instead.
    ///
    /// # Errors
    /// Returns the error of the final commit, if it fails.
    pub async fn close(self) -> Result<(), Error> {
        let offsets = if self.options.auto_commit.is_some() { self.moved() } else { Vec::new() };
        self.close_at(offsets).await
    }

    /// Waits for the commits that have already begun and leaves the group, without committing anything else.
    ///
    /// The group reads the uncommitted records again, including all those of the last poll.
    ///
    /// # Errors
    /// Returns [`Error::Closed`] if the task that sends commits has stopped.
    pub async fn close_without_commit(self) -> Result<(), Error> {
        self.close_at(Vec::new()).await
    }

    async fn close_at(mut self, offsets: Vec<Commit>) -> Result<(), Error> {
        let committed = match &self.commits {
            Some(commits) => commits.commit(offsets).await,
            None => Ok(()),
        };
        self.fetch_buffer = FetchBuffer::default();
        self.tasks.close(CLOSE_PATIENCE).await;
        committed
    }

    async fn gather(
        &mut self,
        records_max: usize,
        until: Option<Instant>,
    ) -> Result<Vec<Record>, Error> {
        let take = |buffer: &mut FetchBuffer| {
            Ok(Some(buffer.take(records_max)?).filter(|records| !records.is_empty()))
        };
        Ok(self.wait_for(until, take).await?.unwrap_or_default())
    }

    /// Handles fetcher and membership events until `take` finds something in the buffer, or until the deadline.
    async fn wait_for<T>(
        &mut self,
        until: Option<Instant>,
        take: impl Fn(&mut FetchBuffer) -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        loop {
            while let Ok(event) = self.events.1.try_recv() {
                self.fetch_buffer.hear(event);
            }
            self.hear_news().await?;
            self.auto_commit();
            if let Some(taken) = take(&mut self.fetch_buffer)? {
                return Ok(Some(taken));
            }
            let news = async {
                match &mut self.news {
                    Some(news) => news.recv().await,
                    None => std::future::pending().await,
                }
            };
            let commit_due = self.options.auto_commit.filter(|_| self.fetch_buffer.has_moved());
            let commit_due = commit_due.map(|_| self.commit_due);
            tokio::select! {
                Some(event) = self.events.1.recv() => self.fetch_buffer.hear(event),
                Some(news) = news => self.pending = Some(news),
                () = due(commit_due) => {}
                () = due(until) => return Ok(None),
            }
        }
    }

    /// Handles pending notifications from the membership task. If the future is dropped midway, the next call handles
    /// the interrupted notification again from the start.
    async fn hear_news(&mut self) -> Result<(), Error> {
        loop {
            if self.pending.is_none() {
                self.pending = self.news.as_mut().and_then(|news| news.try_recv().ok());
            }
            let event = match &self.pending {
                None => return Ok(()),
                Some(MembershipEvent::Assigned(partitions)) => {
                    Rebalance::Assigned(shared(partitions))
                }
                Some(MembershipEvent::Revoked(partitions, _)) => {
                    Rebalance::Revoked(shared(partitions))
                }
                Some(MembershipEvent::Lost(partitions)) => Rebalance::Lost(shared(partitions)),
                Some(MembershipEvent::Failed(error)) => {
                    let error = error.clone();
                    self.pending = None;
                    return Err(error);
                }
            };
            if let (Some(listener), Some(commits)) = (&mut self.listener, &self.commits) {
                listener.rebalance(&event, commits).await;
            }
            match event {
                Rebalance::Assigned(partitions) => {
                    for at in partitions {
                        self.begin(at, Place::Committed, None);
                    }
                }
                Rebalance::Revoked(partitions) => self.give_up(&partitions).await,
                Rebalance::Lost(partitions) => self.end(&partitions),
            }
            if let Some(MembershipEvent::Revoked(_, done)) = self.pending.take() {
                // The receiver is gone if the member was expelled in the meantime.
                done.send(()).ok();
            }
        }
    }

    /// Releases revoked partitions. First waits for pending commits and, with automatic commits, commits their
    /// positions.
    async fn give_up(&mut self, partitions: &[Arc<TopicPartition>]) {
        let mut offsets = self.moved();
        offsets.retain(|commit| partitions.iter().any(|at| **at == commit.at));
        if self.options.auto_commit.is_none() {
            offsets.clear();
        }
        if let Some(commits) = &self.commits
            && let Err(error) = commits.commit(offsets).await
        {
            tracing::warn!(%error, "failed to commit the offsets of revoked partitions");
        }
        self.end(partitions);
    }

    fn end(&mut self, partitions: &[Arc<TopicPartition>]) {
        for at in partitions {
            self.fetch_buffer.end(at);
        }
        self.share();
    }

    /// Queues a commit of the changed positions if the automatic commit interval has elapsed.
    fn auto_commit(&mut self) {
        let (Some(commits), Some(every)) = (&self.commits, self.options.auto_commit) else {
            return;
        };
        let now = Instant::now();
        if now >= self.commit_due && self.fetch_buffer.has_moved() && commits.offer(self.moved()) {
            self.commit_due = now + every;
            self.fetch_buffer.committed();
        }
    }

    /// Starts a fetcher that reads a partition from `place`, up to `end` if given.
    fn begin(&mut self, at: Arc<TopicPartition>, place: Place, end: Option<u64>) {
        self.rounds += 1;
        let fetcher = Fetcher {
            client: self.client.clone(),
            leaders: self.leaders.clone(),
            at: Arc::clone(&at),
            round: self.rounds,
            place,
            end,
            retry_timeout: self.options.retry_timeout,
            begin: self.options.begin,
            group: self.group.clone(),
            page_bytes: Arc::clone(&self.page_bytes),
            events: self.events.0.clone(),
            delay: self.delays.of(self.rounds),
        };
        let stop = self.tasks.stopping().child_token();
        let until = stop.clone();
        self.tasks.spawn(async move {
            until.run_until_cancelled(fetcher.run()).await;
        });
        self.fetch_buffer.begin(at, self.rounds, end, Some(stop.drop_guard()));
        self.share();
    }

    /// Divides the prefetch budget into two pages per partition: one in the buffer and one in flight.
    fn share(&self) {
        if self.options.fetch_bytes.is_some() {
            return;
        }
        let pages = u64::try_from(self.fetch_buffer.partitions().count()).unwrap_or(u64::MAX);
        let bytes = self.options.prefetch_bytes / (2 * pages.max(1));
        self.page_bytes.store(bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX), Ordering::Relaxed);
    }

    fn positions(&self) -> Vec<Commit> {
        let commit =
            |(at, offset): (&Arc<TopicPartition>, u64)| Commit::new((**at).clone(), offset);
        self.fetch_buffer.positions().map(commit).collect()
    }

    fn moved(&self) -> Vec<Commit> {
        let commit =
            |(at, offset): (&Arc<TopicPartition>, u64)| Commit::new((**at).clone(), offset);
        self.fetch_buffer.moved().map(commit).collect()
    }

    fn commits(&self) -> Result<&Commits, Error> {
        self.commits.as_ref().ok_or_else(no_group)
    }

    fn check_unsubscribed(&self) -> Result<(), Error> {
        match self.news {
            None => Ok(()),
            Some(_) => Err(Error::Invalid(
                "cannot assign partitions to a consumer that has a subscription".to_owned(),
            )),
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.tasks.stopping().cancel();
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("group", &self.group)
            .field("options", &self.options)
            .field("partitions", &self.partitions())
            .finish_non_exhaustive()
    }
}

fn shared(partitions: &BTreeSet<TopicPartition>) -> Vec<Arc<TopicPartition>> {
    partitions.iter().cloned().map(Arc::new).collect()
}

fn not_read(at: &TopicPartition) -> Error {
    Error::Invalid(format!("{at} is not assigned to this consumer"))
}

fn no_group() -> Error {
    Error::Invalid("this consumer has no group".to_owned())
}

/// Sleeps until `at`, or forever if it is `None`.
async fn due(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
