//! `CreateTopics`, `CreatePartitions` and `DeleteTopics`. Any broker accepts these requests.

use super::config_sources::{SOURCE_TOPIC, config_source};
use crate::state::Client;
use crate::{errors, lookup};
use futures::stream::{self, StreamExt};
use protocol::TopicName;
use protocol::kafka::create_topics::{self, CreatableTopic};
use protocol::kafka::{ErrorCode, create_partitions, delete_topics};
use raft::NodeId;
use server_admin::GuardedChange;
use server_broker::{Created, DeclaredSetting, NewTopic, ReplicaAssignment, Requester};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::{FanOut, join_all};
use server_core::maps::CollectMap;
use server_core::security::quota::QuotaKind;
use server_core::security::{Operation, ResourceKind, UserName};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The upper bound on a request's timeout.
const TIMEOUT_MAX: Duration = Duration::from_mins(2);

/// An error code with its message.
pub(crate) type TopicRequestError = (ErrorCode, String);

pub(crate) fn deadline(timeout_ms: i32) -> Instant {
    let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    Instant::now() + timeout.clamp(Duration::from_secs(1), TIMEOUT_MAX)
}

/// Converts the error of an admin request into a code and message.
pub(crate) fn admin_error(error: &Error) -> TopicRequestError {
    (errors::of_controller(error), error.message.clone())
}

/// Converts the error of a request that creates or deletes partitions. An exhausted quota becomes
/// `THROTTLING_QUOTA_EXCEEDED` if the request version supports it.
fn mutation_error(requester: Requester<'_>, error: &Error) -> TopicRequestError {
    if error.kind == ErrorKind::Busy && requester.can_be_refused {
        return (ErrorCode::THROTTLING_QUOTA_EXCEEDED, error.message.clone());
    }
    admin_error(error)
}

/// Returns the items that occur more than once.
pub(crate) fn find_duplicates<T: Ord + Clone>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(item.clone())).collect()
}

/// Keeps the first of the items that have the same key.
pub(crate) fn distinct<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
    items
}

/// The number of topics in one request that are created concurrently.
const CREATE_CONCURRENCY: usize = 32;

/// Handles a `CreateTopics` request. Each topic succeeds or fails independently.
pub(crate) async fn create(
    client: &Client,
    version: i16,
    request: create_topics::Request,
) -> create_topics::Response {
    let deadline = deadline(request.timeout_ms);
    let validate_only = request.validate_only;
    let duplicates = find_duplicates(request.topics.iter().map(|topic| topic.name.clone()));
    let user = client.login.user();
    let requester = requester(client, &user, version >= 6);
    let topics = distinct(request.topics, |topic| topic.name.clone());
    let create = async |topic: CreatableTopic| {
        if !duplicates.contains(&topic.name) {
            return create_one(client, requester, topic, validate_only, deadline).await;
        }
        create_topics::CreatableTopicResult {
            name: topic.name,
            error_code: ErrorCode::INVALID_REQUEST.0,
            error_message: Some("the request names the topic twice".to_owned()),
            ..Default::default()
        }
    };
    // Each creation waits for leader elections, so several run concurrently.
    let topics = stream::iter(topics).map(create).in_order(CREATE_CONCURRENCY).collect().await;
    let throttle_time_ms = client.charge(QuotaKind::Mutations, 0);
    create_topics::Response { topics, throttle_time_ms }
}

/// Returns the user and client id on whose behalf topics are changed.
fn requester<'a>(client: &'a Client, user: &'a UserName, can_be_rejected: bool) -> Requester<'a> {
    Requester {
        user: user.as_str(),
        client_id: client.client_id(),
        can_be_refused: can_be_rejected,
    }
}

async fn create_one(
    client: &Client,
    requester: Requester<'_>,
    topic: CreatableTopic,
    validate_only: bool,
    deadline: Instant,
) -> create_topics::CreatableTopicResult {
    let mut result =
        create_topics::CreatableTopicResult { name: topic.name.clone(), ..Default::default() };
    let cluster = client.broker().cluster();
    let creation = async {
        let is_allowed = client.permissions().may_create_topic(&topic.name);
        if !client.audit_decision(Operation::Create, ResourceKind::Topic, &topic.name, is_allowed) {
            let message = format!("not allowed to create topic {:?}", topic.name);
            return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, message));
        }
        let assignment = assignment_of(client, &topic)?;
        let spec = new_topic(topic, validate_only)?;
        let config = spec.config.clone();
        let access = client.broker().access();
        match access.create_assigned_topic(requester, spec, assignment, deadline).await {
            Ok(Created::New(summary)) => Ok((summary, config)),
            Ok(Created::Existed(summary)) => {
                let message = format!("topic {} exists", summary.name);
                Err((ErrorCode::TOPIC_ALREADY_EXISTS, message))
            }
            Err(error) => Err(mutation_error(requester, &error)),
        }
    };
    match creation.await {
        Ok((summary, config)) => {
            result.topic_id = summary.id;
            result.num_partitions = i32::try_from(summary.partitions).unwrap_or(i32::MAX);
            result.replication_factor =
                i16::try_from(summary.replication_factor).unwrap_or(i16::MAX);
            let name = TopicName::new(&summary.name).ok();
            let settings = name.and_then(|name| cluster.declared_settings(&name).ok());
            // With `validate_only` the topic does not exist, so compute the settings that it would
            // have.
            let settings =
                settings.or_else(|| cluster.new_topic_settings(&config).ok()).unwrap_or_default();
            let to_config =
                |DeclaredSetting { view, source }| create_topics::CreatableTopicConfigs {
                    config_source: config_source(source, SOURCE_TOPIC),
                    name: view.name,
                    value: Some(view.value),
                    read_only: false,
                    is_sensitive: false,
                };
            if client.permissions().may(
                Operation::DescribeConfigs,
                ResourceKind::Topic,
                &summary.name,
            ) {
                result.configs = Some(settings.into_iter().map(to_config).collect());
            } else {
                result.topic_config_error_code = Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED.0);
            }
        }
        Err((code, message)) => {
            client.state.metrics.record_error("CreateTopics", code);
            (result.error_code, result.error_message) = (code.0, Some(message));
        }
    }
    result
}

