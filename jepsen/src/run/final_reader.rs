//! The final client of a history, which writes to every partition and then reads it through every
//! node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::ChaCha8Rng;

use super::dump::DumpedReplica;
use crate::client::{Client, Failure, FetchOptions, payload};
use crate::cluster::name_of;
use crate::fault::InjectionError;
use crate::history::{
    Committed, Detail, Key, Kind, Micro, Operation, Process, ReadMode, Replica, SentRecord,
};
use crate::recorder::Recorder;
use crate::timeouts::ScaledDeadline;
use crate::workload::{seeded_rng, with_state};

/// How long a healthy partition may take to accept a write or to serve a page.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of records per page.
const PAGE_RECORDS: u32 = 5000;
/// The first process id of the final reader, far above those of the workload's clients.
const PROCESS_FIRST: u32 = 900_000_000;
/// The random number stream of the final reader, derived from the run's seed.
const RNG_STREAM: u64 = 2_000_000;

/// The client that performs the final writes and reads of a history.
pub struct FinalReader {
    pub(super) recorder: Arc<Recorder>,
    pub(super) client: Client,
    source: Option<IpAddr>,
    values: Arc<AtomicU64>,
    /// The groups whose committed offsets are read.
    groups: &'static [&'static str],
    keys: Vec<Key>,
    rng: ChaCha8Rng,
    process: u32,
}

