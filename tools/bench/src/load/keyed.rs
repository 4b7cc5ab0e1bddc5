//! The producers and the consumer of `ottla bench keyed`.

use super::recorder::Recorder;
use super::schedule::{Pace, Schedule};
use crate::options::Load;
use crate::wire::producer::KafkaProducer;
use crate::wire::record::{RecordWriter, Tally, parse_due_us};
use cli::clock;
use cli::exit::Exit;
use cli::failure::Failure;
use client::Consumer;
use protocol::batch::BatchBuilder;
use protocol::partitioner::{Murmur2, Partitioner};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const LINGER: Duration = Duration::from_millis(5);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Writes records with distinct keys until the schedule ends, and returns their tally.
pub(crate) async fn produce(
    mut producer: KafkaProducer,
    number: u32,
    load: &Load,
    schedule: &Schedule,
    recorder: &Recorder,
) -> Result<Tally, Failure> {
    let filler = RecordWriter::filler(load.record_bytes);
    let mut writer = RecordWriter::new(number, load.record_bytes, filler);
    // Each record has its own scheduled time.
    let pace = Pace::new(&Load { records_per_request: 1, ..load.clone() }, number);
    let mut written = Tally::default();
    let mut value = Vec::new();
    loop {
        let started = Instant::now();
        let due_time = |record| pace.due(record).map_or(started, |due| schedule.start + due);
        sleep_until(schedule.end.min(due_time(written.records) + LINGER)).await;
        let now = Instant::now();
        let due_times = (written.records..).map(due_time).take_while(|due| *due <= now);
        let due_times: Vec<Instant> = due_times.take(load.records_per_request).collect();

        let mut batches: BTreeMap<u32, BatchBuilder> = BTreeMap::new();
        let mut tally = Tally::default();
        let now_ms = clock::now_ms();
        for due in &due_times {
            let key = writer.next_number().to_be_bytes();
            value.clear();
            tally += writer.write(schedule.micros_since_start(*due), &mut value);
            let batch = batches.entry(Murmur2.partition(&key, load.partitions).0).or_default();
            batch.push(now_ms, Some(&key), Some(&value), std::iter::empty());
        }
        producer.produce(batches.into_iter().collect()).await?;
        written += tally;
        let acknowledged = Instant::now();
        recorder.record_page(tally.bytes, due_times.iter().map(|due| acknowledged - *due));
        if acknowledged >= schedule.end {
            return Ok(written);
        }
    }
}

/// Reads until it has received the `written` records, which are known once the producers have
/// finished.
pub(crate) async fn consume(
    mut consumer: Consumer,
    written: &OnceLock<Tally>,
    schedule: &Schedule,
    recorder: &Recorder,
) -> Result<(), Failure> {
    let mut received = Tally::default();
    let mut last_progress = schedule.end;
    while written.get() != Some(&received) {
        let records = consumer.poll(POLL_TIMEOUT).await?;
        let values = records.iter().filter_map(|record| record.value.as_deref());
        let tally = values.clone().map(Tally::of).fold(Tally::default(), |sum, tally| sum + tally);
        received += tally;
        let elapsed = schedule.start.elapsed();
        let latency = |due_us| elapsed.saturating_sub(Duration::from_micros(due_us));
        recorder.record_page(tally.bytes, values.filter_map(parse_due_us).map(latency));
        if !records.is_empty() {
            last_progress = Instant::now();
        } else if let Some(written) = written.get().filter(|written| **written != received)
            && last_progress.elapsed() > consumer.client().timeout()
        {
            let message = format!(
                "the {} records that the group received differ from the {} acknowledged ones",
                received.records, written.records
            );
            return Err(Failure::new(Exit::Failed, message));
        }
    }
    Ok(consumer.close().await?)
}
