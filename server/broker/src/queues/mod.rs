//! Work queues, accessible through any node. [`server_core::queue`] has their rules.
//!
//! ```text
//!   admin        ── creates, changes, resets and deletes queues
//!   receive      ── gathers records from all brokers, with a long poll
//!   settle       ── routes acknowledgements, redrives and discards to their partitions
//!   describe     ── the counts of all partitions; `record_progress` describes one record
//!   dead         ── lists and counts dead records
//!   jobs         ── lists, cancels and hastens scheduled jobs
//!   risk         ── counts the scheduled jobs that are removed before their time
//!   parking      ── parks the jobs that wait longer than the log keeps their records
//!   transfer     ── exports and imports the progress, for backups and mirrors
//!   leader       ── a queue in one partition that this node leads
//!     ├── acquire         ── locks records
//!     ├── log_read        ── reads them from the log or the parked jobs, for the `reader`'s chunks
//!     ├── upcoming        ── copies the records that are wanted out of order
//!     ├── job_index       ── remembers single scheduled jobs
//!     ├── search          ── the reads that fill those two
//!     ├── driver          ── replicates changes, and ends locks and delays
//!     ├── expiry          ── counts the unread records that were trimmed
//!     ├── schedule        ── reads scheduled records in the background
//!     └── dead_letters    ── writes a `letter` for each failed record
//!   sweep        ── starts and stops leaders, and drops the progress of deleted queues
//!   calls        ── the calls between brokers
//! ```

mod acquire;
mod admin;
mod calls;
mod dead;
mod dead_letters;
mod describe;
mod driver;
mod expiry;
mod job_index;
mod jobs;
mod leader;
mod letter;
mod log_read;
mod parking;
mod reader;
mod receive;
mod record_progress;
mod risk;
mod schedule;
mod search;
mod settle;
mod sweep;
mod transfer;
mod upcoming;

pub use acquire::{AcquireLimits, Acquired, DeliveredRange, RECEIVE_BYTES_MAX};
pub use admin::QueueEdit;
pub use calls::{
    Acquire, AwaitRecords, CountAtRisk, DiscardDead, ExportProgress, GetQueueDetails, GetSchedules,
    ImportProgress, ListDead, ListJobs, MarkJobs, PartitionDetails, Redrive, Removal, Settle,
};
pub use dead::{CountDead, DeadJobs};
pub use jobs::JobFilter;
pub use leader::{PendingCommit, QueueLeader};
pub use parking::CountParked;
pub use receive::Receive;
pub use record_progress::GetRecordProgress;

use crate::cluster::Cluster;
use crate::groups::ConsumerGroups;
use crate::replicas::Letters;
use crate::replicas::Replicas;
use crate::routing::{Call, NotServed, Router, Serve, Target};
use parking_lot::Mutex;
use raft::{GroupId, NodeId, Role};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, METADATA_GROUP, Placement, Queue};
use server_core::queue::SCHEDULE_BYTES_MAX;
use server_core::tasks::Tasks;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage::MemoryPart;
use thread_safe::ThreadSafe;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// How often a call to another broker checks that the broker still sends heartbeats.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The id of a queue, and the ids of the topics that it had when a receive began.
type Subscription = (u64, Vec<uuid::Uuid>);

/// The queues of the cluster, and their leaders on this node.
#[derive(ThreadSafe)]
pub struct Queues {
    this: Weak<Self>,
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    letters: Letters,
    cluster: Arc<Cluster>,
    groups: Arc<ConsumerGroups>,
    /// The leaders by partition and cursor. A cursor has one leader per term, which stays until the
    /// term ends.
    leaders: Mutex<BTreeMap<(GroupId, u64), Arc<QueueLeader>>>,
    /// For each subscription, the right to wait for records on behalf of this node's long polls.
    watchers: Mutex<BTreeMap<Subscription, Arc<Semaphore>>>,
    read_ahead: Arc<Semaphore>,
    upcoming: Arc<Semaphore>,
    job_indexes: Arc<Semaphore>,
    decompressions: Arc<Semaphore>,
    dead_letter_writers: Semaphore,
    incomplete_letters: AtomicU64,
    tasks: Tasks,
}

