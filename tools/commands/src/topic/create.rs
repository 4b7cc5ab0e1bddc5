//! `ottla topic create`.

use super::setting::{self, Setting};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Client, NewTopic};
use protocol::TopicName;
use protocol::api::{TopicSummary, TopicView};
use serde::Serialize;
use server_core::metadata::settings::is_satisfied;

/// Flags of `ottla topic create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// The topic's name: a-z, A-Z, 0-9, '.', '_' and '-'
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
    /// Number of partitions, 1 to 4000; defaults to the new-topic-partitions setting, which is 1
    /// unless changed
    #[arg(long, short, value_name = "N")]
    partitions: Option<u32>,
    /// Number of replicas per partition: 1, 3 or 5; defaults to 3, or to 1 until the cluster has
    /// three brokers
    #[arg(long, short, alias = "replicas", value_name = "N")]
    replication_factor: Option<u32>,
    /// Set a topic setting, such as retention.ms=7d or retention.bytes=10GB; repeatable
    #[arg(long, short = 'c', visible_alias = "config", value_name = "NAME=VALUE")]
    #[arg(alias = "topic-config")]
    set: Vec<Setting>,
    /// Succeed if the topic already exists; differences are reported but not changed
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Serialize)]
struct CreateTopicOutcome {
    created: bool,
    topic: TopicSummary,
    /// The differences between an existing topic and the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    differences: Vec<String>,
}

/// Creates the topic, and waits until all of its partitions have leaders.
pub(super) async fn run(
    args: CreateArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let CreateArgs { name, partitions, replication_factor, set, if_not_exists } = args;
    let config = setting::by_name(set)?;
    // Options that were omitted do not count as differences from an existing topic.
    let request = NewTopic { partitions, replication_factor, config };
    let created = match output
        .with_spinner("creating the topic", client.create(&name, &request))
        .await
        .map_err(Failure::from)
    {
        Ok((true, topic)) => CreateTopicOutcome { created: true, topic, differences: Vec::new() },
        Ok((false, _)) if !if_not_exists => {
            return Err(exists_failure(format!("topic {name} already exists")));
        }
        Err(failure) if failure.exit == Exit::Conflict && !if_not_exists => {
            return Err(exists_failure(failure.message));
        }
        Err(failure) if failure.exit != Exit::Conflict => return Err(failure),
        Ok(_) | Err(_) => compare_existing(&client.describe(&name).await?, &request),
    };
    if !created.differences.is_empty() {
        let differences = created.differences.join(", ");
        output.note(format!(
            "topic {name} differs from the request and was not changed: {differences}"
        ));
    }
    output.done(&created, |CreateTopicOutcome { created, topic, .. }| {
        let prefix = if *created { "created" } else { "already exists:" };
        let TopicSummary { name, partitions, replication_factor, .. } = topic;
        format!("{prefix} topic {name}: partitions {partitions}, replicas {replication_factor}")
    })?;
    if created.created {
        super::leaders::warn_about_empty_rack(request.config.get("leader.rack"), client, output)
            .await;
        super::leaders::await_leaders(client, &name).await
    } else {
        Ok(Exit::Done)
    }
}

fn exists_failure(message: String) -> Failure {
    Failure::new(Exit::Conflict, message).hint("pass --if-not-exists to accept the existing topic")
}

/// Compares an existing topic with the requested one.
fn compare_existing(topic: &TopicView, request: &NewTopic) -> CreateTopicOutcome {
    let partitions = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
    let numbers = [
        ("partitions", partitions, request.partitions),
        ("replicas", topic.replication_factor, request.replication_factor),
    ];
    let mut differences = Vec::new();
    for (field, actual, requested) in numbers {
        let differing = requested.filter(|requested| *requested != actual);
        differences
            .extend(differing.map(|requested| format!("{field} {actual} instead of {requested}")));
    }
    for setting in &topic.config {
        let name = &setting.name;
        let actual = &setting.value;
        let differing = request
            .config
            .get(name)
            .filter(|requested| !is_satisfied(name, Some(actual), requested));
        differences
            .extend(differing.map(|requested| format!("{name} {actual} instead of {requested}")));
    }
    let topic = TopicSummary {
        name: topic.name.clone(),
        id: topic.id,
        partitions,
        replication_factor: topic.replication_factor,
    };
    CreateTopicOutcome { created: false, topic, differences }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::api::{PartitionView, SettingView};
    use std::collections::BTreeMap;

    #[test]
    fn an_existing_topic_is_compared_with_the_requested_settings() {
        let partition = |partition| PartitionView {
            partition,
            leader: None,
            leader_epoch: None,
            replicas: vec![1],
            in_sync: Vec::new(),
            log_start_offset: None,
            high_watermark: None,
            size_bytes: None,
        };
        let setting = SettingView {
            name: "segment.ms".to_owned(),
            value: "5".to_owned(),
            default: "7".to_owned(),
            is_default: false,
            documentation: String::new(),
        };
        let topic = TopicView {
            name: "t".to_owned(),
            id: uuid::Uuid::nil(),
            replication_factor: 1,
            partitions: (0..3).map(partition).collect(),
            config: vec![setting],
        };
        assert!(compare_existing(&topic, &NewTopic::default()).differences.is_empty());
        let config = BTreeMap::from([("segment.ms".to_owned(), "6".to_owned())]);
        let request = NewTopic { partitions: Some(6), replication_factor: Some(1), config };
        assert_eq!(
            compare_existing(&topic, &request).differences,
            ["partitions 3 instead of 6", "segment.ms 5 instead of 6"]
        );
    }
}
