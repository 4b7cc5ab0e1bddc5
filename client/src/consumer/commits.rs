//! Sends offset commits to the group coordinator one at a time, so that a reordered request never
//! moves an offset backwards.

use super::topic_ids::TopicIds;
use crate::groups::{BoundCommit, Commit, Committer};
use crate::{Client, Error};
use parking_lot::Mutex;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{mpsc, oneshot};

/// The capacity of the commit queue. When it is full, callers wait for free space.
pub(super) const QUEUED_COMMITS_MAX: usize = 16;

/// A handle for committing a consumer's offsets. Clones share the same commit queue.
#[derive(Debug, Clone)]
pub struct Commits {
    queue: mpsc::Sender<CommitJob>,
    topic_ids: TopicIds,
}

#[derive(Debug)]
pub(super) struct CommitJob {
    offsets: Vec<BoundCommit>,
    reply: oneshot::Sender<Result<(), Error>>,
}

/// A future that resolves to the result of a commit. The commit proceeds even if the future is not
/// awaited.
#[derive(Debug)]
pub struct Committing(oneshot::Receiver<Result<(), Error>>);

impl Future for Committing {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.0).poll(context);
        polled.map(|polled| polled.unwrap_or(Err(Error::Closed)))
    }
}

impl Commits {
    pub(super) fn new(topic_ids: TopicIds) -> (Self, mpsc::Receiver<CommitJob>) {
        let (queue, jobs) = mpsc::channel(QUEUED_COMMITS_MAX);
        (Self { queue, topic_ids }, jobs)
    }

    /// Commits offsets atomically and waits for the response.
    ///
    /// # Errors
    /// Fails if, for example, a partition was reassigned to another member. That member resumes at
    /// the previously committed offset.
    pub async fn commit(&self, offsets: Vec<Commit>) -> Result<(), Error> {
        self.begin(offsets).await?.await
    }

    /// Queues a commit and returns a future for its result. Waits only if the commit queue is full.
    ///
    /// # Errors
    /// Returns [`Error::Closed`] if the consumer was closed or dropped.
    pub async fn begin(&self, offsets: Vec<Commit>) -> Result<Committing, Error> {
        let (reply, receiver) = oneshot::channel();
        let sent =
            self.queue.send(CommitJob { offsets: self.topic_ids.bind(offsets), reply }).await;
        sent.map(|()| Committing(receiver)).map_err(|_closed| Error::Closed)
    }

    /// Queues a commit unless the queue is full. Returns whether it was queued.
    pub(super) fn try_enqueue(&self, offsets: Vec<Commit>) -> bool {
        let (reply, _receiver) = oneshot::channel();
        self.queue.try_send(CommitJob { offsets: self.topic_ids.bind(offsets), reply }).is_ok()
    }
}

/// The task that sends queued commits. It runs until every `Commits` handle is dropped.
pub(super) struct CommitTask {
    pub(super) client: Client,
    pub(super) group: String,
    /// The consumer's identity in its group, if it is a member.
    pub(super) member: SharedCommitter,
    pub(super) jobs: mpsc::Receiver<CommitJob>,
}

/// The consumer's current member identity, shared between its tasks. It is empty while the consumer
/// is not a member.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedCommitter(Arc<Mutex<Option<Committer>>>);

impl SharedCommitter {
    pub(super) fn set(&self, member: Option<String>) {
        // The coordinator checks that the member owns the partitions, so the acknowledged
        // generation adds nothing. It may also be unknown here after a lost response.
        let committer = member.map(|member| Committer { member, generation: None });
        *self.0.lock() = committer;
    }

    pub(super) fn get(&self) -> Option<Committer> {
        self.0.lock().clone()
    }
}

impl CommitTask {
    pub(super) async fn run(mut self) {
        while let Some(CommitJob { offsets, reply }) = self.jobs.recv().await {
            let result = if offsets.is_empty() {
                Ok(())
            } else {
                self.client.commit_bound(&self.group, self.member.get().as_ref(), &offsets).await
            };
            if let Err(Err(error)) = reply.send(result) {
                tracing::warn!(group = self.group, %error, "failed to commit offsets");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::catch_unwind;

    #[test]
    fn a_handle_can_be_used_inside_catch_unwind() {
        let (commits, jobs) = Commits::new(TopicIds::default());
        assert!(catch_unwind(|| drop(commits.clone())).is_ok());
        assert!(catch_unwind(move || drop(commits)).is_ok());
        assert!(jobs.is_closed());
    }
}
