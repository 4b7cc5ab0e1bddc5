//! A consumer that reads manually assigned partitions, or subscribes to topics as a member of a
//! consumer group.
//!
//! ```text
//!   leaders ── fetcher (a task per partition, prefetches a page) ── buffer ── poll, next, stream
//!   group   ── membership (a task that sends heartbeats) ── changes ──┘         │
//!           ── commits (a task that sends commits in order) ◄───────────────────┘
//! ```
//!
//! Invariants:
//! - A position advances past a record only when that record is returned. Regardless of broker
//!   failures, each record of a partition is returned once and in order, until the partition is
//!   reassigned to another member.
//! - Automatic commits, including that of `close`, cover only the records that a later poll has
//!   confirmed, which gives at-least-once delivery.
//! - Prefetched data takes about [`ConsumerBuilder::prefetch_bytes`], with a minimum of two pages
//!   of `FETCH_BYTES_MIN` per partition, or else two pages of [`ConsumerBuilder::fetch_bytes`] per
//!   partition.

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
mod request_slots;
mod topic_ids;

pub use batch::PartitionEvent;
pub use builder::ConsumerBuilder;
pub use commits::{Commits, Committing};
pub use delay::Delay;
pub use position::{AutoOffsetReset, StartPosition};
pub use rebalance::{OnRebalance, Rebalance};
pub use record::Record;

use super::groups::{BoundCommit, Commit, Committed, Committer, NewMember};
use super::leaders::MetadataCache;
use super::{Client, Error};
use crate::bootstrap::Bootstrap;
use crate::tasks::Tasks;
use commits::{CommitTask, SharedCommitter};
use delay::Delays;
use fetch_buffer::{FetchBuffer, PartitionFlowState};
use fetcher::{Fetcher, FetcherEvent};
use futures::Stream;
use membership::{Membership, MembershipEvent};
use protocol::{PartitionId, TopicName, TopicPartition};
use request_slots::RequestSlots;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, sleep_until};
use topic_ids::TopicIds;

/// The minimum and maximum size of a page, in bytes.
const FETCH_BYTES_MIN: u64 = 16 * 1024;
const FETCH_BYTES_MAX: u64 = 1024 * 1024;
/// The task ID of the membership task in `Delays`. Fetcher IDs start at 1.
const MEMBERSHIP_TASK_ID: u64 = 0;
/// How long closing the consumer waits for its tasks to stop.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings that control fetching and committing.
#[derive(Debug, Clone, Copy)]
struct Options {
    offset_reset: AutoOffsetReset,
    records_max: usize,
    prefetch_bytes: u64,
    fetch_bytes: Option<u64>,
    retry_timeout: Option<Duration>,
    auto_commit: Option<Duration>,
}

/// A client that reads records from partitions.
///
/// Dropping the consumer leaves its group in the background and commits nothing. Call
/// [`Consumer::close`] to commit the confirmed records and wait for the shutdown.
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
/// use client::consumer::StartPosition;
/// use std::time::Duration;
///
/// let mut consumer = Consumer::builder([address]).build()?;
/// consumer.assign_topic("orders", StartPosition::Earliest).await?;
///
/// for record in consumer.poll(Duration::from_secs(5)).await? {
///     println!("{} {}: {}", record.at, record.offset, record.text());
/// #   assert_eq!(record.text(), "tea");
///     consumer.seek(&record.at, StartPosition::Offset(record.offset))?;
/// }
///
/// let again = std::pin::pin!(consumer.stream()).try_next().await?;
/// # assert_eq!(again.unwrap().text(), "tea");
/// # server.shutdown().await?;
/// # Ok(()) }
/// ```
pub struct Consumer {
    client: Client,
    metadata: MetadataCache,
    group: Option<String>,
    options: Options,
    topic_ids: TopicIds,
    fetch_buffer: FetchBuffer,
    fetcher_events: (UnboundedSender<FetcherEvent>, UnboundedReceiver<FetcherEvent>),
    /// The number of fetchers started so far, which is also the ID of the latest one.
    last_fetcher_id: u64,
    /// The reasons why the consumer's tasks are delayed.
    delays: Delays,
    /// The page size in bytes, derived from the number of assigned partitions.
    page_bytes: Arc<AtomicU64>,
    slots: Arc<RequestSlots>,
    /// The consumer's identity in its group.
    member: SharedCommitter,
    /// The member that the partitions in `fetch_buffer` were assigned to. It differs from `member`
    /// from the time that an expelled consumer rejoins until it is polled.
    owner: Option<String>,
    commits: Option<Commits>,
    next_commit_at: Instant,
    /// The first offset that the last poll has returned from each partition. The application may
    /// not have processed those records.
    unconfirmed: Vec<(Arc<TopicPartition>, u64)>,
    listener: Option<Box<dyn OnRebalance>>,
    /// Notifications from the membership task, if the consumer has a subscription.
    membership_events: Option<UnboundedReceiver<MembershipEvent>>,
    /// A notification that was received but has not been fully handled yet.
    pending_event: Option<MembershipEvent>,
    tasks: Tasks,
}