/// Returns the manual assignment of a new topic, if it has one.
fn assignment_of(
    client: &Client,
    topic: &CreatableTopic,
) -> Result<Option<ReplicaAssignment>, TopicRequestError> {
    if topic.assignments.is_empty() {
        return Ok(None);
    }
    if (topic.num_partitions, topic.replication_factor) != (-1, -1) {
        let message =
            "with a replica assignment, the partition count and the replication factor must be -1";
        return Err((ErrorCode::INVALID_REQUEST, message.to_owned()));
    }
    let partitions = topic
        .assignments
        .iter()
        .map(|row| Ok((lookup::partition(row.partition_index).0, broker_ids(&row.broker_ids)?)));
    let assignment =
        ReplicaAssignment::numbered(partitions.collect::<Result<_, TopicRequestError>>()?)
            .map_err(invalid_assignment)?;
    let image = client.broker().cluster().metadata();
    assignment
        .check(&image, 0..assignment.partition_count(), assignment.replication_factor())
        .map_err(invalid_assignment)?;
    Ok(Some(assignment))
}

fn broker_ids(ids: &[i32]) -> Result<Vec<NodeId>, TopicRequestError> {
    let broker = |id: &i32| {
        u64::try_from(*id).map(NodeId).map_err(|_negative| {
            (ErrorCode::INVALID_REPLICA_ASSIGNMENT, format!("there is no broker {id}"))
        })
    };
    ids.iter().map(broker).collect()
}

fn invalid_assignment(error: Error) -> TopicRequestError {
    (ErrorCode::INVALID_REPLICA_ASSIGNMENT, error.message)
}

fn new_topic(topic: CreatableTopic, validate_only: bool) -> Result<NewTopic, TopicRequestError> {
    let name = TopicName::new(&topic.name)
        .map_err(|invalid| (ErrorCode::INVALID_TOPIC_EXCEPTION, invalid.message))?;
    let partitions = match topic.num_partitions {
        -1 => None,
        count => Some(u32::try_from(count).ok().filter(|count| *count > 0).ok_or_else(|| {
            let message = format!("{count} partitions: a topic needs at least 1");
            (ErrorCode::INVALID_PARTITIONS, message)
        })?),
    };
    let replication_factor = match topic.replication_factor {
        -1 => None,
        factor => Some(u32::try_from(factor).map_err(|_negative| {
            let message = format!("replication factor {factor}: 1, 3 and 5 are allowed");
            (ErrorCode::INVALID_REPLICATION_FACTOR, message)
        })?),
    };
    if let Some(valueless) = topic.configs.iter().find(|config| config.value.is_none()) {
        let message = format!("{} has no value", valueless.name);
        return Err((ErrorCode::INVALID_CONFIG, message));
    }
    let config =
        topic.configs.into_iter().filter_map(|it| Some((it.name, it.value?))).collect_map();
    Ok(NewTopic { name, partitions, replication_factor, config, validate_only })
}

