//! Creates the topics of the `transactions` workload, and reads them completely at the end.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;

use crate::client::{Client, Failure, TransactionClient};
use crate::history::Key;
use crate::history::transaction::{FinalState, INPUTS, OUTPUTS, Page, Step};
use crate::recorder::Recorder;
use crate::timeouts::{POLL_INTERVAL, ScaledDeadline};
use crate::workload::pace::seeded_rng;

/// How long a healthy cluster may take to create the topics, or to end all transactions.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The sizes of the final Kafka fetches: many transactions, and a few batches.
pub(crate) const FETCH_BYTES: [i32; 2] = [1 << 20, 4 << 10];
/// The random stream of the final Kafka reads, which no client uses.
pub(crate) const FINAL_RNG_STREAM: u64 = u64::MAX;

/// Creates the topics of the `transactions` workload.
pub async fn create_transaction_topics(client: &Client) -> Result<(), String> {
    let mut nodes = client.nodes().into_iter().cycle();
    let mut deadline = ScaledDeadline::after(TIMEOUT);
    let created = deadline.until(async || {
        let node = nodes.next().ok_or("there are no nodes")?;
        client.create_transaction_topics(node).await.map_err(Failure::into_message)
    });
    created.await.map_err(|reason| format!("cannot create the transaction topics: {reason}"))
}

/// Waits until no transaction is open, and records the committed records and offsets. If a
/// transaction stays open, it records that state for the checker to report.
pub async fn read_transaction_topics(client: &Client, recorder: &Recorder) -> Result<(), String> {
    read_final_state(client, recorder).await.map(drop)
}

/// Reads as [`read_transaction_topics`] does, and returns the state that it has recorded.
pub(crate) async fn read_final_state(
    client: &Client,
    recorder: &Recorder,
) -> Result<FinalState, String> {
    let mut deadline = ScaledDeadline::after(TIMEOUT);
    let mut state = FinalState::default();
    for node in client.nodes().into_iter().cycle() {
        let previous = state.clone();
        let result = update(client, node, &mut state).await;
        let is_stable = state.logs.values().all(|log| log.stable == log.high_watermark);
        // The partitions are read one at a time, so only a pass that changes nothing is a
        // consistent snapshot.
        if result.is_ok() && is_stable && state == previous {
            break;
        }
        if deadline.is_expired() {
            if !is_stable {
                break;
            }
            let reason =
                result.map_or_else(Failure::into_message, |()| "they keep changing".into());
            return Err(format!("cannot read the transaction topics and offsets: {reason}"));
        }
        sleep(POLL_INTERVAL).await;
    }
    recorder.record_step(Step::Final(state.clone()));
    Ok(state)
}

/// Reads the topics to their ends as a Kafka consumer would, from the beginning and from random
/// offsets, with large and small fetches. The checker compares each page with the final state.
pub async fn reread_transaction_topics(
    mut kafka: TransactionClient,
    seed: u64,
    recorder: &Recorder,
) -> Result<(), String> {
    let mut rng = seeded_rng(seed, FINAL_RNG_STREAM);
    for key in INPUTS.into_iter().chain(OUTPUTS) {
        let [large, small] = FETCH_BYTES;
        let end = reread(&mut kafka, key, 0, large, recorder).await?;
        for bytes_max in [large, small] {
            reread(&mut kafka, key, rng.random_range(0..=end), bytes_max, recorder).await?;
        }
    }
    Ok(())
}

/// Records the pages from an offset to the last stable offset, and returns that offset.
async fn reread(
    kafka: &mut TransactionClient,
    key: Key,
    mut from: u64,
    bytes_max: i32,
    recorder: &Recorder,
) -> Result<u64, String> {
    loop {
        let mut deadline = ScaledDeadline::after(TIMEOUT);
        let read = deadline.until(async || {
            let page =
                kafka.read_page(key, from, bytes_max).await.map_err(Failure::into_message)?;
            let is_stuck = page.next == from && from < page.stable;
            if is_stuck { Err("fetches return nothing".to_owned()) } else { Ok(page) }
        });
        let page = read.await.map_err(|reason| {
            format!("a Kafka consumer does not pass offset {from} of partition {}: {reason}", key.0)
        })?;
        let end = page.stable;
        from = page.next;
        recorder.record_step(Step::Read { client: "final-reader".to_owned(), key, page });
        if from >= end {
            return Ok(end);
        }
    }
}

async fn update(client: &Client, node: u8, state: &mut FinalState) -> Result<(), Failure> {
    for key in INPUTS.into_iter().chain(OUTPUTS) {
        read_to_end(client, node, key, state.logs.entry(key).or_default()).await?;
    }
    for input in INPUTS {
        state.offsets.insert(input, client.copier_offset(node, input).await?);
    }
    Ok(())
}

/// Extends `log` to the last stable offset.
async fn read_to_end(client: &Client, node: u8, key: Key, log: &mut Page) -> Result<(), Failure> {
    loop {
        let page = match client.read_committed(node, key, log.next).await {
            // Compaction has removed the first segments, which had no committed records if it is
            // correct.
            Err(Failure::OutOfRange { log_start: Some(start), .. }) if start > log.next => {
                log.next = start;
                continue;
            }
            result => result?,
        };
        log.records.extend(page.records);
        log.next = page.next;
        log.stable = page.stable;
        log.high_watermark = page.high_watermark;
        if page.next >= page.stable {
            return Ok(());
        }
        if page.next <= page.from {
            let reason = format!("reads of partition {} do not pass offset {}", key.0, page.from);
            return Err(Failure::Fail(reason));
        }
    }
}
