//! Settings of topics, and what tools ask of brokers: `DescribeConfigs`, `AlterConfigs`, `IncrementalAlterConfigs`.

use super::lookup;
use super::state::Client;
use super::topics::{Refused, SOURCE_DEFAULT, SOURCE_TOPIC, refused};
use super::unneeded_settings;
use crate::metadata::settings::Setting;
use crate::security::Operation;
use protocol::TopicName;
use protocol::api::SettingView;
use protocol::kafka::describe_configs::{ConfigsResult, ResourceResult, Synonym};
use protocol::kafka::{ErrorCode, alter_configs, describe_configs, incremental_alter_configs};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A topic, as a resource.
const TOPIC: i8 = 2;
/// A broker, as a resource.
const BROKER: i8 = 4;
/// Where a setting of a broker comes from: it was set when it started.
const SOURCE_STATIC: i8 = 4;
/// How long a change may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// The types of settings, as Kafka numbers them.
const BOOLEAN: i8 = 1;
const TEXT: i8 = 2;
const INTEGER: i8 = 3;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

/// What a change does to a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Answers `DescribeConfigs`.
pub(super) async fn describe(
    client: &Client,
    _: i16,
    request: describe_configs::Request,
) -> describe_configs::Response {
    let (synonyms, documentation) = (request.include_synonyms, request.include_documentation);
    let results = request.resources.into_iter().map(|resource| {
        let settings = match resource.resource_type {
            TOPIC => topic_settings(client, &resource.resource_name),
            BROKER => broker_settings(client, &resource.resource_name),
            kind => {
                Err((ErrorCode::INVALID_REQUEST, format!("there are no settings of type {kind}")))
            }
        };
        let (error_code, error_message) = match &settings {
            Ok(_) => (0, None),
            Err((code, message)) => (code.0, Some(message.clone())),
        };
        let wanted = |row: &ResourceResult| {
            let keys = resource.configuration_keys.as_ref();
            keys.is_none_or(|keys| keys.is_empty() || keys.contains(&row.name))
        };
        let mut configs: Vec<ResourceResult> = settings.unwrap_or_default();
        configs.retain(wanted);
        for row in &mut configs {
            if !synonyms {
                row.synonyms.clear();
            }
            if !documentation {
                row.documentation = None;
            }
        }
        ConfigsResult {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs,
        }
    });
    describe_configs::Response { results: results.collect(), ..Default::default() }
}

fn topic_settings(client: &Client, name: &str) -> Result<Vec<ResourceResult>, Refused> {
    let name = topic_name(client, name, Operation::DescribeConfigs)?;
    let settings = client.broker().cluster().settings(&name).map_err(|error| refused(&error))?;
    let row = |setting: SettingView| {
        let source = if setting.is_default { SOURCE_DEFAULT } else { SOURCE_TOPIC };
        let mut synonyms = vec![Synonym {
            name: setting.name.clone(),
            value: Some(setting.default),
            source: SOURCE_DEFAULT,
        }];
        if !setting.is_default {
            let value = Some(setting.value.clone());
            synonyms.insert(0, Synonym { name: setting.name.clone(), value, source });
        }
        ResourceResult {
            config_type: type_of(&setting.name, &setting.value),
            name: setting.name,
            value: Some(setting.value),
            config_source: source,
            synonyms,
            documentation: Some(setting.documentation),
            ..ResourceResult::default()
        }
    };
    Ok(settings.into_iter().map(row).collect())
}

fn topic_name(client: &Client, name: &str, operation: Operation) -> Result<TopicName, Refused> {
    if let Err(invalid) = TopicName::new(name) {
        return Err((ErrorCode::INVALID_TOPIC_EXCEPTION, invalid.message));
    }
    let image = client.broker().cluster().metadata();
    let named = client.topic(&image, (name, uuid::Uuid::nil()), operation);
    named.map(|named| named.name).map_err(|code| (code, format!("no topic {name:?}")))
}

fn type_of(name: &str, value: &str) -> i8 {
    match name {
        "cleanup.policy" => LIST,
        "min.cleanable.dirty.ratio" => DOUBLE,
        "segment.bytes" | "max.message.bytes" | "min.insync.replicas" => INTEGER,
        _ if value.parse::<i64>().is_ok() => LONG,
        _ => TEXT,
    }
}

/// What tools look for on a broker: the defaults of new topics, under Kafka's names. They cannot be changed here.
fn broker_settings(client: &Client, name: &str) -> Result<Vec<ResourceResult>, Refused> {
    if let Err(error) = client.check_cluster(Operation::DescribeConfigs) {
        return Err((error, "not allowed to see the settings of brokers".to_owned()));
    }
    let me = lookup::node_id(client.id()).to_string();
    if !name.is_empty() && name != me {
        let message = format!("this is broker {me}: ask broker {name} for its settings");
        return Err((ErrorCode::INVALID_REQUEST, message));
    }
    let config = client.broker().cluster().config();
    let default = |name: &str| {
        let default = || Setting::named(name).map_or("", |setting| setting.default).to_owned();
        config.new_topic_settings.0.get(name).cloned().unwrap_or_else(default)
    };
    let auto_create = client.state.options.auto_create_topics.to_string();
    let rows = [
        ("auto.create.topics.enable", auto_create, BOOLEAN),
        ("broker.id", me, INTEGER),
        ("compression.type", default("compression.type"), TEXT),
        ("delete.topic.enable", "true".to_owned(), BOOLEAN),
        ("log.cleanup.policy", default("cleanup.policy"), LIST),
        ("log.message.timestamp.type", default("message.timestamp.type"), TEXT),
        ("log.retention.bytes", default("retention.bytes"), LONG),
        ("log.retention.ms", default("retention.ms"), LONG),
        ("message.max.bytes", default("max.message.bytes"), INTEGER),
        ("min.insync.replicas", default("min.insync.replicas"), INTEGER),
        ("num.partitions", config.new_topic_partitions.to_string(), INTEGER),
    ];
    let row = |(name, value, config_type): (&str, String, i8)| ResourceResult {
        name: name.to_owned(),
        value: Some(value),
        read_only: true,
        config_source: SOURCE_STATIC,
        config_type,
        ..ResourceResult::default()
    };
    Ok(rows.into_iter().map(row).collect())
}

