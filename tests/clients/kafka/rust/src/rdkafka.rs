//! Tests with `rdkafka`, the Rust binding of librdkafka: producing, consumer groups, offsets and
//! administration.

use futures::future::try_join_all;
use kafka_clients::{DEADLINE, Outcome, ended, named, now, part, server};
use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier,
    TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::message::{Header, Headers, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::timeout;

/// How long each group member is polled before the next member is polled.
const TURN: Duration = Duration::from_millis(50);

#[tokio::main]
async fn main() -> Outcome<ExitCode> {
    let kafka = &Kafka::new(server()?)?;
    Ok(ended(&[
        part("rdkafka", "codecs", codecs(kafka)).await,
        part("rdkafka", "idempotent", idempotent(kafka)).await,
        part("rdkafka", "group", group(kafka)).await,
        part("rdkafka", "offsets", offsets(kafka)).await,
        part("rdkafka", "administration", administration(kafka)).await,
    ]))
}

struct Kafka {
    server: String,
    admin: AdminClient<DefaultClientContext>,
}

impl Kafka {
    fn new(server: String) -> Outcome<Self> {
        let admin = ClientConfig::new().set("bootstrap.servers", &server).create()?;
        Ok(Self { server, admin })
    }

    fn config(&self) -> ClientConfig {
        ClientConfig::from_iter([("bootstrap.servers".into(), self.server.clone())])
    }

    async fn topic(&self, name: &str, partitions: i32) -> Outcome<String> {
        let name = named(name);
        let topic = NewTopic::new(&name, partitions, TopicReplication::Fixed(-1));
        done(self.admin.create_topics([&topic], &options()).await?)?;
        Ok(name)
    }

    /// Sends all values in order with increasing timestamps, and waits until all are acknowledged.
    async fn send(&self, topic: &str, values: &[String], settings: &[(&str, &str)]) -> Outcome {
        let mut config = self.config();
        config.extend(settings.iter().map(|(name, value)| ((*name).into(), (*value).into())));
        let producer: FutureProducer = config.create()?;
        let start = now() - 1000 * values.len() as i64;
        let mut sent = Vec::new();
        for (value, number) in values.iter().zip(0..) {
            let header = Header { key: "value", value: Some(value) };
            let record = FutureRecord::to(topic).key(value).payload(value);
            let record = record.timestamp(start + 1000 * number);
            let record = record.headers(OwnedHeaders::new().insert(header));
            sent.push(producer.send_result(record).map_err(|(error, _)| error)?);
        }
        for delivery in try_join_all(sent).await? {
            delivery.map_err(|(error, _)| error)?;
        }
        Ok(())
    }

    fn consumer(&self, group: &str) -> Outcome<StreamConsumer> {
        let mut config = self.config();
        config.set("group.id", named(group)).set("auto.offset.reset", "earliest");
        config.set("session.timeout.ms", "6000").set("heartbeat.interval.ms", "500");
        Ok(config.set("enable.auto.commit", "false").create()?)
    }
}

fn options() -> AdminOptions {
    AdminOptions::new().operation_timeout(Some(DEADLINE)).request_timeout(Some(DEADLINE))
}

/// Collects the per-resource results of an admin call, and fails if any of them is an error.
fn done<T, E: std::fmt::Debug>(results: Vec<Result<T, E>>) -> Outcome<Vec<T>> {
    results.into_iter().map(|it| it.map_err(|error| format!("{error:?}").into())).collect()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Builds a list of `(partition, offset)` pairs for one topic.
fn places(topic: &str, offsets: &[(i32, i64)]) -> Outcome<TopicPartitionList> {
    let mut places = TopicPartitionList::new();
    for (partition, offset) in offsets {
        places.add_partition_offset(topic, *partition, Offset::Offset(*offset))?;
    }
    Ok(places)
}

/// Reads the next `count` records and returns their values.
async fn read(consumer: &StreamConsumer, count: usize) -> Outcome<Vec<String>> {
    let mut values = Vec::new();
    while values.len() < count {
        let record = consumer.recv().await?;
        let value = record.payload_view::<str>().ok_or("no value")??.to_owned();
        let header = record.headers().ok_or("no headers")?.get_as::<str>(0)?;
        assert_eq!((header.key, header.value), ("value", Some(&*value)));
        values.push(value);
    }
    Ok(values)
}

/// Polls all members until each is assigned its expected number of partitions.
async fn assigned(members: &[(&StreamConsumer, usize)]) -> Outcome {
    loop {
        let mut is_so = true;
        for (member, wanted) in members {
            if let Ok(record) = timeout(TURN, member.recv()).await {
                record?;
            }
            is_so &= member.assignment()?.count() == *wanted;
        }
        if is_so {
            return Ok(());
        }
    }
}

async fn codecs(kafka: &Kafka) -> Outcome {
    let topic = kafka.topic("codecs", 1).await?;
    let mut sent = Vec::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let values: Vec<_> = (0..100).map(|number| format!("{codec}-{number}")).collect();
        kafka.send(&topic, &values, &[("compression.type", codec), ("acks", "all")]).await?;
        sent.extend(values);
    }
    let consumer = kafka.consumer("codecs")?;
    consumer.subscribe(&[&topic])?;
    assert_eq!(read(&consumer, sent.len()).await?, sent);
    Ok(())
}

async fn idempotent(kafka: &Kafka) -> Outcome {
    let topic = kafka.topic("idempotent", 1).await?;
    let sent = numbers(5000);
    kafka.send(&topic, &sent, &[("enable.idempotence", "true"), ("linger.ms", "0")]).await?;
    let consumer = kafka.consumer("idempotent")?;
    consumer.assign(&places(&topic, &[(0, 0)])?)?;
    assert_eq!(read(&consumer, sent.len()).await?, sent);
    Ok(())
}

async fn group(kafka: &Kafka) -> Outcome {
    let topic = kafka.topic("group", 4).await?;
    kafka.send(&topic, &numbers(100), &[]).await?;
    let one = kafka.consumer("group")?;
    one.subscribe(&[&topic])?;
    assigned(&[(&one, 4)]).await?;
    let two = kafka.consumer("group")?;
    two.subscribe(&[&topic])?;
    assigned(&[(&one, 2), (&two, 2)]).await?;
    // Dropping a consumer makes it leave the group.
    drop(two);
    assigned(&[(&one, 4)]).await?;
    let committed = places(&topic, &[(0, 7), (1, 8), (2, 9), (3, 10)])?;
    one.commit(&committed, CommitMode::Sync)?;
    drop(one);
    let next = kafka.consumer("group")?;
    let asked = places(&topic, &[(0, 0), (1, 0), (2, 0), (3, 0)])?;
    assert_eq!(next.committed_offsets(asked, DEADLINE)?, committed);
    done(kafka.admin.delete_groups(&[&named("group")], &options()).await?)?;
    Ok(())
}

async fn offsets(kafka: &Kafka) -> Outcome {
    let topic = kafka.topic("offsets", 1).await?;
    kafka.send(&topic, &numbers(10), &[]).await?;
    let consumer = kafka.consumer("offsets")?;
    consumer.assign(&places(&topic, &[(0, 5)])?)?;
    let fifth = consumer.recv().await?.timestamp().to_millis().ok_or("no timestamp")?;
    let found = consumer.offsets_for_times(places(&topic, &[(0, fifth - 500)])?, DEADLINE)?;
    assert_eq!(found, places(&topic, &[(0, 5)])?);
    consumer.seek(&topic, 0, Offset::Offset(2), DEADLINE)?;
    assert_eq!(read(&consumer, 8).await?, numbers(10)[2..]);
    kafka.admin.delete_records(&places(&topic, &[(0, 4)])?, &options()).await?;
    assert_eq!(consumer.fetch_watermarks(&topic, 0, DEADLINE)?, (4, 10));
    Ok(())
}

async fn administration(kafka: &Kafka) -> Outcome {
    let Kafka { admin, .. } = kafka;
    let topic = kafka.topic("administration", 1).await?;
    let again = kafka.topic("administration", 1).await.map_err(|error| error.to_string());
    assert!(again.as_ref().is_err_and(|why| why.contains("TopicAlreadyExists")), "{again:?}");
    let resource = ResourceSpecifier::Topic(&topic);
    for retention in ["600000", "700000"] {
        let change = AlterConfig::new(resource).set("retention.ms", retention);
        done(admin.alter_configs([&change], &options()).await?)?;
        let described = done(admin.describe_configs([&resource], &options()).await?)?;
        let found = described[0].get("retention.ms").and_then(|entry| entry.value.as_deref());
        assert_eq!(found, Some(retention));
    }
    done(admin.create_partitions([&NewPartitions::new(&topic, 3)], &options()).await?)?;
    let partitions = || -> Outcome<Option<usize>> {
        let all = admin.inner().fetch_metadata(None, DEADLINE)?;
        let found = all.topics().iter().find(|it| it.name() == topic);
        Ok(found.map(|it| it.partitions().len()))
    };
    assert_eq!(partitions()?, Some(3));
    done(admin.delete_topics(&[&topic], &options()).await?)?;
    assert_eq!(partitions()?, None);
    Ok(())
}
