//! The final client of a history, which writes to every partition and then reads it through every node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::ChaCha8Rng;

use super::dump::Copy;
use crate::client::{Client, Failure, Wanted, payload};
use crate::cluster::name_of;
use crate::fault::Trouble;
use crate::history::{
    Committed, Detail, Key, Kind, Micro, Operation, Process, ReadMode, Replica, Sent,
};
use crate::recorder::Recorder;
use crate::timeouts::Patience;
use crate::workload::{dice, with};

/// How long a healthy partition may take to accept a write or to serve a page.
const SERVE_PATIENCE: Duration = Duration::from_secs(30);
/// The maximum number of records per page.
const PAGE_RECORDS: u32 = 5000;
/// The first process id of the final reader, far above those of the workload's clients.
const PROCESS_FIRST: u32 = 900_000_000;
/// The random number stream of the final reader, derived from the run's seed.
const STREAM: u64 = 2_000_000;

/// The client that performs the final writes and reads of a history.
pub struct FinalReader {
    pub(super) recorder: Arc<Recorder>,
    pub(super) client: Client,
    source: Option<IpAddr>,
    values: Arc<AtomicU64>,
    /// The groups whose committed offsets are read.
    groups: &'static [&'static str],
    keys: Vec<Key>,
    dice: ChaCha8Rng,
    process: u32,
}

impl FinalReader {
    /// Creates a reader for the partitions in `keys` and the committed offsets of `groups`. `values` supplies unused
    /// values.
    pub fn new(
        seed: u64,
        (client, source): (Client, Option<IpAddr>),
        (keys, groups): (Vec<Key>, &'static [&'static str]),
        values: Arc<AtomicU64>,
        recorder: Arc<Recorder>,
    ) -> Self {
        let (dice, process) = (dice(seed, STREAM), PROCESS_FIRST);
        Self { recorder, client, source, values, groups, keys, dice, process }
    }

    /// Returns a new process id. Each operation uses its own, so that the checker infers no order between them.
    fn next_process(&mut self) -> Process {
        self.process += 1;
        Process::Client(self.process)
    }

    /// Writes one record to every partition, retrying until it is accepted.
    pub async fn accept_all(&mut self) -> Result<(), Trouble> {
        for key in self.keys.clone() {
            self.accept(key).await?;
        }
        Ok(())
    }

    async fn accept(&mut self, key: Key) -> Result<(), Trouble> {
        let mut patience = Patience::of(SERVE_PATIENCE);
        let nodes = self.client.nodes();
        let mut turn = nodes.iter().cycle();
        let accepted = patience.until(async || {
            let node = *turn.next().ok_or("there are no nodes")?;
            let value = self.values.fetch_add(1, Ordering::Relaxed);
            let text = payload::write(key, value, &mut self.dice);
            let sent = |offset| {
                let sent = Sent { offset, value, crc: Some(payload::crc(&text)) };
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
                    let detail = with(detail, key, &appended.told);
                    record(Kind::Ok, sent(appended.offsets.first().copied()), detail);
                    Ok(())
                }
                Err(Failure::Info(why)) => {
                    let detail = Detail { error: Some(why.clone()), ..detail };
                    record(Kind::Info, sent(None), detail);
                    self.client =
                        self.client.fresh(self.source).map_err(|error| error.to_string())?;
                    Err(why)
                }
                Err(other) => {
                    let why = format!("{other:?}");
                    let detail = Detail { error: Some(why.clone()), ..detail };
                    record(Kind::Fail, sent(None), detail);
                    Err(why)
                }
            }
        });
        accepted.await.map_err(|why| {
            Trouble::Lasting(format!(
                "partition {key} accepts no write after all faults healed: {why}"
            ))
        })
    }

    /// Reads every partition and every group's committed offsets through every node.
    pub async fn read_all(&mut self, round: u32) -> Result<(), Trouble> {
        for node in self.client.nodes() {
            for key in self.keys.clone() {
                self.read(node, key, round).await?;
            }
            for group in self.groups {
                self.committed(node, group).await?;
            }
        }
        Ok(())
    }

    /// Reads a group's committed offsets through one node.
    async fn committed(&mut self, node: u8, group: &str) -> Result<(), Trouble> {
        let mut patience = Patience::of(SERVE_PATIENCE);
        let process = self.next_process();
        let keys = self.keys.clone();
        let asked = Committed { group: group.to_owned(), offsets: BTreeMap::new() };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        let operation = Operation::Committed(asked.clone());
        self.recorder.record(process, Kind::Invoke, operation, detail.clone());
        let told = patience.until(async || {
            let told = self.client.committed(node, group, &keys).await;
            told.map_err(Failure::into_words)
        });
        let offsets = told.await.map_err(|why| {
            Trouble::Lasting(format!(
                "the offsets of {group} cannot be read through n{node}: {why}"
            ))
        })?;
        let operation = Operation::Committed(Committed { offsets, ..asked });
        self.recorder.record(process, Kind::Ok, operation, detail);
        Ok(())
    }

    /// Reads an entire partition through one node.
    async fn read(&mut self, node: u8, key: Key, round: u32) -> Result<(), Trouble> {
        let mut patience = Patience::of(SERVE_PATIENCE);
        let process = self.next_process();
        let mut from = 0;
        loop {
            let name = name_of(node);
            let asked = Replica { node: name.clone(), key, round, ..Replica::default() };
            let detail = Detail { node: Some(name), ..Detail::default() };
            let operation = Operation::FinalRead(asked.clone());
            self.recorder.record(process, Kind::Invoke, operation, detail.clone());
            let page = patience.until(async || {
                let wanted = Wanted {
                    from,
                    records_max: PAGE_RECORDS,
                    wait: Duration::ZERO,
                    mode: ReadMode::Linearizable,
                };
                match self.client.fetch(node, key, wanted).await {
                    Ok(page) => Ok(Ok(page)),
                    // Retention has advanced the log start offset.
                    Err(Failure::OutOfRange { log_start: Some(start), .. }) if start > from => {
                        Ok(Err(start))
                    }
                    Err(why) => Err(format!("{why:?}")),
                }
            });
            let page = match page.await {
                Ok(Ok(page)) => page,
                Ok(Err(start)) => {
                    from = start;
                    continue;
                }
                Err(why) => {
                    let why = format!("partition {key} cannot be read through n{node}: {why}");
                    let detail = Detail { error: Some(why.clone()), ..detail };
                    let operation = Operation::FinalRead(asked);
                    self.recorder.record(process, Kind::Fail, operation, detail);
                    return Err(Trouble::Lasting(why));
                }
            };
            let mut detail = with(detail, key, &page.told);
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
                ..asked
            };
            self.recorder.record(process, Kind::Ok, Operation::FinalRead(replica), detail);
            if complete {
                return Ok(());
            }
            from = page.next;
        }
    }

    /// Records the replicas that were read from a node's disk in the history.
    pub fn record_dumps(&mut self, id: u8, copies: Vec<Copy>) {
        for (replica, aliens) in copies {
            let detail = Detail { node: Some(name_of(id)), aliens, ..Detail::default() };
            let process = self.next_process();
            let asked = Replica { node: name_of(id), key: replica.key, ..Replica::default() };
            let asked = Operation::ReplicaDump(asked);
            self.recorder.record(process, Kind::Invoke, asked, Detail::default());
            self.recorder.record(process, Kind::Ok, Operation::ReplicaDump(replica), detail);
        }
    }
}
