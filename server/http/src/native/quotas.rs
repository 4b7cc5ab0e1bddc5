//! `/v1/quotas`: per-second limits on clients, and limits on the connection rate of an address.

use super::topic::TimeParams;
use crate::derives::ToSchema;
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::security::quota::{Quota, QuotaOwner};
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
        return Err(Error::new(ErrorKind::MalformedJson, format!("a quota has no field {name:?}")));
    }
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.access().set_quota(owner, quota, deadline).await?;
    Ok(list(State(state)).await)
}
