//! `DescribeConfigs` and `ListConfigResources`: read the settings of topics, brokers and groups.

use super::config_sources::{
    SOURCE_DEFAULT, SOURCE_GROUP, SOURCE_STATIC, SOURCE_TOPIC, config_source,
};
use super::group_configs::queue_settings;
use super::groups::consumer_heartbeat::HEARTBEAT_INTERVAL;
use super::topics::{TopicRequestError, admin_error};
use crate::lookup;
use crate::state::Client;
use protocol::TopicName;
use protocol::kafka::describe_configs::{ConfigsResult, ResourceResult, Synonym};
use protocol::kafka::{ErrorCode, describe_configs, list_config_resources};
use server_broker::DeclaredSetting;
use server_core::coordinator::limits::SESSION_TIMEOUT_MS;
use server_core::metadata::settings::Setting;
use server_core::queue::{QUEUE_SETTINGS, SettingType};
use server_core::security::{Operation, ResourceKind};

/// Resource types, as numbered in the Kafka protocol.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// Config value types, as numbered in the Kafka protocol.
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INTEGER: i8 = 3;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
pub(crate) const LIST: i8 = 7;

/// The broker settings that hold the defaults of new topics, each with the name of its topic
/// setting.
const TOPIC_DEFAULTS: &[(&str, &str)] = &[
    ("compression.type", "compression.type"),
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    ("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.message.timestamp.after.max.ms", "message.timestamp.after.max.ms"),
    ("log.message.timestamp.before.max.ms", "message.timestamp.before.max.ms"),
    ("log.message.timestamp.type", "message.timestamp.type"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
    ("log.roll.ms", "segment.ms"),
    ("message.max.bytes", "max.message.bytes"),
    ("min.insync.replicas", "min.insync.replicas"),
];

/// Handles a `DescribeConfigs` request.
pub(crate) async fn describe(
    client: &Client,
    _: i16,
    request: describe_configs::Request,
) -> describe_configs::Response {
    let synonyms = request.include_synonyms;
    let documentation = request.include_documentation;
    let results = request.resources.into_iter().map(|resource| {
        let settings = match resource.resource_type {
            TOPIC => topic_settings(client, &resource.resource_name),
            BROKER => broker_settings(client, &resource.resource_name),
            GROUP => group_settings(client, &resource.resource_name),
            kind => {
                Err((ErrorCode::INVALID_REQUEST, format!("resource type {kind} has no settings")))
            }
        };
        let (error_code, error_message) = match &settings {
            Ok(_) => (0, None),
            Err((code, message)) => (code.0, Some(message.clone())),
        };
        let is_requested = |row: &ResourceResult| {
            let keys = resource.configuration_keys.as_ref();
            keys.is_none_or(|keys| keys.is_empty() || keys.contains(&row.name))
        };
        let mut configs: Vec<ResourceResult> = settings.unwrap_or_default();
        configs.retain(is_requested);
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

fn topic_settings(client: &Client, name: &str) -> Result<Vec<ResourceResult>, TopicRequestError> {
    let name = authorized_topic(client, name, Operation::DescribeConfigs)?;
    let settings =
        client.broker().cluster().declared_settings(&name).map_err(|error| admin_error(&error))?;
    Ok(settings.into_iter().map(|setting| alterable_setting(setting, SOURCE_TOPIC)).collect())
}

/// Converts a setting of a resource whose own values have the config source `own`.
fn alterable_setting(setting: DeclaredSetting, own: i8) -> ResourceResult {
    let (source, setting) = (config_source(setting.source, own), setting.view);
    let mut synonyms = vec![Synonym {
        name: setting.name.clone(),
        value: Some(if setting.is_default { setting.value.clone() } else { setting.default }),
        source: SOURCE_DEFAULT,
    }];
    if !setting.is_default {
        let value = Some(setting.value.clone());
        synonyms.insert(0, Synonym { name: setting.name.clone(), value, source });
    }
    ResourceResult {
        config_type: setting_type(&setting.name, &setting.value),
        name: setting.name,
        value: Some(setting.value),
        config_source: source,
        synonyms,
        documentation: Some(setting.documentation),
        ..ResourceResult::default()
    }
}

/// Returns the name of an existing topic on which the client may perform `operation`.
pub(crate) fn authorized_topic(
    client: &Client,
    name: &str,
    operation: Operation,
) -> Result<TopicName, TopicRequestError> {
    if let Err(invalid) = TopicName::new(name) {
        return Err((ErrorCode::INVALID_TOPIC_EXCEPTION, invalid.message));
    }
    let image = client.broker().cluster().metadata();
    let resolved = client.authorize_topic(&image, name, uuid::Uuid::nil(), operation);
    resolved.map(|resolved| resolved.name).map_err(|code| (code, format!("no topic {name:?}")))
}

/// Returns the type of a topic setting, given its name and value.
pub(crate) fn setting_type(name: &str, value: &str) -> i8 {
    match name {
        "cleanup.policy" => LIST,
        "min.cleanable.dirty.ratio" => DOUBLE,
        "segment.bytes"
        | "max.message.bytes"
        | "max.decompressed.message.bytes"
        | "min.insync.replicas" => INTEGER,
        _ if matches!(value, "true" | "false") && name != "leader.rack" => BOOLEAN,
        _ if name != "leader.rack" && value.parse::<i64>().is_ok() => LONG,
        _ => STRING,
    }
}

/// Returns the read-only settings of this broker, or for an empty name those that all brokers
/// share.
fn broker_settings(client: &Client, name: &str) -> Result<Vec<ResourceResult>, TopicRequestError> {
    if let Err(error) = client.check_cluster(Operation::DescribeConfigs) {
        return Err((error, "not allowed to describe broker settings".to_owned()));
    }
    let broker_id = lookup::node_id(client.id()).to_string();
    if !name.is_empty() && name != broker_id {
        let message = format!(
            "this is broker {broker_id}; request the settings of broker {name} from that broker"
        );
        return Err((ErrorCode::INVALID_REQUEST, message));
    }
    let cluster = client.broker().cluster();
    let config = cluster.config();
    let image = cluster.metadata();
    let auto_create = client.state.options.auto_create_topics.to_string();
    let mut rows = vec![
        ("auto.create.topics.enable", Some(auto_create), BOOLEAN),
        ("broker.id", Some(broker_id.clone()), INTEGER),
        (
            "default.replication.factor",
            Some(client.broker().census().default_replication_factor().to_string()),
            INTEGER,
        ),
        ("delete.topic.enable", Some("true".to_owned()), BOOLEAN),
        ("num.partitions", Some(config.new_topic_partitions.to_string()), INTEGER),
    ];
    for (broker_name, topic_name) in TOPIC_DEFAULTS {
        let Ok(setting) = Setting::named(topic_name) else { continue };
        let configured = config.new_topic_settings.0.get(*topic_name);
        let value = configured.and_then(|value| setting.canonical(value).ok());
        let value = value.unwrap_or_else(|| setting.default.to_owned());
        rows.push((broker_name, Some(value), setting_type(topic_name, setting.default)));
    }
    if !name.is_empty() {
        let listeners = client.broker().cluster().kafka_listeners().iter();
        let listeners: Vec<String> = listeners
            .map(|(name, address)| format!("{}://{address}", name.to_uppercase()))
            .collect();
        let rack = image.broker(client.id()).and_then(|broker| broker.rack.clone());
        rows.extend([
            ("advertised.listeners", Some(listeners.join(",")), LIST),
            ("broker.rack", rack, STRING),
            ("log.dirs", Some(super::cluster::LOG_DIR.to_owned()), LIST),
            ("log.segment.bytes", Some(config.segment_bytes.to_string()), INTEGER),
            ("node.id", Some(broker_id), INTEGER),
        ]);
    }
    rows.sort_unstable();
    let to_result =
        |(name, value, config_type)| read_only_setting(name, value, config_type, SOURCE_STATIC);
    Ok(rows.into_iter().map(to_result).collect())
}

/// Returns the settings of a group, which need not exist: the read-only ones for
/// `group.protocol=consumer`, and those of a share group.
fn group_settings(client: &Client, name: &str) -> Result<Vec<ResourceResult>, TopicRequestError> {
    if name.is_empty() {
        return Err((ErrorCode::INVALID_REQUEST, "the group name is empty".to_owned()));
    }
    client
        .authorize_group(name, Operation::DescribeConfigs)
        .map_err(|code| (code, format!("cannot describe the settings of group {name:?}")))?;
    let rows = [
        ("consumer.heartbeat.interval.ms", HEARTBEAT_INTERVAL.as_millis().to_string()),
        ("consumer.session.timeout.ms", SESSION_TIMEOUT_MS.to_string()),
    ];
    let mut rows = Vec::from(
        rows.map(|(name, value)| read_only_setting(name, Some(value), INTEGER, SOURCE_DEFAULT)),
    );
    let cluster = client.broker().cluster();
    cluster.check_caught_up().map_err(|error| admin_error(&error))?;
    let image = cluster.metadata();
    for (view, setting) in queue_settings(&image, name).into_iter().zip(QUEUE_SETTINGS) {
        let is_topic = matches!(setting.kind, SettingType::Topic) && !view.value.is_empty();
        if is_topic && !client.may_describe(ResourceKind::Topic, &view.value) {
            let hidden = read_only_setting(&view.name, None, STRING, SOURCE_GROUP);
            rows.push(ResourceResult { is_sensitive: true, read_only: false, ..hidden });
            continue;
        }
        let config_type = match setting.kind {
            SettingType::Number(_) => INTEGER,
            SettingType::Boolean => BOOLEAN,
            SettingType::Topic | SettingType::InitialOffset | SettingType::Fixed => STRING,
        };
        rows.push(ResourceResult { config_type, ..alterable_setting(view.into(), SOURCE_GROUP) });
    }
    Ok(rows)
}

fn read_only_setting(
    name: &str,
    value: Option<String>,
    config_type: i8,
    source: i8,
) -> ResourceResult {
    ResourceResult {
        name: name.to_owned(),
        value,
        read_only: true,
        config_source: source,
        config_type,
        ..ResourceResult::default()
    }
}

/// Handles `ListConfigResources`. As in Kafka, it lists only those groups that override a setting.
pub(crate) async fn list(
    client: &Client,
    version: i16,
    request: list_config_resources::Request,
) -> list_config_resources::Response {
    use list_config_resources::{ConfigResource, Response};
    let error_response = |error: ErrorCode| Response { error_code: error.0, ..Response::default() };
    if let Err(error) = client.check_cluster(Operation::DescribeConfigs) {
        return error_response(error);
    }
    let types = request.resource_types;
    if !types
        .iter()
        .all(|kind| [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP].contains(kind))
    {
        return error_response(ErrorCode::UNSUPPORTED_VERSION);
    }
    let is_requested = |kind| version > 0 && (types.is_empty() || types.contains(&kind));
    let image = client.broker().cluster().metadata();
    let mut config_resources = Vec::new();
    let mut add = |resource_type, resource_name| {
        config_resources.push(ConfigResource { resource_name, resource_type });
    };
    if is_requested(BROKER) {
        client.brokers(&image).iter().for_each(|broker| add(BROKER, broker.node.to_string()));
    }
    if is_requested(TOPIC) {
        let names = image.topics().map(|(name, _)| name.to_string());
        names
            .filter(|name| client.may_describe(ResourceKind::Topic, name))
            .for_each(|name| add(TOPIC, name));
    }
    if is_requested(GROUP) {
        image
            .queues()
            .filter(|queue| !queue.settings.overrides().is_empty())
            .filter(|queue| client.may_describe(ResourceKind::Group, &queue.name))
            .for_each(|queue| add(GROUP, queue.name.clone()));
    }
    Response { config_resources, ..Response::default() }
}