/// Handles a `DeleteTopics` request.
pub(crate) async fn delete(
    client: &Client,
    version: i16,
    request: delete_topics::Request,
) -> delete_topics::Response {
    let deadline = deadline(request.timeout_ms);
    let by_name = |name| delete_topics::DeleteTopicState { name: Some(name), ..Default::default() };
    let entries = request.topics.into_iter().chain(request.topic_names.into_iter().map(by_name));
    let entries: Vec<delete_topics::DeleteTopicState> = entries.collect();
    let duplicates =
        find_duplicates(entries.iter().map(|entry| (entry.name.clone(), entry.topic_id)));
    let entries = distinct(entries, |entry| (entry.name.clone(), entry.topic_id));
    let is_unambiguous = |entry: &delete_topics::DeleteTopicState| {
        // An entry must have either a name or an id, and must occur only once.
        entry.name.is_some() == entry.topic_id.is_nil()
            && !duplicates.contains(&(entry.name.clone(), entry.topic_id))
    };
    let is_unambiguous = &is_unambiguous;
    let user = client.login.user();
    let requester = requester(client, &user, version >= 5);
    let deletions = entries.iter().cloned().map(|entry| async move {
        let cluster = client.broker().cluster();
        let image = cluster.metadata();
        let topic = if is_unambiguous(&entry) {
            {
                let name = entry.name.as_deref().unwrap_or_default();
                client.authorize_topic(&image, name, entry.topic_id, Operation::Delete)
            }
        } else {
            Err(ErrorCode::INVALID_REQUEST)
        };
        let delete_topics::DeleteTopicState { name, topic_id } = entry;
        let result = match topic {
            Ok(resolved) => {
                let access = client.broker().access();
                let change = GuardedChange::DeleteTopic(resolved.name.clone());
                let result = match client
                    .broker()
                    .guard()
                    .admit_as_in_kafka(change, &client.permissions())
                    .await
                {
                    Ok(()) => access.delete_topic(requester, &resolved.name, deadline).await,
                    refused @ Err(_) => refused,
                };
                result.map(|()| resolved).map_err(|error| mutation_error(requester, &error))
            }
            Err(ErrorCode::INVALID_REQUEST) => {
                let message = "each topic must be listed once, either by name or by id";
                Err((ErrorCode::INVALID_REQUEST, message.to_owned()))
            }
            Err(code) => Err((code, "no such topic".to_owned())),
        };
        let name = result.as_ref().map_or(name, |resolved| Some(resolved.name.to_string()));
        let topic_id = result.as_ref().map_or(topic_id, |resolved| resolved.topic.id);
        let (error_code, error_message) =
            result.err().map_or((0, None), |(code, message)| (code.0, Some(message)));
        delete_topics::DeletableTopicResult { name, topic_id, error_code, error_message }
    });
    let responses = join_all(deletions.collect::<Vec<_>>()).await;
    let throttle_time_ms = client.charge(QuotaKind::Mutations, 0);
    delete_topics::Response { responses, throttle_time_ms }
}

/// Handles a `CreatePartitions` request, which increases each topic to the requested partition
/// count.
pub(crate) async fn create_partitions(
    client: &Client,
    version: i16,
    request: create_partitions::Request,
) -> create_partitions::Response {
    let deadline = deadline(request.timeout_ms);
    let validate_only = request.validate_only;
    let mut results = Vec::new();
    let user = client.login.user();
    let requester = requester(client, &user, version >= 3);
    let duplicates = find_duplicates(request.topics.iter().map(|topic| topic.name.clone()));
    for topic in distinct(request.topics, |topic| topic.name.clone()) {
        let result = if duplicates.contains(&topic.name) {
            Err((ErrorCode::INVALID_REQUEST, "the request names the topic twice".to_owned()))
        } else {
            add_partitions(client, requester, &topic, validate_only, deadline).await
        };
        let (error_code, error_message) =
            result.err().map_or((0, None), |(code, message)| (code.0, Some(message)));
        results.push(create_partitions::TopicResult {
            name: topic.name,
            error_code,
            error_message,
        });
    }
    let throttle_time_ms = client.charge(QuotaKind::Mutations, 0);
    create_partitions::Response { results, throttle_time_ms }
}

async fn add_partitions(
    client: &Client,
    requester: Requester<'_>,
    topic: &create_partitions::Topic,
    validate_only: bool,
    deadline: Instant,
) -> Result<(), TopicRequestError> {
    let cluster = client.broker().cluster();
    let image = cluster.metadata();
    let resolved = client
        .authorize_topic(&image, &topic.name, uuid::Uuid::nil(), Operation::Alter)
        .map_err(|code| (code, format!("no topic {:?}", topic.name)))?;
    let current = resolved.topic.partition_count();
    let count =
        u32::try_from(topic.count).ok().filter(|count| *count > current).ok_or_else(|| {
            let message = format!(
                "{} partitions: topic {} has {current}, and the count can only increase",
                topic.count, resolved.name
            );
            (ErrorCode::INVALID_PARTITIONS, message)
        })?;
    let assignment = match &topic.assignments {
        Some(rows) => {
            let replicas = rows.iter().map(|row| broker_ids(&row.broker_ids));
            let assignment = ReplicaAssignment::new(replicas.collect::<Result<_, _>>()?);
            let factor = resolved.topic.replication_factor();
            assignment.check(&image, current..count, factor).map_err(invalid_assignment)?;
            Some(assignment)
        }
        None => None,
    };
    let change = GuardedChange::AddPartitions(resolved.name.clone());
    let admitted = client.broker().guard().admit_as_in_kafka(change, &client.permissions()).await;
    admitted.map_err(|error| mutation_error(requester, &error))?;
    if validate_only {
        return Ok(());
    }
    let result = client
        .broker()
        .add_partitions(requester, (&resolved.name, count), assignment, deadline)
        .await;
    result.map(drop).map_err(|error| mutation_error(requester, &error))
}