impl Consumer {
    /// Returns a builder for a consumer. `servers` lists one or more brokers of the cluster as
    /// `host:port`.
    pub fn builder(servers: impl IntoIterator<Item = impl Into<String>>) -> ConsumerBuilder {
        ConsumerBuilder::new(Bootstrap::servers(servers.into_iter().map(Into::into).collect()))
    }

    fn new(
        client: Client,
        group: Option<String>,
        join_request: NewMember,
        listener: Option<Box<dyn OnRebalance>>,
        options: Options,
    ) -> Self {
        let tasks = Tasks::default();
        let topic_ids = TopicIds::default();
        let member = SharedCommitter::default();
        let commits = group.clone().map(|group| {
            let (commits, jobs) = Commits::new(topic_ids.clone());
            let commit_task =
                CommitTask { client: client.clone(), group, member: member.clone(), jobs };
            tasks.spawn(commit_task.run());
            commits
        });
        let delays = Delays::default();
        let subscribes = join_request.topics.is_some() || join_request.topic_pattern.is_some();
        let events = group.clone().filter(|_| subscribes).map(|group| {
            let (events, receiver) = mpsc::unbounded_channel();
            let client = client.clone();
            let shutdown = tasks.shutdown_token().clone();
            let member = member.clone();
            let delay = delays.for_task(MEMBERSHIP_TASK_ID);
            let membership =
                Membership { client, group, join_request, member, events, delay, shutdown };
            tasks.spawn_graceful(membership.run());
            receiver
        });
        Self {
            metadata: MetadataCache::new(client.clone()),
            client,
            group,
            options,
            topic_ids,
            fetch_buffer: FetchBuffer::default(),
            fetcher_events: mpsc::unbounded_channel(),
            last_fetcher_id: 0,
            delays,
            page_bytes: Arc::new(AtomicU64::new(options.fetch_bytes.unwrap_or(FETCH_BYTES_MAX))),
            member,
            slots: Arc::new(RequestSlots::new()),
            owner: None,
            commits,
            next_commit_at: Instant::now(),
            unconfirmed: Vec::new(),
            listener,
            membership_events: events,
            pending_event: None,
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
        partitions: impl IntoIterator<Item = (TopicPartition, StartPosition)>,
    ) -> Result<(), Error> {
        self.check_unsubscribed()?;
        self.stop_fetchers(&self.partitions());
        for (partition, position) in partitions {
            self.start_fetcher(Arc::new(partition), position, None);
        }
        Ok(())
    }

    /// Adds all current partitions of a topic to the assignment, starting at `position`. Returns
    /// the number of partitions.
    ///
    /// # Errors
    /// Fails if the topic does not exist or cannot be looked up, or if the consumer has a
    /// subscription.
    pub async fn assign_topic(
        &mut self,
        topic: &str,
        position: StartPosition,
    ) -> Result<u32, Error> {
        self.check_unsubscribed()?;
        let topic = TopicName::new(topic).map_err(|error| Error::Invalid(error.message))?;
        let partitions = self.metadata.partitions(&topic).await?;
        for partition in (0..partitions).map(PartitionId) {
            self.start_fetcher(
                Arc::new(TopicPartition::new(topic.clone(), partition)),
                position,
                None,
            );
        }
        Ok(partitions)
    }

    /// Adds a partition to the assignment, and reads only the records in `offsets`. Use
    /// `start..u64::MAX` to follow the partition indefinitely.
    ///
    /// The range is complete when the [position](Self::position) reaches its end, which
    /// [`poll_batch`](Self::poll_batch) reports as [`PartitionEvent::End`]. A [`seek`](Self::seek)
    /// keeps the end of the range.
    ///
    /// # Errors
    /// Fails if the consumer has a subscription.
    pub fn assign_range(&mut self, at: TopicPartition, offsets: Range<u64>) -> Result<(), Error> {
        self.check_unsubscribed()?;
        self.start_fetcher(Arc::new(at), StartPosition::Offset(offsets.start), Some(offsets.end));
        Ok(())
    }

    /// Removes a partition from the assignment, if it is assigned, and discards its prefetched
    /// records.
    ///
    /// # Errors
    /// Fails if the consumer has a subscription.
    pub fn unassign(&mut self, partition: &TopicPartition) -> Result<(), Error> {
        self.check_unsubscribed()?;
        self.fetch_buffer.stop(partition);
        self.topic_ids.forget(partition);
        self.update_page_bytes();
        Ok(())
    }

    /// Changes [`ConsumerBuilder::fetch_bytes`] for later fetches. A value of 0 counts as 1.
    pub fn set_fetch_bytes(&mut self, bytes: u64) {
        self.options.fetch_bytes = Some(bytes.max(1));
        self.page_bytes.store(bytes.max(1), Ordering::Relaxed);
    }

    /// Returns the next records, at most [`ConsumerBuilder::records_max`] of them.
    ///
    /// Waits up to `timeout` for records to arrive, and returns an empty list if none do. With
    /// [`Duration::ZERO`], it does not wait.
    ///
    /// # Errors
    /// Fails if a partition cannot be read because it was deleted, its data is corrupt, or its
    /// position is out of range and resets are disabled. Call [`seek`](Self::seek) to resume
    /// reading that partition; in a recreated topic, seek to another position than an old offset.
    /// Fails once if records were removed before they were read; the next poll continues after
    /// them. Also fails if the consumer cannot join or stay in its group.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<Record>, Error> {
        let deadline = Instant::now().checked_add(timeout);
        self.poll_until(self.options.records_max, deadline).await
    }

