//! Waits for records in many partitions, with one call for each leader.
//!
//! A leader's call returns when one of its partitions may have records, and that partition is then
//! read. Most readers stop at this result, so the leader's other partitions are resumed only after
//! [`RESUME_DELAY`].

use super::long_poll::long_poll;
use crate::replicas::{Fetch, ReadSource, Replicas, SharedFetch};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use protocol::api::Isolation;
use server_core::error::Error;
use server_core::partition::PartitionRead;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time that the read of a woken partition has to itself.
const RESUME_DELAY: Duration = Duration::from_millis(10);

/// What a wait does when a partition has only holes, such as aborted records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holes {
    /// It returns them.
    Return,
    /// It continues behind them, as [`long_poll`] does.
    Pass,
}

/// The long polls of one reader, which all end at the same time.
pub struct Wait<'a> {
    replicas: &'a Replicas,
    source: ReadSource,
    isolation: Isolation,
    holes: Holes,
    fetches: Vec<Fetch>,
    deadline: Instant,
    running: FuturesUnordered<BoxFuture<'a, Event>>,
    /// The empty reads of the partitions that were quiet until the deadline.
    expired: Vec<(usize, PartitionRead)>,
}

enum Event {
    Read(usize, Result<PartitionRead, Error>),
    Woken(Vec<(SharedFetch, Option<PartitionRead>)>),
    Resume { quiet: Vec<SharedFetch>, woken: Vec<usize> },
}

impl<'a> Wait<'a> {
    /// Starts to wait for `fetches`, whose own `wait` is replaced by this one.
    pub fn start(
        replicas: &'a Replicas,
        (source, isolation): (ReadSource, Isolation),
        fetches: Vec<Fetch>,
        wait: Duration,
        holes: Holes,
    ) -> Self {
        let (groups, alone) = replicas.group_by_leader(source, &fetches);
        let deadline = Instant::now() + wait;
        let (running, expired) = (FuturesUnordered::new(), Vec::new());
        let started =
            Self { replicas, source, isolation, holes, fetches, deadline, running, expired };
        for group in groups {
            started.watch(group);
        }
        for index in alone {
            started.read(index);
        }
        started
    }

    /// Returns the index and the result of the next fetch that ends. It is cancel safe.
    pub async fn next(&mut self) -> Option<(usize, Result<PartitionRead, Error>)> {
        loop {
            if let Some((index, read)) = self.expired.pop() {
                return Some((index, Ok(read)));
            }
            match self.running.next().await? {
                Event::Read(index, result) => return Some((index, result)),
                Event::Woken(group) => self.wake(group),
                Event::Resume { quiet, woken } => {
                    self.watch(quiet);
                    for index in woken {
                        self.read(index);
                    }
                }
            }
        }
    }

    fn wake(&mut self, group: Vec<(SharedFetch, Option<PartitionRead>)>) {
        let (mut quiet, mut woken) = (Vec::new(), Vec::new());
        // Return empty results only if no partition was woken, because an empty result tells the
        // reader that the wait is over.
        let has_expired = self.time_left().is_zero() && group.iter().all(|entry| entry.1.is_some());
        for (shared, read) in group {
            match read {
                Some(read) if has_expired => self.expired.push((shared.index, read)),
                Some(_) => quiet.push(shared),
                None => woken.push(shared.index),
            }
        }
        if woken.is_empty() {
            return self.watch(quiet);
        }
        self.read(woken.remove(0));
        self.running.push(sleep(RESUME_DELAY).map(|()| Event::Resume { quiet, woken }).boxed());
    }

    fn watch(&self, group: Vec<SharedFetch>) {
        if !group.is_empty() {
            let woken = self.replicas.await_readable(group, self.isolation, self.time_left());
            self.running.push(woken.map(Event::Woken).boxed());
        }
    }

    fn read(&self, index: usize) {
        let Some(fetch) = self.fetches.get(index) else { return };
        let fetch = Fetch { wait: self.time_left(), ..fetch.clone() };
        let Self { replicas, source, isolation, holes, .. } = *self;
        let event = move |result| Event::Read(index, result);
        self.running.push(match holes {
            Holes::Return => replicas.read_from(source, fetch, isolation).map(event).boxed(),
            Holes::Pass => long_poll(replicas, source, fetch, isolation).map(event).boxed(),
        });
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}