/// Answers `AlterConfigs`: what the request does not name gets its default again.
pub(super) async fn alter(
    client: &Client,
    _: i16,
    request: alter_configs::Request,
) -> alter_configs::Response {
    let mut responses = Vec::new();
    for resource in request.resources {
        let alter_configs::Resource { resource_type, resource_name, configs } = resource;
        let altered = async {
            let now = now(client, resource_type, &resource_name)?;
            let mut changes: BTreeMap<String, Option<String>> =
                now.into_iter().filter(|row| !row.is_default).map(|row| (row.name, None)).collect();
            changes.extend(configs.into_iter().map(|config| (config.name, config.value)));
            apply(client, &resource_name, changes, request.validate_only).await
        };
        let (error_code, error_message) =
            altered.await.err().map_or((0, None), |(code, message)| (code.0, Some(message)));
        responses.push(alter_configs::ResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        });
    }
    alter_configs::Response { responses, ..Default::default() }
}

/// Answers `IncrementalAlterConfigs`.
pub(super) async fn alter_incrementally(
    client: &Client,
    _: i16,
    request: incremental_alter_configs::Request,
) -> incremental_alter_configs::Response {
    let mut responses = Vec::new();
    for resource in request.resources {
        let incremental_alter_configs::AlterConfigsResource {
            resource_type,
            resource_name,
            configs,
        } = resource;
        let altered = async {
            let now = now(client, resource_type, &resource_name)?;
            let mut changes = BTreeMap::new();
            for config in configs {
                let value = changed(&now, &config)?;
                if changes.contains_key(&config.name) {
                    let message = format!("the request changes {} twice", config.name);
                    return Err((ErrorCode::INVALID_REQUEST, message));
                }
                changes.insert(config.name, value);
            }
            apply(client, &resource_name, changes, request.validate_only).await
        };
        let (error_code, error_message) =
            altered.await.err().map_or((0, None), |(code, message)| (code.0, Some(message)));
        responses.push(incremental_alter_configs::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        });
    }
    incremental_alter_configs::Response { responses, ..Default::default() }
}

/// The settings of a resource that can be changed.
fn now(client: &Client, kind: i8, name: &str) -> Result<Vec<SettingView>, Refused> {
    if kind != TOPIC {
        let message = "only the settings of topics can be changed; those of a broker are its flags";
        return Err((ErrorCode::INVALID_REQUEST, message.to_owned()));
    }
    let name = topic_name(client, name, Operation::AlterConfigs)?;
    client.broker().cluster().settings(&name).map_err(|error| refused(&error))
}

/// The value of a setting after a change; none is the default.
fn changed(
    now: &[SettingView],
    change: &incremental_alter_configs::AlterableConfig,
) -> Result<Option<String>, Refused> {
    let given = change.value.clone().unwrap_or_default();
    let present = now.iter().find(|row| row.name == change.name);
    let items = || {
        let value = present.map_or("", |row| row.value.as_str());
        value.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    match change.config_operation {
        SET if change.value.is_none() => {
            Err((ErrorCode::INVALID_REQUEST, format!("{} has no value", change.name)))
        }
        SET => Ok(change.value.clone()),
        DELETE => Ok(None),
        APPEND | SUBTRACT if type_of(&change.name, "") != LIST => {
            let message = format!("{} is not a list", change.name);
            Err((ErrorCode::INVALID_CONFIG, message))
        }
        APPEND => {
            let mut items = items();
            let more = given.split(',').map(str::to_owned).filter(|item| !items.contains(item));
            let more: Vec<String> = more.collect();
            items.extend(more);
            Ok(Some(items.join(",")))
        }
        SUBTRACT => {
            let mut items = items();
            items.retain(|item| !given.split(',').any(|gone| gone == item));
            Ok(Some(items.join(",")))
        }
        other => Err((ErrorCode::INVALID_REQUEST, format!("there is no operation {other}"))),
    }
}

async fn apply(
    client: &Client,
    name: &str,
    changes: BTreeMap<String, Option<String>>,
    validate_only: bool,
) -> Result<(), Refused> {
    let name = topic_name(client, name, Operation::AlterConfigs)?;
    let changes =
        unneeded_settings::left_of(changes).map_err(|why| (ErrorCode::INVALID_CONFIG, why))?;
    let invalid = |error: &crate::error::Error| (ErrorCode::INVALID_CONFIG, error.message.clone());
    let each = changes.iter().map(|(name, value)| (name, value.as_ref()));
    crate::metadata::settings::check(each).map_err(|error| invalid(&error))?;
    if validate_only {
        return Ok(());
    }
    let altered =
        client.broker().cluster().alter_topic(&name, changes, Instant::now() + PATIENCE).await;
    altered.map_err(|error| refused(&error))
}