    /// Returns the next event of any partition, or `None` if there is none within `timeout`.
    ///
    /// Unlike [`poll`](Self::poll), it leaves decoding to the application, which can borrow the
    /// records from their batch, and it names the partition that an error belongs to. The position
    /// advances past the whole batch. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the consumer cannot join or stay in its group, and once if records were removed
    /// before they were read.
    pub async fn poll_batch(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<(Arc<TopicPartition>, PartitionEvent)>, Error> {
        let until = Instant::now().checked_add(timeout);
        let polled = self.wait_for(until, |buffer| Ok(buffer.take_event())).await?;
        if let Some((at, PartitionEvent::Batch { offsets, .. })) = &polled {
            self.unconfirmed.push((Arc::clone(at), offsets.start));
        }
        Ok(polled)
    }

    /// Returns the next record, waiting indefinitely for one to arrive.
    ///
    /// # Errors
    /// Returns the same errors as [`poll`](Self::poll).
    pub async fn next(&mut self) -> Result<Record, Error> {
        loop {
            if let Some(record) = self.poll_until(1, None).await?.pop() {
                return Ok(record);
            }
        }
    }

    /// Returns an endless stream of records from the current positions. It is safe to drop the
    /// stream and create a new one.
    pub fn stream(&mut self) -> impl Stream<Item = Result<Record, Error>> + Send + '_ {
        futures::stream::unfold(self, async |consumer| Some((consumer.next().await, consumer)))
    }

    /// Returns the consumer's member ID in its group, or `None` while it is not a member.
    pub fn member_id(&self) -> Option<String> {
        self.member.get().map(|committer| committer.member)
    }

    /// Returns the reason why the consumer is stalled, if it is: a partition has no leader, the
    /// group has no coordinator, or no broker responds.
    ///
    /// Without a [retry timeout](ConsumerBuilder::retry_timeout), the consumer retries indefinitely
    /// and resumes automatically. An application can use this method to apply its own timeout.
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

    /// Returns the offset of the next record of a partition, or `None` if the partition is not
    /// assigned or its start offset is still being resolved.
    pub fn position(&self, partition: &TopicPartition) -> Option<u64> {
        self.fetch_buffer.position(partition)
    }

