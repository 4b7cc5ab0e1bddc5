//! Changes of topic and group settings: `AlterConfigs` and `IncrementalAlterConfigs`.

use super::config_resources::{BROKER, GROUP, LIST, TOPIC, authorized_topic, setting_type};
use super::group_configs;
use super::topics::{TopicRequestError, admin_error, find_duplicates};
use crate::state::Client;
use protocol::kafka::{ErrorCode, alter_configs, incremental_alter_configs};
use server_admin::GuardedChange;
use server_broker::{DeclaredSetting, SettingSource};
use server_core::maps::CollectMap;
use server_core::metadata::settings::{self, IgnoredSetting, Setting};
use server_core::security::Operation;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for changing the settings of a resource.
const ALTER_TIMEOUT: Duration = Duration::from_secs(30);

/// The operations of `IncrementalAlterConfigs`.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Handles an `AlterConfigs` request. Settings that the request omits are reset to their defaults.
pub(crate) async fn alter(
    client: &Client,
    _: i16,
    request: alter_configs::Request,
) -> alter_configs::Response {
    let duplicates = find_duplicates(
        request.resources.iter().map(|it| (it.resource_type, it.resource_name.clone())),
    );
    let mut responses = Vec::new();
    for resource in request.resources {
        let alter_configs::Resource { resource_type, resource_name, configs } = resource;
        let result = async {
            check_unique_resource(&duplicates, resource_type, &resource_name)?;
            check_unique_settings(configs.iter().map(|config| &config.name))?;
            let current = current_settings(client, resource_type, &resource_name).await?;
            let mut changes: BTreeMap<String, Option<String>> =
                configs.into_iter().map(|config| (config.name, config.value)).collect_map();
            let omitted: Vec<String> = current
                .into_iter()
                .filter(|row| row.source == SettingSource::Own)
                .map(|row| row.view.name)
                .filter(|name| !changes.contains_key(name))
                .collect();
            changes.extend(omitted.iter().map(|name| (name.clone(), None)));
            apply_changes(
                client,
                resource_type,
                &resource_name,
                changes,
                &omitted,
                request.validate_only,
            )
            .await
        };
        let (error_code, error_message) =
            result.await.err().map_or((0, None), |(code, message)| (code.0, Some(message)));
        responses.push(alter_configs::ResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        });
    }
    alter_configs::Response { responses, ..Default::default() }
}

/// Handles an `IncrementalAlterConfigs` request.
pub(crate) async fn alter_incrementally(
    client: &Client,
    _: i16,
    request: incremental_alter_configs::Request,
) -> incremental_alter_configs::Response {
    let duplicates = find_duplicates(
        request.resources.iter().map(|it| (it.resource_type, it.resource_name.clone())),
    );
    let mut responses = Vec::new();
    for resource in request.resources {
        let incremental_alter_configs::AlterConfigsResource {
            resource_type,
            resource_name,
            configs,
        } = resource;
        let result = async {
            check_unique_resource(&duplicates, resource_type, &resource_name)?;
            check_unique_settings(configs.iter().map(|config| &config.name))?;
            let current = current_settings(client, resource_type, &resource_name).await?;
            let mut changes = BTreeMap::new();
            for config in configs {
                let value = value_after_change(&current, &config)?;
                changes.insert(config.name, value);
            }
            apply_changes(
                client,
                resource_type,
                &resource_name,
                changes,
                &[],
                request.validate_only,
            )
            .await
        };
        let (error_code, error_message) =
            result.await.err().map_or((0, None), |(code, message)| (code.0, Some(message)));
        responses.push(incremental_alter_configs::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        });
    }
    incremental_alter_configs::Response { responses, ..Default::default() }
}

/// Rejects a resource that the request lists more than once.
fn check_unique_resource(
    duplicates: &BTreeSet<(i8, String)>,
    kind: i8,
    name: &str,
) -> Result<(), TopicRequestError> {
    if duplicates.contains(&(kind, name.to_owned())) {
        return Err((ErrorCode::INVALID_REQUEST, format!("the request lists {name:?} twice")));
    }
    Ok(())
}

