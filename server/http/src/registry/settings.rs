//! `/config` and `/mode`. The routes without a subject apply to the whole registry.

use super::documents::{
    ChangedRegistryConfig, RegistryConfig, RegistryMode, check_other_fields, respond_outcome,
};
use super::request::{RegistryRequest, Reply};
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use serde::Deserialize;
use serde_json::Value;
use server_core::registry::{Change, Config, Level, Mode, RegistryErrorCode};
use std::collections::BTreeMap;

/// The settings to change.
#[derive(Deserialize, ToSchema)]
pub(super) struct NewRegistryConfig {
    /// `BACKWARD`, `FORWARD` or `FULL`, each also with `_TRANSITIVE`, or `NONE`.
    #[schema(example = "FULL")]
    compatibility: Option<String>,
    /// Whether every registration behaves as with `normalize=true`.
    normalize: Option<bool>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// The mode to set.
#[derive(Deserialize, ToSchema)]
pub(super) struct NewRegistryMode {
    /// `READWRITE`, `READONLY`, `READONLY_OVERRIDE` or `IMPORT`.
    #[serde(default)]
    #[schema(example = "READWRITE")]
    mode: String,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// Returns the subject in the path, or `None` for the whole registry.
fn scope(request: &RegistryRequest) -> Option<String> {
    request.subject().ok().map(str::to_owned)
}

/// Returns the default compatibility level.
#[openapi_macros::operation(
    get, path = "/config", tag = "schemas",
    params(
        ("defaultToGlobal" = Option<bool>, Query, description = "Whether to return the global value if there is no other, which this route always does"),
    ),
    responses((status = 200, description = "The settings", body = RegistryConfig))
)]
pub(super) async fn global_config(request: RegistryRequest) -> Reply {
    request.respond(&RegistryConfig::from(request.catalog().await?.config(None)))
}

/// Returns the compatibility level of a subject.
#[openapi_macros::operation(
    get, path = "/config/{subject}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("defaultToGlobal" = Option<bool>, Query, description = "Whether to return the global value if the subject has none"),
    ),
    responses((status = 200, description = "The settings", body = RegistryConfig))
)]
pub(super) async fn config(request: RegistryRequest) -> Reply {
    let catalog = request.catalog().await?;
    let subject = request.subject()?;
    if catalog.own_config(Some(subject)).is_none() && !request.flag("defaultToGlobal") {
        let message = format!("Subject '{subject}' has no compatibility level of its own");
        return Err(RegistryErrorCode::LevelNotSet.with(message).into());
    }
    request.respond(&RegistryConfig::from(catalog.config(Some(subject))))
}

/// Sets the default compatibility level.
#[openapi_macros::operation(
    put, path = "/config", tag = "schemas",
    request_body = NewRegistryConfig,
    responses((status = 200, description = "The changed settings", body = ChangedRegistryConfig))
)]
pub(super) async fn set_global_config(
    request: RegistryRequest,
    body: JsonBody<NewRegistryConfig>,
) -> Reply {
    set_config(request, body).await
}

/// Sets the compatibility level of a subject, which need not exist yet.
#[openapi_macros::operation(
    put, path = "/config/{subject}", tag = "schemas",
    params(("subject" = String, Path, description = "The subject")),
    request_body = NewRegistryConfig,
    responses((status = 200, description = "The changed settings", body = ChangedRegistryConfig))
)]
pub(super) async fn set_config(
    request: RegistryRequest,
    JsonBody(body): JsonBody<NewRegistryConfig>,
) -> Reply {
    check_other_fields(&body.others, &["compatibilityLevel"])?;
    // A read names the level differently, and its response may be sent back.
    let returned = body.others.get("compatibilityLevel").and_then(Value::as_str);
    let level = match body.compatibility.or(returned.map(str::to_owned)) {
        None if body.normalize.is_some() => None,
        name => Some(Level::parse(&name.unwrap_or_default())?),
    };
    let change = Change::SetConfig {
        subject: scope(&request),
        config: Config { level, normalize: body.normalize },
    };
    respond_outcome(&request, request.change(change).await?)
}