    /// Moves the consumer's position in a partition to `position`.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this consumer.
    pub fn seek(
        &mut self,
        partition: &TopicPartition,
        position: StartPosition,
    ) -> Result<(), Error> {
        let found =
            self.fetch_buffer.partitions().find(|assigned| ***assigned == *partition).cloned();
        let partition = found.ok_or_else(|| not_assigned(partition))?;
        let end = self.fetch_buffer.end_offset(&partition);
        self.start_fetcher(partition, position, end);
        Ok(())
    }

    /// Moves the position in every partition back to the group's committed offset, so that the
    /// records of a failed [transaction](crate::TransactionBuilder::offsets_of) are returned again.
    ///
    /// # Errors
    /// Fails if the consumer has no group.
    pub fn seek_to_committed(&mut self) -> Result<(), Error> {
        self.commits()?;
        self.partitions().iter().try_for_each(|at| self.seek(at, StartPosition::Committed))
    }

    /// Stops returning records from a partition until [`resume`](Self::resume) is called. The
    /// position is kept.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this consumer.
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<(), Error> {
        self.fetch_buffer
            .set_flow(partition, PartitionFlowState::Paused)
            .then_some(())
            .ok_or_else(|| not_assigned(partition))
    }

    /// Resumes returning records from a paused partition.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this consumer.
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<(), Error> {
        self.fetch_buffer
            .set_flow(partition, PartitionFlowState::Active)
            .then_some(())
            .ok_or_else(|| not_assigned(partition))
    }

