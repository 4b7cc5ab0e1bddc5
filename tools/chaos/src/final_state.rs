//! Reads the logs, the groups and the queues after the program has ended.

use super::history::{Content, Effect, History, Name, Position, Reader, hash};
use super::recorder::OBSERVATIONS_MAX;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::size::pluralize;
use client::api::{QueueSummary, TransactionState};
use client::{Backoff, Client, FetchRequest, PartitionId, TopicName, TransactionQuery};
use protocol::batch::{BatchError, RecordBatch};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const FETCH_BYTES_MAX: u64 = 4 * 1024 * 1024;
const DECOMPRESSED_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The maximum number of records in all logs: those of the program, and as many from feeds.
const RECORDS_MAX: usize = 2 * OBSERVATIONS_MAX;

/// The contents of the cluster at the end of a run.
#[derive(Debug, Default)]
pub(super) struct FinalState {
    pub(super) topics: BTreeMap<Name, TopicLog>,
    /// The topics that the program deleted after it had used them. They are not in `topics`, even
    /// if it created them again.
    pub(super) deleted_topics: BTreeSet<Name>,
    /// The committed offsets of each group.
    pub(super) committed: BTreeMap<Name, Vec<(Name, Position)>>,
    pub(super) queues: Vec<QueueSummary>,
}

/// The committed records of a topic.
#[derive(Debug, Default)]
pub(super) struct TopicLog {
    pub(super) records: BTreeMap<Position, Content>,
    /// The first retained offset of each partition.
    pub(super) starts: BTreeMap<u32, u64>,
    pub(super) is_compacted: bool,
    /// In a compacted topic, the offset of the newest record of each key's hash, by partition.
    pub(super) newest: HashMap<u64, BTreeMap<u32, u64>>,
    /// Whether Kafka's `acks=1` waits only for the leader.
    pub(super) has_leader_acks: bool,
}

impl TopicLog {
    /// Adds the next record of a partition.
    pub(super) fn add(&mut self, position: Position, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.records.insert(position, Content::of(key, value));
        if let Some(key) = key.filter(|_| self.is_compacted) {
            self.newest.entry(hash(key)).or_default().insert(position.partition, position.offset);
        }
    }

    /// Returns whether retention or a trim has removed this position.
    pub(super) fn is_trimmed(&self, position: Position) -> bool {
        self.starts.get(&position.partition).is_some_and(|start| position.offset < *start)
    }

    /// Returns the offsets in a range that have a record.
    pub(super) fn offsets(&self, partition: u32, range: Range<u64>) -> impl Iterator<Item = u64> {
        let position = |offset| Position { partition, offset };
        let records =
            self.records.range(position(range.start)..position(range.end.max(range.start)));
        records.map(|(position, _)| position.offset)
    }
}

impl FinalState {
    pub(super) async fn read(history: &History, client: &Client) -> Result<Self, Failure> {
        let mut state = Self { queues: client.queues().await?, ..Self::default() };
        let mut used = BTreeSet::new();
        let mut groups = BTreeSet::new();
        for operation in history.exchanges.iter().map(|exchange| &exchange.operation) {
            used.extend(operation.records.iter().map(|record| &*record.topic));
            used.extend(operation.deliveries.iter().map(|span| &*span.topic));
            used.extend(operation.commits.iter().map(|(topic, _)| &**topic));
            if let Reader::Group(group) = &operation.reader {
                groups.insert(&**group);
            }
            if let Some(Effect::DeletesTopics(names)) = &operation.effect {
                state
                    .deleted_topics
                    .extend(names.iter().filter(|it| used.contains(&***it)).cloned());
            }
        }
        abort_open_transactions(client).await?;
        let mut room = RECORDS_MAX;
        for topic in client.topics().await? {
            let name = topic.name.as_str();
            if used.contains(name) && !state.deleted_topics.contains(name) {
                let topic = TopicName::new(name).expect("the cluster lists only valid names");
                let log = read_topic(&topic, room, client).await?;
                room -= log.records.len();
                state.topics.insert(name.into(), log);
            }
        }
        for group in client.groups().await? {
            if groups.contains(group.group.as_str()) {
                let rows = client.describe_group(&group.group).await?.offsets.into_iter();
                let offsets = rows.filter_map(|row| {
                    let position = Position { partition: row.partition, offset: row.committed? };
                    Some((row.topic.into(), position))
                });
                state.committed.insert(group.group.into(), offsets.collect());
            }
        }
        Ok(state)
    }
}

