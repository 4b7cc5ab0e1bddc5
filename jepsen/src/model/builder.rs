//! A builder for explicit test histories. Most methods add an invocation that is immediately
//! followed by its completion.

use std::collections::BTreeMap;

use crate::check::{Findings, Summary};
use crate::history::{
    Commit, Committed, Detail, Event, GroupView, Header, Key, Kind, Membership, Micro, Operation,
    Process, ReadRecord, SentRecord, Tail,
};
use crate::index::{Builder, Index};

/// The first partition in test histories.
pub const X: Key = Key(0);
/// The second partition in test histories.
pub const Y: Key = Key(1);

/// A record as key, offset and value. Use [`none`] for an unknown offset.
pub type Row = (Key, u64, u64);

/// Returns the placeholder for an unknown offset.
pub const fn none() -> u64 {
    u64::MAX
}

/// Returns the micro-operation for one send.
pub fn sent(key: Key, offset: u64, value: u64) -> Micro {
    let offset = Some(offset).filter(|offset| *offset != none());
    Micro::Send(key, SentRecord { offset, value, crc: None })
}

/// Returns the micro-operation for one poll.
pub fn polled(rows: &[Row]) -> Micro {
    let mut polled = BTreeMap::<Key, Vec<ReadRecord>>::new();
    for (key, offset, value) in rows {
        polled.entry(*key).or_default().push(ReadRecord {
            offset: *offset,
            value: *value,
            crc: None,
        });
    }
    Micro::Poll(Some(polled))
}

/// Returns an operation that sends these records.
pub fn send(rows: &[Row]) -> Operation {
    Operation::Send(rows.iter().map(|(key, offset, value)| sent(*key, *offset, *value)).collect())
}

/// Returns an operation that polls these records.
pub fn poll(rows: &[Row]) -> Operation {
    Operation::Poll(vec![polled(rows)])
}

/// A test history under construction.
#[derive(Clone, Default)]
pub struct HistoryBuilder {
    /// The header of the history.
    pub header: Header,
    /// The events added so far.
    pub events: Vec<Event>,
}

impl HistoryBuilder {
    /// Creates an empty history with a default header.
    pub fn new() -> HistoryBuilder {
        HistoryBuilder::default()
    }

    fn event(
        mut self,
        process: Process,
        kind: Kind,
        operation: Operation,
        detail: Detail,
    ) -> HistoryBuilder {
        let index = u64::try_from(self.events.len()).expect("a test history is short");
        self.events.push(Event {
            index,
            time: index * 1_000_000,
            process,
            kind,
            operation,
            detail,
        });
        self
    }

    /// Adds the invocation of an operation.
    pub fn begin(self, process: u32, operation: Operation) -> HistoryBuilder {
        self.event(Process::Client(process), Kind::Invoke, operation, Detail::default())
    }

    /// Adds the completion of an operation.
    pub fn end(self, process: u32, kind: Kind, operation: Operation) -> HistoryBuilder {
        self.end_with(process, kind, operation, |_| {})
    }

    /// Adds the completion of an operation, with the details that `set_detail` sets.
    pub fn end_with(
        self,
        process: u32,
        kind: Kind,
        operation: Operation,
        set_detail: impl FnOnce(&mut Detail),
    ) -> HistoryBuilder {
        let mut detail = Detail::default();
        set_detail(&mut detail);
        self.event(Process::Client(process), kind, operation, detail)
    }

    /// Adds the invocation and completion of an operation.
    pub fn op(self, process: u32, kind: Kind, operation: Operation) -> HistoryBuilder {
        self.begin(process, operation.clone()).end(process, kind, operation)
    }

    /// Adds an `ok` operation, with the details that `set_detail` sets on its completion.
    pub fn op_with(
        self,
        process: u32,
        operation: Operation,
        set_detail: impl FnOnce(&mut Detail),
    ) -> HistoryBuilder {
        self.begin(process, operation.clone()).end_with(process, Kind::Ok, operation, set_detail)
    }

    /// Adds an empty poll whose response reports `log_start` as the log start offset of `X`.
    pub fn starts_at(self, log_start: u64) -> HistoryBuilder {
        self.op_with(1, poll(&[]), |detail| {
            detail.log_starts.insert(X, log_start);
        })
    }

    /// Adds a send with the outcome `kind`.
    pub fn send(self, process: u32, kind: Kind, rows: &[Row]) -> HistoryBuilder {
        self.op(process, kind, send(rows))
    }

    /// Adds a poll with the outcome `kind`.
    pub fn poll(self, process: u32, kind: Kind, rows: &[Row]) -> HistoryBuilder {
        self.begin(process, Operation::Poll(vec![Micro::Poll(None)])).end(process, kind, poll(rows))
    }

    /// Adds a transaction with the outcome `kind`.
    pub fn txn(self, process: u32, kind: Kind, micros: Vec<Micro>) -> HistoryBuilder {
        self.op(process, kind, Operation::Txn(micros))
    }