    /// Commits the offsets of all records returned so far, and waits for the response.
    ///
    /// # Errors
    /// Fails without committing anything if the consumer has no group, or if a partition was
    /// reassigned to another member.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let positions = self.positions();
        self.commits()?.commit(positions).await?;
        self.fetch_buffer.mark_committed();
        Ok(())
    }

    /// Queues a commit of the offsets of all records returned so far, without waiting for the
    /// response. Await the returned future to get the result.
    ///
    /// # Errors
    /// Fails if the consumer has no group.
    pub async fn commit_async(&mut self) -> Result<Committing, Error> {
        let positions = self.positions();
        let committing = self.commits()?.begin(positions).await?;
        self.fetch_buffer.mark_committed();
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

    /// Makes a final commit if automatic commits are enabled, waits for all pending commits, leaves
    /// the group, and stops the consumer.
    ///
    /// The records of the last poll are not committed, because their processing may have failed.
    /// Call [`commit`](Self::commit) first if it has succeeded.
    ///
    /// # Errors
    /// Returns the error of the final commit, if it fails.
    pub async fn close(mut self) -> Result<(), Error> {
        let mut offsets = self.dirty_positions();
        offsets.retain(|_| self.options.auto_commit.is_some());
        for (at, first) in &self.unconfirmed {
            if let Some(commit) = offsets.iter_mut().find(|commit| commit.at == **at) {
                commit.offset = commit.offset.min(*first);
            }
        }
        let committed = match &self.commits {
            Some(commits) => commits.commit(offsets).await,
            None => Ok(()),
        };
        self.fetch_buffer = FetchBuffer::default();
        self.tasks.close(CLOSE_TIMEOUT).await;
        committed
    }

    /// Returns the group, the member and the positions with which a transaction commits the records
    /// returned so far.
    pub(crate) fn transaction_offsets(
        &self,
    ) -> Result<(&str, Option<Committer>, Vec<BoundCommit>), Error> {
        let group = self.group.as_deref().ok_or_else(no_group)?;
        if self.options.auto_commit.is_some() {
            let reason =
                "a consumer whose offsets are committed in transactions requires manual_commit";
            return Err(Error::Invalid(reason.to_owned()));
        }
        // A member keeps a partition until it releases it in a poll or is expelled, so its ID
        // fences stale positions.
        let committer = self.owner.clone().map(|member| Committer { member, generation: None });
        Ok((group, committer, self.topic_ids.bind(self.positions())))
    }

    async fn poll_until(
        &mut self,
        records_max: usize,
        deadline: Option<Instant>,
    ) -> Result<Vec<Record>, Error> {
        let take = |buffer: &mut FetchBuffer| {
            Ok(Some(buffer.take(records_max)?).filter(|records| !records.is_empty()))
        };
        let records = self.wait_for(deadline, take).await?.unwrap_or_default();
        let firsts = records.chunk_by(|a, b| Arc::ptr_eq(&a.at, &b.at)).filter_map(<[_]>::first);
        self.unconfirmed.extend(firsts.map(|first| (Arc::clone(&first.at), first.offset)));
        Ok(records)
    }

    /// Fails once for each gap. It first commits the end of the gap, so that a program which exits
    /// at the error continues when it is restarted.
    async fn report_gap(&mut self) -> Result<(), Error> {
        let Some((at, gap)) = self.fetch_buffer.first_gap() else { return Ok(()) };
        if let Some((commits, start)) = self.commits.as_ref().zip(gap.group_start)
            && let Err(error) = commits.commit(vec![Commit::new((*at).clone(), start)]).await
        {
            tracing::warn!(%error, "failed to commit the offset after removed records");
        }
        self.fetch_buffer.remove_gap(&at);
        Err(gap.error)
    }

    /// Handles fetcher and membership events until `take` finds something in the buffer, or until
    /// the deadline.
    async fn wait_for<T>(
        &mut self,
        until: Option<Instant>,
        take: impl Fn(&mut FetchBuffer) -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        self.unconfirmed.clear();
        loop {
            while let Ok(event) = self.fetcher_events.1.try_recv() {
                self.fetch_buffer.apply(event);
            }
            self.handle_membership_events().await?;
            self.report_gap().await?;
            self.auto_commit();
            if let Some(records) = take(&mut self.fetch_buffer)? {
                return Ok(Some(records));
            }
            let membership_event = async {
                match &mut self.membership_events {
                    Some(membership_event) => membership_event.recv().await,
                    None => std::future::pending().await,
                }
            };
            let next_commit_at = self.options.auto_commit.filter(|_| self.fetch_buffer.is_dirty());
            let next_commit_at = next_commit_at.map(|_| self.next_commit_at);
            tokio::select! {
                Some(event) = self.fetcher_events.1.recv() => self.fetch_buffer.apply(event),
                Some(membership_event) = membership_event => self.pending_event = Some(membership_event),
                () = sleep_until_deadline(next_commit_at) => {}
                () = sleep_until_deadline(until) => return Ok(None),
            }
        }
    }

    /// Handles pending notifications from the membership task. If the future is dropped midway, the
    /// next call handles the interrupted notification again from the start.
    async fn handle_membership_events(&mut self) -> Result<(), Error> {
        loop {
            if self.pending_event.is_none() {
                self.pending_event =
                    self.membership_events.as_mut().and_then(|events| events.try_recv().ok());
            }
            let event = match &self.pending_event {
                None => return Ok(()),
                Some(MembershipEvent::Assigned(partitions, member)) => {
                    self.owner = Some(member.clone());
                    Rebalance::Assigned(shared_partitions(partitions))
                }
                Some(MembershipEvent::Revoked(partitions, _)) => {
                    Rebalance::Revoked(shared_partitions(partitions))
                }
                Some(MembershipEvent::Lost(partitions)) => {
                    Rebalance::Lost(shared_partitions(partitions))
                }
                Some(MembershipEvent::Failed(error)) => {
                    let error = error.clone();
                    self.pending_event = None;
                    return Err(error);
                }
            };
            if let (Some(listener), Some(commits)) = (&mut self.listener, &self.commits) {
                listener.rebalance(&event, commits).await;
            }
            match event {
                Rebalance::Assigned(partitions) => {
                    for partition in partitions {
                        self.start_fetcher(partition, StartPosition::Committed, None);
                    }
                }
                Rebalance::Revoked(partitions) => self.release(&partitions).await,
                Rebalance::Lost(partitions) => self.stop_fetchers(&partitions),
            }
            if let Some(MembershipEvent::Revoked(_, reply)) = self.pending_event.take() {
                // The receiver is gone if the member was expelled in the meantime.
                reply.send(()).ok();
            }
        }
    }

    /// Releases revoked partitions. First waits for pending commits and, with automatic commits,
    /// commits their positions.
    async fn release(&mut self, partitions: &[Arc<TopicPartition>]) {
        let mut offsets = self.dirty_positions();
        offsets.retain(|commit| partitions.iter().any(|partition| **partition == commit.at));
        if self.options.auto_commit.is_none() {
            offsets.clear();
        }
        if let Some(commits) = &self.commits
            && let Err(error) = commits.commit(offsets).await
        {
            tracing::warn!(%error, "failed to commit the offsets of revoked partitions");
        }
        self.stop_fetchers(partitions);
    }

    fn stop_fetchers(&mut self, partitions: &[Arc<TopicPartition>]) {
        for partition in partitions {
            self.fetch_buffer.stop(partition);
            self.topic_ids.forget(partition);
        }
        self.update_page_bytes();
    }

    /// Queues a commit of the changed positions if the automatic commit interval has elapsed.
    fn auto_commit(&mut self) {
        let (Some(commits), Some(interval)) = (&self.commits, self.options.auto_commit) else {
            return;
        };
        let now = Instant::now();
        if now >= self.next_commit_at
            && self.fetch_buffer.is_dirty()
            && commits.try_enqueue(self.dirty_positions())
        {
            self.next_commit_at = now + interval;
            self.fetch_buffer.mark_committed();
        }
    }

    /// Starts a fetcher that reads a partition from `start`, up to `end` if given.
    fn start_fetcher(
        &mut self,
        partition: Arc<TopicPartition>,
        start: StartPosition,
        end: Option<u64>,
    ) {
        // Keep the topic id only for a seek to a nonzero offset, which refers to the topic that was
        // read so far. Any other start position also suits a recreated topic.
        if !matches!(start, StartPosition::Offset(1..)) {
            self.topic_ids.forget(&partition);
        }
        self.last_fetcher_id += 1;
        let fetcher = Fetcher {
            topic_id: self.topic_ids.of(&partition),
            client: self.client.clone(),
            metadata: self.metadata.clone(),
            partition: Arc::clone(&partition),
            id: self.last_fetcher_id,
            start,
            end,
            retry_timeout: self.options.retry_timeout,
            offset_reset: self.options.offset_reset,
            group: self.group.clone(),
            page_bytes: Arc::clone(&self.page_bytes),
            slots: Arc::clone(&self.slots),
            events: self.fetcher_events.0.clone(),
            delay: self.delays.for_task(self.last_fetcher_id),
        };
        let cancel = self.tasks.shutdown_token().child_token();
        let task_cancel = cancel.clone();
        self.tasks.spawn(async move {
            task_cancel.run_until_cancelled(fetcher.run()).await;
        });
        self.fetch_buffer.start(partition, self.last_fetcher_id, end, Some(cancel.drop_guard()));
        self.update_page_bytes();
    }

    /// Divides the prefetch budget into two pages per partition: one in the buffer and one in
    /// flight.
    fn update_page_bytes(&self) {
        if self.options.fetch_bytes.is_some() {
            return;
        }
        let partitions = u64::try_from(self.fetch_buffer.partitions().count()).unwrap_or(u64::MAX);
        let bytes = self.options.prefetch_bytes / (2 * partitions.max(1));
        self.page_bytes.store(bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX), Ordering::Relaxed);
    }

    fn positions(&self) -> Vec<Commit> {
        let commit = |(partition, offset): (&Arc<TopicPartition>, u64)| {
            Commit::new((**partition).clone(), offset)
        };
        self.fetch_buffer.positions().map(commit).collect()
    }

    fn dirty_positions(&self) -> Vec<Commit> {
        let commit = |(partition, offset): (&Arc<TopicPartition>, u64)| {
            Commit::new((**partition).clone(), offset)
        };
        self.fetch_buffer.dirty_positions().map(commit).collect()
    }

    fn commits(&self) -> Result<&Commits, Error> {
        self.commits.as_ref().ok_or_else(no_group)
    }

    fn check_unsubscribed(&self) -> Result<(), Error> {
        match self.membership_events {
            None => Ok(()),
            Some(_) => Err(Error::Invalid(
                "cannot assign partitions to a consumer that has a subscription".to_owned(),
            )),
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.tasks.shutdown_token().cancel();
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

fn shared_partitions(partitions: &BTreeSet<TopicPartition>) -> Vec<Arc<TopicPartition>> {
    partitions.iter().cloned().map(Arc::new).collect()
}

fn not_assigned(partition: &TopicPartition) -> Error {
    Error::Invalid(format!("{partition} is not assigned to this consumer"))
}

fn no_group() -> Error {
    Error::Invalid("this consumer has no group".to_owned())
}

/// Sleeps until `deadline`, or forever if it is `None`.
async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