/// Aborts the transactions that the program left open, because they hide later records.
async fn abort_open_transactions(client: &Client) -> Result<(), Failure> {
    let mut query =
        TransactionQuery { states: vec![TransactionState::Open], ..TransactionQuery::default() };
    loop {
        let page = client.transactions(&query).await?;
        for transaction in page.transactions {
            // Ignore an error, because the transaction may have just ended. If it stays open,
            // `stable_offsets` fails.
            client.abort_transaction(&transaction.transactional_id).await.ok();
        }
        query.after = page.next;
        if query.after.is_none() {
            return Ok(());
        }
    }
}

async fn read_topic(
    topic: &TopicName,
    records_max: usize,
    client: &Client,
) -> Result<TopicLog, Failure> {
    let view = client.describe(topic).await?;
    let is_compacted =
        view.config.iter().any(|it| it.name == "cleanup.policy" && it.value.contains("compact"));
    let has_leader_acks =
        view.config.iter().any(|it| it.name == "acks.one.policy" && it.value == "leader");
    let mut log = TopicLog { is_compacted, has_leader_acks, ..TopicLog::default() };
    for partition in view.partitions.iter().map(|it| PartitionId(it.partition)) {
        let mut unread = stable_offsets(topic, partition, client).await?;
        log.starts.insert(partition.0, unread.start);
        let mut deadline = Instant::now() + client.timeout();
        let mut backoff = Backoff::default();
        while !unread.is_empty() {
            let request = FetchRequest {
                topic,
                partition,
                offset: unread.start,
                bytes_max: FETCH_BYTES_MAX,
                wait: Duration::from_secs(1),
                leader: None,
            };
            match client.fetch(request, deadline).await {
                Ok(fetched) if fetched.next > unread.start => {
                    add_records(&mut log, partition.0, fetched.batches).map_err(|error| {
                        Failure::new(Exit::Failed, format!("{topic}-{partition}: {error}"))
                    })?;
                    unread.start = fetched.next;
                    deadline = Instant::now() + client.timeout();
                }
                Err(error) if Instant::now() >= deadline => return Err(error.into()),
                Ok(_) if Instant::now() >= deadline => {
                    let message =
                        format!("{topic}-{partition} ends early, at offset {}", unread.start);
                    return Err(Failure::new(Exit::Failed, message));
                }
                // The leader has changed, or retention has removed the offset.
                Ok(_) | Err(_) => {
                    sleep(backoff.next(None)).await;
                    let start = client.log_offsets(topic, partition).await?.log_start;
                    log.starts.insert(partition.0, start);
                    unread.start = unread.start.max(start);
                }
            }
            if log.records.len() > records_max {
                let limit = pluralize(RECORDS_MAX, "record");
                return Err(Failure::new(
                    Exit::Failed,
                    format!("the topics have more than {limit}"),
                ));
            }
        }
    }
    Ok(log)
}

/// Returns the offsets of a partition once no transaction holds back its records.
async fn stable_offsets(
    topic: &TopicName,
    partition: PartitionId,
    client: &Client,
) -> Result<Range<u64>, Failure> {
    let deadline = Instant::now() + client.timeout();
    let mut backoff = Backoff::default();
    while Instant::now() < deadline {
        let offsets = client.log_offsets(topic, partition).await?;
        if offsets.last_stable_offset == offsets.high_watermark {
            return Ok(offsets.log_start..offsets.high_watermark);
        }
        sleep(backoff.next(None)).await;
    }
    Err(Failure::new(Exit::Failed, format!("a transaction in {topic}-{partition} does not end")))
}

fn add_records(
    log: &mut TopicLog,
    partition: u32,
    batches: bytes::Bytes,
) -> Result<(), BatchError> {
    for batch in RecordBatch::split_stored(batches)?.iter().filter(|batch| !batch.is_control()) {
        for record in &batch.decode(DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            let position = Position { partition, offset: record.offset.cast_unsigned() };
            log.add(position, record.key, record.value);
        }
    }
    Ok(())
}
