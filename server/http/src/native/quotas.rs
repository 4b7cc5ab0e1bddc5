//! `/v1/quotas`: per-second limits on clients, and limits on the connection rate of an address.

use super::topic::TimeParams;
use crate::derives::ToSchema;
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::QuotaLimit;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::security::quota::{Quota, QuotaKind, QuotaOwner};
use std::collections::BTreeMap;

/// A quota and the entity that it applies to. An entity without limits of its own falls back to a
/// more general quota.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub(super) struct OwnedQuota {
    #[serde(flatten)]
    owner: QuotaOwner,
    #[serde(flatten)]
    quota: Quota,
}

/// An [`OwnedQuota`] in a request. `deny_unknown_fields` does not work together with `flatten`.
#[derive(Debug, Deserialize)]
pub(super) struct QuotaRequest {
    #[serde(flatten)]
    owner: QuotaOwner,
    #[serde(flatten)]
    quota: Quota,
    #[serde(flatten)]
    unknown: BTreeMap<String, serde_json::Value>,
}

/// The quotas that are set in the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Quotas {
    /// The quotas, ordered by entity.
    quotas: Vec<OwnedQuota>,
}

/// Lists the quotas.
#[openapi_macros::operation(
    get, path = "/v1/quotas", tag = "security",
    responses((status = 200, description = "The quotas", body = Quotas))
)]
pub(super) async fn list(State(state): State<HttpState>) -> Json<Quotas> {
    let table = state.broker.access().table();
    let row =
        |(owner, quota): (&QuotaOwner, &Quota)| OwnedQuota { owner: owner.clone(), quota: *quota };
    Json(Quotas { quotas: table.quotas().map(row).collect() })
}

/// Sets the quota of an entity, or removes it if no limit is given.
#[openapi_macros::operation(
    put, path = "/v1/quotas", tag = "security",
    params(TimeParams),
    request_body = OwnedQuota,
    responses((status = 200, description = "All quotas after the change", body = Quotas))
)]
pub(super) async fn set(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(QuotaRequest { owner, quota, unknown }): JsonBody<QuotaRequest>,
) -> Result<Json<Quotas>, Error> {
    // A misspelled limit would otherwise remove the quota.
    if let Some(name) = unknown.keys().next() {
        return Err(unknown_field(name));
    }
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.access().set_quota(owner, quota, deadline).await?;
    Ok(list(State(state)).await)
}

/// Some limits of a quota. A limit that is `null` is removed, and one that is omitted is kept.
#[derive(Debug, Deserialize)]
pub(super) struct QuotaPatch {
    #[serde(flatten)]
    owner: QuotaOwner,
    #[serde(flatten)]
    limits: BTreeMap<String, Option<QuotaLimit>>,
}

/// Changes some limits of an entity, and keeps its others.
///
/// A limit that is `null` is removed. Concurrent changes of different limits all take effect.
#[openapi_macros::operation(
    patch, path = "/v1/quotas", tag = "security",
    params(TimeParams),
    request_body = OwnedQuota,
    responses((status = 200, description = "All quotas after the change", body = Quotas))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(QuotaPatch { owner, limits }): JsonBody<QuotaPatch>,
) -> Result<Json<Quotas>, Error> {
    let mut changes = Vec::new();
    for (name, limit) in limits {
        let kind = match name.as_str() {
            "produce_bytes_per_second" => QuotaKind::Produced,
            "fetch_bytes_per_second" => QuotaKind::Fetched,
            "request_percentage" => QuotaKind::Busy,
            "controller_mutation_rate" => QuotaKind::Mutations,
            "connection_creation_rate" => QuotaKind::Connections,
            _ => return Err(unknown_field(&name)),
        };
        changes.push((kind, limit));
    }
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.access().alter_quota(owner, changes, false, deadline).await?;
    Ok(list(State(state)).await)
}

fn unknown_field(name: &str) -> Error {
    Error::new(ErrorKind::MalformedJson, format!("a quota has no field {name:?}"))
}