    /// Adds a successful manual assignment.
    pub fn assign(self, process: u32, keys: &[Key]) -> HistoryBuilder {
        self.assign_as(process, Kind::Ok, keys)
    }

    /// Adds a manual assignment with the outcome `kind`.
    pub fn assign_as(self, process: u32, kind: Kind, keys: &[Key]) -> HistoryBuilder {
        self.op(process, kind, Operation::Assign(keys.to_vec()))
    }

    /// Adds a successful subscription.
    pub fn subscribe(self, process: u32, keys: &[Key]) -> HistoryBuilder {
        self.op(process, Kind::Ok, Operation::Subscribe(keys.to_vec()))
    }

    /// Adds a heartbeat in the group `g` that specifies `generation` and is assigned these
    /// partitions.
    pub fn hold(
        self,
        process: u32,
        member: &str,
        generation: u64,
        assigned: &[Key],
    ) -> HistoryBuilder {
        let request = Membership {
            group: "g".to_owned(),
            member: member.to_owned(),
            generation: Some(generation),
            assigned: Vec::new(),
        };
        let granted = Membership { assigned: assigned.to_vec(), ..request.clone() };
        self.begin(process, Operation::Heartbeat(request)).end(
            process,
            Kind::Ok,
            Operation::Heartbeat(granted),
        )
    }

    /// Adds a description of the group `g` in which the coordinator reports it as stable.
    pub fn view(
        self,
        generation: u64,
        members: &[(&str, &[Key])],
        subscribed: &[Key],
    ) -> HistoryBuilder {
        let members = members.iter().map(|(member, keys)| ((*member).to_owned(), keys.to_vec()));
        let view = GroupView {
            group: "g".to_owned(),
            generation: Some(generation),
            stable: true,
            members: members.collect(),
            subscribed: subscribed.to_vec(),
        };
        self.op(99, Kind::Ok, Operation::DescribeGroup(view))
    }

    /// Adds a commit in the group `g` by the member and generation in `by`.
    pub fn commit(
        self,
        process: u32,
        kind: Kind,
        by: (&str, u64),
        offsets: &[(Key, u64)],
    ) -> HistoryBuilder {
        let (member, generation) = by;
        let commit = Commit {
            group: "g".to_owned(),
            member: member.to_owned(),
            generation: Some(generation),
            offsets: offsets.iter().copied().collect(),
            reset: false,
        };
        self.op(process, kind, Operation::Commit(commit))
    }

    /// Adds an offset fetch for the group `g` that returns `offsets`.
    pub fn committed(self, process: u32, offsets: &[(Key, Option<u64>)]) -> HistoryBuilder {
        let committed =
            Committed { group: "g".to_owned(), offsets: offsets.iter().copied().collect() };
        self.op(process, Kind::Ok, Operation::Committed(committed))
    }

    /// Adds a poll by a member of the group `g`.
    pub fn group_poll(
        self,
        process: u32,
        kind: Kind,
        member: &str,
        rows: &[Row],
    ) -> HistoryBuilder {
        self.begin(process, Operation::Poll(vec![Micro::Poll(None)])).end_with(
            process,
            kind,
            poll(rows),
            |detail| {
                detail.group = Some("g".to_owned());
                detail.member = Some(member.to_owned());
            },
        )
    }

    /// Adds an event of the nemesis or the observer.
    pub fn info_event(self, process: Process, operation: Operation) -> HistoryBuilder {
        self.event(process, Kind::Info, operation, Detail::default())
    }

    /// Builds the index of the history.
    pub fn index(&self) -> Index {
        let mut builder = Builder::new(self.header.clone());
        self.events.iter().for_each(|event| builder.event(event));
        builder.finish(Tail::Whole)
    }

    /// Runs one check and returns its anomalies, each formatted as `name key: what`.
    pub fn run_check(&self, check: fn(&Index) -> Findings) -> Vec<String> {
        let found = check(&self.index());
        let key = |key: Option<Key>| key.map_or_else(String::new, |key| format!(" {key}"));
        found
            .shown
            .iter()
            .map(|anomaly| format!("{}{}: {}", anomaly.name, key(anomaly.key), anomaly.what))
            .collect()
    }

    /// Runs all checks and returns the summary.
    pub fn summary(&self) -> Summary {
        crate::check::check(&self.index())
    }
}

/// Returns a complete copy of a log with these offsets and values. The log ends after the last
/// record.
pub fn final_read(node: &str, key: Key, rows: &[(u64, u64)]) -> crate::history::Replica {
    let records: Vec<ReadRecord> = rows
        .iter()
        .map(|(offset, value)| ReadRecord { offset: *offset, value: *value, crc: None })
        .collect();
    crate::history::Replica {
        node: node.to_owned(),
        key,
        high_watermark: records.last().map_or(0, |record| record.offset + 1),
        records,
        complete: true,
        ..crate::history::Replica::default()
    }
}
