//! `/v3/clusters/{cluster}/topics/{topic}/configs`, `…/configs/{name}` and `…/configs:alter`.

use super::link::{Links, List};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{NamedPathParams, TopicPath};
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::TopicName;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use server_admin::GuardedChange;
use server_broker::{DeclaredSetting, SettingSource};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::settings::IgnoredSetting;
use server_core::strict_json::SettingText;
use std::collections::BTreeMap;

/// A setting's new value.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UpdateConfigRequest {
    /// The new value: a string, a number or a boolean. Null resets the setting to its default.
    // The field is required, because a request that has lost its body must not reset the setting.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(value_type = Option<String>, required)]
    value: Option<SettingText>,
}

/// A request to change several settings atomically.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AlterConfigBatchRequest {
    data: Vec<AlterOperation>,
    /// Not supported, because settings are validated only when they are applied.
    #[serde(default)]
    validate_only: bool,
}

/// A change to one setting.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AlterOperation {
    name: String,
    #[schema(value_type = Option<String>)]
    value: Option<SettingText>,
    #[serde(default)]
    operation: Operation,
}

/// The operation to apply to a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
enum Operation {
    /// Set the setting to the given value.
    #[default]
    Set,
    /// Reset the setting to its default.
    Delete,
}

fn config_resource(links: &Links, topic: &TopicName, setting: &DeclaredSetting) -> Value {
    let source = match setting.source {
        SettingSource::BuiltIn => "DEFAULT_CONFIG",
        SettingSource::Cluster => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        SettingSource::Own => "DYNAMIC_TOPIC_CONFIG",
    };
    let setting = &setting.view;
    let fields = json!({
        "topic_name": topic.as_str(),
        "name": setting.name,
        "value": setting.value,
        "is_default": setting.is_default,
        "is_read_only": false,
        "is_sensitive": false,
        "source": source,
        "synonyms": [],
    });
    let subpath = format!("/topics/{topic}/configs/{}", setting.name);
    links.resource("KafkaTopicConfig", &subpath, fields)
}

fn find_setting(
    state: &HttpState,
    topic: &TopicName,
    name: &str,
) -> Result<DeclaredSetting, Error> {
    let found = state
        .broker
        .cluster()
        .declared_settings(topic)?
        .into_iter()
        .find(|it| it.view.name == name);
    found.ok_or_else(|| {
        Error::new(ErrorKind::UnknownSetting, format!("topics have no setting {name:?}"))
    })
}

/// Lists a topic's settings.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/configs", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    responses((status = 200, description = "A KafkaTopicConfigList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
) -> Result<Json<List>, Error> {
    let settings = state.broker.cluster().declared_settings(&topic)?;
    let resources =
        settings.iter().map(|setting| config_resource(&links, &topic, setting)).collect::<Vec<_>>();
    Ok(Json(links.list("KafkaTopicConfigList", &format!("/topics/{topic}/configs"), resources)))
}

/// Returns one setting of a topic.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/configs/{name}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
        ("name" = String, Path, description = "The setting"),
    ),
    responses((status = 200, description = "A KafkaTopicConfig", body = Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    links: Links,
    path: NamedPathParams,
) -> Result<Json<Value>, Error> {
    let topic = path.topic()?;
    let setting = find_setting(&state, &topic, path.get("name")?)?;
    Ok(Json(config_resource(&links, &topic, &setting)))
}

/// Changes a setting.
#[openapi_macros::operation(
    put, path = "/v3/clusters/{cluster}/topics/{topic}/configs/{name}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
        ("name" = String, Path, description = "The setting"),
    ),
    request_body = UpdateConfigRequest,
    responses((status = 204, description = "The setting was changed"))
)]
pub(super) async fn set(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    _links: Links,
    path: NamedPathParams,
    JsonBody(change): JsonBody<UpdateConfigRequest>,
) -> Result<StatusCode, Error> {
    alter_setting(&state, &principal, &path, change.value.map(|SettingText(value)| value)).await
}

/// Resets a setting to its default.
#[openapi_macros::operation(
    delete, path = "/v3/clusters/{cluster}/topics/{topic}/configs/{name}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
        ("name" = String, Path, description = "The setting"),
    ),
    responses((status = 204, description = "The setting was reset to its default"))
)]
pub(super) async fn reset(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    _links: Links,
    path: NamedPathParams,
) -> Result<StatusCode, Error> {
    alter_setting(&state, &principal, &path, None).await
}

async fn alter_setting(
    state: &HttpState,
    principal: &RequestPrincipal,
    path: &NamedPathParams,
    value: Option<String>,
) -> Result<StatusCode, Error> {
    let topic = path.topic()?;
    let name = path.get("name")?;
    if IgnoredSetting::named(name).is_none() {
        find_setting(state, &topic, name)?;
    }
    let changes = BTreeMap::from([(name.to_owned(), value)]);
    apply(state, principal, &topic, changes).await
}

async fn apply(
    state: &HttpState,
    principal: &RequestPrincipal,
    topic: &TopicName,
    changes: BTreeMap<String, Option<String>>,
) -> Result<StatusCode, Error> {
    let change = GuardedChange::Settings(topic.clone(), changes.clone());
    state.broker.guard().admit_as_in_kafka(change, principal.permissions()).await?;
    state.broker.cluster().alter_topic(topic, changes, state.deadline(None)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Changes several settings atomically.
#[openapi_macros::operation(
    post, path = "/v3/clusters/{cluster}/topics/{topic}/configs:alter", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    request_body = AlterConfigBatchRequest,
    responses((status = 204, description = "The settings were changed"))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    _links: Links,
    TopicPath(topic): TopicPath,
    JsonBody(batch): JsonBody<AlterConfigBatchRequest>,
) -> Result<StatusCode, Error> {
    if batch.validate_only {
        let message = "validate_only is not supported for settings; omit it";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let mut changes = BTreeMap::new();
    for AlterOperation { name, value, operation } in batch.data {
        let value = match (operation, value) {
            (Operation::Delete, _) => None,
            (Operation::Set, Some(SettingText(value))) => Some(value),
            (Operation::Set, None) => {
                let message = format!("SET of {name} needs a value");
                return Err(Error::new(ErrorKind::InvalidSettings, message));
            }
        };
        if changes.insert(name.clone(), value).is_some() {
            let message = format!("data names {name} twice");
            return Err(Error::new(ErrorKind::InvalidSettings, message));
        }
    }
    apply(&state, &principal, &topic, changes).await.map_err(as_body_error)
}
