//! The traffic that the test itself generates: the built-in program, and the records of `--feed`.

use super::history::Position;
use super::recorder::Recorder;
use cli::exit::Exit;
use cli::failure::Failure;
use client::{Call, Client, Consumer, NewTopic, Producer, TopicName};
use commands::demo::shutdown_signal;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
/// The number of partitions that gives each node one to lead.
pub(super) const PARTITIONS: u32 = 3;
const KEYS: u64 = 16;
/// The time between two records.
const RECORD_INTERVAL: Duration = Duration::from_millis(50);
/// The number of records in one request of a feed.
const FEED_BATCH: u32 = 4;
const TIMEOUT: Duration = Duration::from_mins(2);

/// Runs a producer and a group consumer until SIGTERM. It is tested like any other program.
pub(super) async fn run(urls: &[String]) -> Result<Exit, Failure> {
    let client = Client::new(urls, TIMEOUT);
    let topic = TopicName::new(TOPIC).expect("the name is valid");
    if client.topics().await?.iter().all(|existing| existing.name != TOPIC) {
        client
            .create(&topic, &NewTopic { partitions: Some(PARTITIONS), ..NewTopic::default() })
            .await?;
    }
    let producer = client.producer().build()?;
    let consumer = client.consumer().group(GROUP).topics([TOPIC]);
    let mut consumer = consumer.build()?;
    tokio::select! {
        result = produce(&producer) => result?,
        result = consume(&mut consumer) => result?,
        () = shutdown_signal() => {}
    }
    producer.close().await.map_err(failed)?;
    consumer.close().await?;
    Ok(Exit::Done)
}

async fn produce(producer: &Producer) -> Result<(), Failure> {
    for id in 0_u64.. {
        let delivery = producer.send(TOPIC, key(id), json!({ "order": id }).to_string()).await;
        delivery.map_err(failed)?.await.map_err(failed)?;
        sleep(RECORD_INTERVAL).await;
    }
    Ok(())
}

async fn consume(consumer: &mut Consumer) -> Result<(), Failure> {
    loop {
        consumer.next().await?;
    }
}

/// Writes numbered records to a topic until it is dropped or fails. It bypasses the proxies.
pub(super) async fn feed(client: Client, topic: TopicName, recorder: Arc<Recorder>) -> Failure {
    #[derive(Deserialize)]
    struct Response {
        offsets: Vec<Position>,
    }

    let name = topic.as_str().into();
    let mut ticker = interval(RECORD_INTERVAL * FEED_BATCH);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut next_id = 0;
    loop {
        ticker.tick().await;
        let ids = next_id..next_id + u64::from(FEED_BATCH);
        next_id = ids.end;
        // All records of a request share a key, and so a partition. The request then cannot fail in
        // part.
        let key = key(ids.start / u64::from(FEED_BATCH));
        let records: Vec<Value> =
            ids.map(|id| json!({ "key": key, "value": { "id": id } })).collect();
        let call = Call::new(Method::POST, format!("/v1/topics/{topic}/records"))
            .json(&json!({ "records": records }))
            .with_idempotency_key();
        match client.call_within(&call, TIMEOUT).await.and_then(|response| response.json()) {
            Ok(Response { offsets }) => recorder.add_fed(&name, offsets),
            Err(error) => return failed(format!("The feed of {topic} failed: {error}")),
        }
    }
}

fn key(number: u64) -> String {
    format!("key-{}", number % KEYS)
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Failed, format!("{error}"))
}