impl Queues {
    pub fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        groups: Arc<ConsumerGroups>,
        tasks: Tasks,
    ) -> Arc<Self> {
        // Budget the read-ahead chunks first, because a receiver that finds no cached chunk must
        // read and decode it again.
        let memory = replicas.node_memory().budgets.queue_caches;
        let read_ahead = reader::READ_AHEAD_BYTES_MAX.min(memory / 2);
        let upcoming = upcoming::NODE_BYTES_MAX.min((memory - read_ahead) / 3);
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            letters: Letters::new(Arc::clone(&router), Arc::clone(&replicas)),
            router,
            replicas,
            cluster,
            groups,
            leaders: Mutex::default(),
            watchers: Mutex::default(),
            read_ahead: Arc::new(Semaphore::new(read_ahead)),
            upcoming: Arc::new(Semaphore::new(upcoming)),
            // One MiB indexes 40,000 jobs. Jobs that do not fit are read for each request.
            job_indexes: Arc::new(Semaphore::new(memory - read_ahead - upcoming)),
            decompressions: Arc::new(Semaphore::new(log_read::DECOMPRESSIONS_MAX)),
            dead_letter_writers: Semaphore::new(dead_letters::WRITERS_MAX),
            incomplete_letters: AtomicU64::new(0),
            tasks,
        })
    }

    /// Returns the definition of a queue.
    pub fn get(&self, name: &str) -> Result<Arc<Queue>, Error> {
        let image = self.router.image();
        let queue = image.queue(name);
        queue.cloned().or_else(|error| self.cluster.check_caught_up().and(Err(error)))
    }

    /// Returns the leader of a queue in the partition of `group`, which this node must lead.
    pub fn leader(&self, name: &str, group: GroupId) -> Result<Arc<QueueLeader>, NotServed> {
        let replica = self.router.node().group(group).ok_or_else(NotServed::no_leader)?;
        // Read the role and the image under the lock, so that a queue leader that was removed after
        // a change of either is never started again.
        let mut leaders = self.leaders.lock();
        let Role::Leading { term } = replica.role() else {
            return Err(self.router.not_leader(replica.leader()));
        };
        let image = self.router.image();
        let queue = image.queue(name)?;
        let (topic_name, partition, topic, placement) =
            image.group(group).ok_or_else(NotServed::no_leader)?;
        let cursor = queue.cursor(topic.id, partition.0).ok_or_else(|| {
            Error::new(
                ErrorKind::UnknownTopic,
                format!("queue {name} does not read topic {topic_name}"),
            )
        })?;
        if let Some(leader) = leaders.get(&(group, cursor.id)).filter(|it| it.term == term) {
            leader.refresh(queue, topic);
            return Ok(Arc::clone(leader));
        }
        // Wait until the clocks are compared, because a skewed clock would deliver scheduled jobs
        // early. An elected leader soon reads another broker's clock.
        if placement.replicas.len() > 1 && !self.cluster.liveness().has_compared_clocks() {
            return Err(NotServed::no_leader());
        }
        let started = self.replicas.replicated(group).and_then(|state| {
            QueueLeader::new(
                &image,
                queue,
                self.router.id(),
                replica,
                term,
                &state,
                self.cluster.liveness().now_ms(),
            )
        });
        let (leader, this) =
            started.map(Arc::new).zip(self.this.upgrade()).ok_or_else(NotServed::no_leader)?;
        leaders.insert((group, cursor.id), Arc::clone(&leader));
        self.tasks.spawn("queue", this.drive(Arc::clone(&leader)));
        Ok(leader)
    }

    /// Returns the leader of a queue in a partition, for a request that does not confirm the
    /// leadership by replicating.
    fn current_leader(&self, name: &str, target: &Target) -> Result<Arc<QueueLeader>, NotServed> {
        let leader = self.leader(name, target.group)?;
        if leader.replica.has_quorum() { Ok(leader) } else { Err(NotServed::no_leader()) }
    }

    /// Returns the leaders of those of `groups` that this node leads, in the same order.
    fn leaders_among(
        &self,
        name: &str,
        groups: impl IntoIterator<Item = GroupId>,
    ) -> Vec<Arc<QueueLeader>> {
        groups.into_iter().filter_map(|group| self.leader(name, group).ok()).collect()
    }

    /// Sends a call to one broker, which may be this one.
    async fn call_broker<C: Call>(
        &self,
        broker: NodeId,
        call: C,
        deadline: Instant,
    ) -> Result<C::Reply, Error>
    where
        Self: Serve<C>,
    {
        let unavailable = |reason: &dyn std::fmt::Display| {
            Error::new(
                ErrorKind::BrokerUnavailable,
                format!("broker {broker} did not respond: {reason}"),
            )
        };
        let reply = if broker == self.router.id() {
            Box::pin(self.serve(&Target::metadata(Vec::new()), call, deadline)).await
        } else {
            let silence = async {
                while !self.router.node().is_silent(broker) {
                    sleep(SILENCE_CHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                () = silence => return Err(unavailable(&"it sends no heartbeats")),
                reply = Box::pin(self.router.call_broker(broker, METADATA_GROUP, call, deadline)) => {
                    reply.map_err(|error| unavailable(&error))?
                }
            }
        };
        reply.map_err(|error| match error {
            NotServed::Failed(error) | NotServed::Removed(error) => error,
            NotServed::NotLeader { .. } => {
                Error::new(ErrorKind::NoLeader, "a partition of the queue has no leader")
            }
        })
    }

    pub fn memory(&self) -> [MemoryPart; 2] {
        let replicated = self.replicas.all_replicated();
        let usage = replicated.values().map(|state| state.queues.memory());
        let (used, limit) = usage.fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
        drop(replicated);
        let leaders: Vec<_> = self.leaders.lock().values().cloned().collect();
        let cached = leaders.iter().map(|leader| leader.state.lock().dispatcher.schedule_bytes());
        let cached: Vec<usize> = cached.filter(|bytes| *bytes > 0).collect();
        let read_limit = self.replicas.node_memory().budgets.queue_caches;
        let budgets = [&self.read_ahead, &self.upcoming, &self.job_indexes];
        let unused: usize = budgets.iter().map(|budget| budget.available_permits()).sum();
        [
            MemoryPart::new(
                "queue_progress",
                used + cached.iter().sum::<usize>(),
                limit + cached.len() * SCHEDULE_BYTES_MAX,
            ),
            MemoryPart::new("queue_read_ahead", read_limit - unused, read_limit),
        ]
    }

    /// Returns the component that appends dead letters.
    pub(crate) fn letters(&self) -> &Letters {
        &self.letters
    }
}

/// Returns the partitions that a queue reads.
fn placements<'a>(image: &'a Image, queue: &'a Queue) -> impl Iterator<Item = &'a Placement> {
    queue
        .topics
        .keys()
        .filter_map(|id| image.topic_of(*id))
        .flat_map(|(_, topic)| &topic.partitions)
}