/// Resets the default compatibility level to `BACKWARD`.
#[openapi_macros::operation(
    delete, path = "/config", tag = "schemas",
    responses((status = 200, description = "The previous settings", body = RegistryConfig))
)]
pub(super) async fn reset_global_config(request: RegistryRequest) -> Reply {
    reset_config(request).await
}

/// Makes a subject follow the default compatibility level.
#[openapi_macros::operation(
    delete, path = "/config/{subject}", tag = "schemas",
    params(("subject" = String, Path, description = "The subject")),
    responses((status = 200, description = "The previous settings", body = RegistryConfig))
)]
pub(super) async fn reset_config(request: RegistryRequest) -> Reply {
    respond_outcome(
        &request,
        request.change(Change::ResetConfig { subject: scope(&request) }).await?,
    )
}

/// Returns the mode of the registry.
#[openapi_macros::operation(
    get, path = "/mode", tag = "schemas",
    params(
        ("defaultToGlobal" = Option<bool>, Query, description = "Whether to return the global value if there is no other, which this route always does"),
    ),
    responses((status = 200, description = "The mode", body = RegistryMode))
)]
pub(super) async fn global_mode(request: RegistryRequest) -> Reply {
    request.respond(&RegistryMode { mode: request.catalog().await?.mode(None) })
}

/// Returns the mode of a subject.
#[openapi_macros::operation(
    get, path = "/mode/{subject}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("defaultToGlobal" = Option<bool>, Query, description = "Whether to return the global value if the subject has none"),
    ),
    responses((status = 200, description = "The mode", body = RegistryMode))
)]
pub(super) async fn mode(request: RegistryRequest) -> Reply {
    let catalog = request.catalog().await?;
    let subject = request.subject()?;
    if catalog.own_mode(Some(subject)).is_none() && !request.flag("defaultToGlobal") {
        let message = format!("Subject '{subject}' has no mode of its own");
        return Err(RegistryErrorCode::ModeNotSet.with(message).into());
    }
    request.respond(&RegistryMode { mode: catalog.mode(Some(subject)) })
}

/// Sets the mode of the registry.
#[openapi_macros::operation(
    put, path = "/mode", tag = "schemas",
    params(("force" = Option<bool>, Query, description = "Whether an import may add to existing subjects")),
    request_body = NewRegistryMode,
    responses((status = 200, description = "The new mode", body = RegistryMode))
)]
pub(super) async fn set_global_mode(
    request: RegistryRequest,
    body: JsonBody<NewRegistryMode>,
) -> Reply {
    set_mode(request, body).await
}

/// Sets the mode of a subject, which need not exist yet.
#[openapi_macros::operation(
    put, path = "/mode/{subject}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("force" = Option<bool>, Query, description = "Whether an import may add to existing subjects"),
    ),
    request_body = NewRegistryMode,
    responses((status = 200, description = "The new mode", body = RegistryMode))
)]
pub(super) async fn set_mode(
    request: RegistryRequest,
    JsonBody(body): JsonBody<NewRegistryMode>,
) -> Reply {
    check_other_fields(&body.others, &[])?;
    let change = Change::SetMode {
        subject: scope(&request),
        mode: Mode::parse(&body.mode)?,
        force: request.flag("force"),
    };
    respond_outcome(&request, request.change(change).await?)
}

/// Resets the mode of the registry to `READWRITE`.
#[openapi_macros::operation(
    delete, path = "/mode", tag = "schemas",
    responses((status = 200, description = "The previous mode", body = RegistryMode))
)]
pub(super) async fn reset_global_mode(request: RegistryRequest) -> Reply {
    reset_mode(request).await
}

/// Makes a subject follow the mode of the registry.
#[openapi_macros::operation(
    delete, path = "/mode/{subject}", tag = "schemas",
    params(("subject" = String, Path, description = "The subject")),
    responses((status = 200, description = "The previous mode", body = RegistryMode))
)]
pub(super) async fn reset_mode(request: RegistryRequest) -> Reply {
    respond_outcome(&request, request.change(Change::ResetMode { subject: scope(&request) }).await?)
}