impl FinalReader {
    /// Creates a reader for the partitions in `keys` and the committed offsets of `groups`.
    /// `values` supplies unused values.
    pub fn new(
        seed: u64,
        (client, source): (Client, Option<IpAddr>),
        (keys, groups): (Vec<Key>, &'static [&'static str]),
        values: Arc<AtomicU64>,
        recorder: Arc<Recorder>,
    ) -> Self {
        let rng = seeded_rng(seed, RNG_STREAM);
        let process = PROCESS_FIRST;
        Self { recorder, client, source, values, groups, keys, rng, process }
    }

    /// Returns a new process id. Each operation uses its own, so that the checker infers no order
    /// between them.
    fn next_process(&mut self) -> Process {
        self.process += 1;
        Process::Client(self.process)
    }

    /// Writes one record to every partition, retrying until it is accepted.
    pub async fn write_all(&mut self) -> Result<(), InjectionError> {
        for key in self.keys.clone() {
            self.write(key).await?;
        }
        Ok(())
    }

    async fn write(&mut self, key: Key) -> Result<(), InjectionError> {
        let mut deadline = ScaledDeadline::after(SERVE_TIMEOUT);
        let nodes = self.client.nodes();
        let mut rotation = nodes.iter().cycle();
        let accepted = deadline.until(async || {
            let node = *rotation.next().ok_or("there are no nodes")?;
            let value = self.values.fetch_add(1, Ordering::Relaxed);
            let text = payload::write(key, value, &mut self.rng);
            let sent = |offset| {
                let sent = SentRecord { offset, value, crc: Some(payload::crc(&text)) };
                Operation::Send(vec![Micro::Send(key, sent)])
            };
            let process = self.next_process();
            let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
            let record = |kind, operation, detail| {
                self.recorder.record(process, kind, operation, detail);
            };
            record(Kind::Invoke, sent(None), detail.clone());
            match self.client.append(node, key, std::slice::from_ref(&text), None).await {
                Ok(appended) => {
                    let detail = with_state(detail, key, &appended.told);
                    record(Kind::Ok, sent(appended.offsets.first().copied()), detail);
                    Ok(())
                }
                Err(Failure::Info(reason)) => {
                    let detail = Detail { error: Some(reason.clone()), ..detail };
                    record(Kind::Info, sent(None), detail);
                    self.client = self
                        .client
                        .with_new_connections(self.source)
                        .map_err(|error| error.to_string())?;
                    Err(reason)
                }
                Err(other) => {
                    let reason = format!("{other:?}");
                    let detail = Detail { error: Some(reason.clone()), ..detail };
                    record(Kind::Fail, sent(None), detail);
                    Err(reason)
                }
            }
        });
        accepted.await.map_err(|reason| {
            InjectionError::Lasting(format!(
                "partition {key} accepts no write after all faults healed: {reason}"
            ))
        })
    }

    /// Reads every partition and every group's committed offsets through every node.
    pub async fn read_all(&mut self, round: u32) -> Result<(), InjectionError> {
        for node in self.client.nodes() {
            for key in self.keys.clone() {
                self.read(node, key, round).await?;
            }
            for group in self.groups {
                self.read_committed(node, group).await?;
            }
        }
        Ok(())
    }

    /// Reads a group's committed offsets through one node.
    async fn read_committed(&mut self, node: u8, group: &str) -> Result<(), InjectionError> {
        let mut deadline = ScaledDeadline::after(SERVE_TIMEOUT);
        let process = self.next_process();
        let keys = self.keys.clone();
        let request = Committed { group: group.to_owned(), offsets: BTreeMap::new() };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        let operation = Operation::Committed(request.clone());
        self.recorder.record(process, Kind::Invoke, operation, detail.clone());
        let response = deadline.until(async || {
            let response = self.client.committed(node, group, &keys).await;
            response.map_err(Failure::into_message)
        });
        let offsets = response.await.map_err(|reason| {
            InjectionError::Lasting(format!(
                "the offsets of {group} cannot be read through n{node}: {reason}"
            ))
        })?;
        let operation = Operation::Committed(Committed { offsets, ..request });
        self.recorder.record(process, Kind::Ok, operation, detail);
        Ok(())
    }

    /// Reads an entire partition through one node.
    async fn read(&mut self, node: u8, key: Key, round: u32) -> Result<(), InjectionError> {
        let mut deadline = ScaledDeadline::after(SERVE_TIMEOUT);
        let process = self.next_process();
        let mut from = 0;
        loop {
            let name = name_of(node);
            let request = Replica { node: name.clone(), key, round, ..Replica::default() };
            let detail = Detail { node: Some(name), ..Detail::default() };
            let operation = Operation::FinalRead(request.clone());
            self.recorder.record(process, Kind::Invoke, operation, detail.clone());
            let page = deadline.until(async || {
                let options = FetchOptions {
                    from,
                    records_max: PAGE_RECORDS,
                    wait: Duration::ZERO,
                    mode: ReadMode::Linearizable,
                };
                match self.client.fetch(node, key, options).await {
                    Ok(page) => Ok(Ok(page)),
                    // Retention has advanced the log start offset.
                    Err(Failure::OutOfRange { log_start: Some(start), .. }) if start > from => {
                        Ok(Err(start))
                    }
                    Err(reason) => Err(format!("{reason:?}")),
                }
            });
            let page = match page.await {
                Ok(Ok(page)) => page,
                Ok(Err(start)) => {
                    from = start;
                    continue;
                }
                Err(reason) => {
                    let reason =
                        format!("partition {key} cannot be read through n{node}: {reason}");
                    let detail = Detail { error: Some(reason.clone()), ..detail };
                    let operation = Operation::FinalRead(request);
                    self.recorder.record(process, Kind::Fail, operation, detail);
                    return Err(InjectionError::Lasting(reason));
                }
            };
            let mut detail = with_state(detail, key, &page.told);
            let mut records = Vec::with_capacity(page.records.len());
            for (offset, text) in &page.records {
                match payload::read(key, *offset, text) {
                    Ok(record) => records.push(record),
                    Err(alien) => detail.aliens.push(alien),
                }
            }
            let end = page.told.high_watermark.unwrap_or(page.next);
            let complete = page.next >= end;
            let replica = Replica {
                log_start: page.told.log_start.unwrap_or(0),
                high_watermark: end,
                records,
                complete,
                ..request
            };
            self.recorder.record(process, Kind::Ok, Operation::FinalRead(replica), detail);
            if complete {
                return Ok(());
            }
            from = page.next;
        }
    }

    /// Records the replicas that were read from a node's disk in the history.
    pub fn record_dumps(&mut self, id: u8, copies: Vec<DumpedReplica>) {
        for (replica, aliens) in copies {
            let detail = Detail { node: Some(name_of(id)), aliens, ..Detail::default() };
            let process = self.next_process();
            let request = Replica { node: name_of(id), key: replica.key, ..Replica::default() };
            let request = Operation::ReplicaDump(request);
            self.recorder.record(process, Kind::Invoke, request, Detail::default());
            self.recorder.record(process, Kind::Ok, Operation::ReplicaDump(replica), detail);
        }
    }
}