/// Rejects changes that name a setting more than once.
fn check_unique_settings<'a>(
    names: impl Iterator<Item = &'a String>,
) -> Result<(), TopicRequestError> {
    match find_duplicates(names).first() {
        Some(name) => {
            Err((ErrorCode::INVALID_REQUEST, format!("the request changes {name} twice")))
        }
        None => Ok(()),
    }
}

/// Returns the current settings of a resource, or an error if the client cannot change them.
async fn current_settings(
    client: &Client,
    kind: i8,
    name: &str,
) -> Result<Vec<DeclaredSetting>, TopicRequestError> {
    // The changes are computed from these settings, so old ones would undo a recent change.
    client.broker().guard().confirm_metadata().await.map_err(|error| admin_error(&error))?;
    if kind == GROUP {
        let views = group_configs::alterable_settings(client, name)?;
        return Ok(views.into_iter().map(DeclaredSetting::from).collect());
    }
    if kind != TOPIC {
        let message = match kind {
            BROKER => "the settings of a broker are read-only; configure it with its flags",
            _ => "only the settings of topics and share groups can be changed",
        };
        return Err((ErrorCode::INVALID_REQUEST, message.to_owned()));
    }
    let name = authorized_topic(client, name, Operation::AlterConfigs)?;
    client.broker().cluster().declared_settings(&name).map_err(|error| admin_error(&error))
}

/// Returns the value of a setting after a change, or `None` for the default.
fn value_after_change(
    current: &[DeclaredSetting],
    change: &incremental_alter_configs::AlterableConfig,
) -> Result<Option<String>, TopicRequestError> {
    let operand = change.value.clone().unwrap_or_default();
    let setting = current.iter().map(|row| &row.view).find(|row| row.name == change.name);
    let items = settings::list(setting.map_or("", |row| row.value.as_str()));
    let is_list = setting_type(&change.name, "") == LIST
        || IgnoredSetting::named(&change.name).is_some_and(IgnoredSetting::is_list);
    match change.config_operation {
        SET if change.value.is_none() => {
            Err((ErrorCode::INVALID_REQUEST, format!("{} has no value", change.name)))
        }
        SET => Ok(change.value.clone()),
        DELETE => Ok(None),
        APPEND | SUBTRACT if !is_list => {
            let message = format!("{} is not a list", change.name);
            Err((ErrorCode::INVALID_CONFIG, message))
        }
        APPEND => {
            let mut all: Vec<_> = items.collect();
            for item in settings::list(&operand) {
                if !all.contains(&item) {
                    all.push(item);
                }
            }
            Ok(Some(all.join(",")))
        }
        SUBTRACT => {
            let remaining =
                items.filter(|item| !settings::list(&operand).any(|removed| removed == *item));
            Ok(Some(remaining.collect::<Vec<_>>().join(",")))
        }
        other => Err((ErrorCode::INVALID_REQUEST, format!("unknown config operation {other}"))),
    }
}

/// Applies `changes`, of which those in `omitted` are resets that the request does not name.
async fn apply_changes(
    client: &Client,
    kind: i8,
    name: &str,
    mut changes: BTreeMap<String, Option<String>>,
    omitted: &[String],
    validate_only: bool,
) -> Result<(), TopicRequestError> {
    let deadline = Instant::now() + ALTER_TIMEOUT;
    if kind == GROUP {
        return group_configs::alter(client, name, changes, omitted, validate_only, deadline).await;
    }
    let name = authorized_topic(client, name, Operation::AlterConfigs)?;
    // Kafka lets a client reset a setting that does not exist.
    changes.retain(|name, value| {
        value.is_some() || Setting::named(name).is_ok() || IgnoredSetting::named(name).is_some()
    });
    let change = GuardedChange::Settings(name.clone(), changes.clone());
    let guard = client.broker().guard().admit_as_in_kafka(change, &client.permissions()).await;
    guard.map_err(|error| admin_error(&error))?;
    if validate_only {
        let result = client.broker().cluster().check_topic_changes(&name, &changes);
        return result.map_err(|error| admin_error(&error));
    }
    let result = client.broker().cluster().alter_topic(&name, changes, deadline).await;
    result.map_err(|error| admin_error(&error))
}
