//! `GET /v1/transactions`, `GET /v1/transactions/{id}` and `POST /v1/transactions/{id}/abort`: the
//! state of transactional ids.

use crate::auth::RequestPrincipal;
use crate::derives::IntoParams;
use crate::extract::{NamedPathParams, QueryParams};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::{TransactionPage, TransactionState, TransactionSummary, TransactionView};
use serde::Deserialize;
use server_broker::{LISTED_TRANSACTIONS_MAX, TransactionFilter};
use server_core::error::{Error, ErrorKind};
use server_core::security::ResourceKind;
use server_core::transaction::TransactionalId;

/// The query parameters of a list of transactional ids. An id is listed if it meets all given
/// conditions.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TransactionListParams {
    /// The states to list, separated by commas: `empty`, `open`, `committing`, `aborting`,
    /// `committed` or `aborted`. Defaults to all.
    #[param(example = "open,committing")]
    state: Option<String>,
    /// List only the ids that begin with this text.
    prefix: Option<String>,
    /// List only the ids whose transaction has been active for at least this long, in milliseconds.
    #[param(minimum = 0)]
    min_age_ms: Option<u64>,
    /// List the ids after this one: the `next` of the previous page.
    after: Option<String>,
    /// Maximum number of ids to return. Defaults to 1000.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

/// Lists the transactional ids that the caller may describe.
#[openapi_macros::operation(
    get, path = "/v1/transactions", tag = "transactions",
    params(TransactionListParams),
    responses((status = 200, description = "One page of ids", body = TransactionPage))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<TransactionListParams>,
) -> Result<Json<TransactionPage>, Error> {
    let limit = query.limit.unwrap_or(LISTED_TRANSACTIONS_MAX);
    if !(1..=LISTED_TRANSACTIONS_MAX).contains(&limit) {
        let message = format!("limit {limit}: must be from 1 to {LISTED_TRANSACTIONS_MAX}");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let states = parse_states(query.state.as_deref().unwrap_or_default())?;
    let mut transactions: Vec<TransactionSummary> = Vec::new();
    if !principal.sees_any(ResourceKind::TransactionalId) {
        return Ok(Json(TransactionPage { transactions, next: None }));
    }
    let is_visible = |summary: &TransactionSummary| {
        principal.sees(ResourceKind::TransactionalId, &summary.transactional_id)
    };
    let mut after = query.after;
    let mut scan_limit = limit;
    // The cursor is an id, so the scan continues until it can end on one that the caller may see.
    loop {
        let filter = TransactionFilter {
            states: states.clone(),
            prefix: query.prefix.clone().unwrap_or_default(),
            age_min_ms: query.min_age_ms,
            after,
            limit: scan_limit,
        };
        let page = state.broker.transactions().list(filter).await?;
        transactions.extend(page.transactions.into_iter().filter(is_visible));
        if page.next.is_none() || transactions.len() >= limit {
            let has_more = page.next.is_some() || transactions.len() > limit;
            transactions.truncate(limit);
            let last = transactions.last().filter(|_| has_more);
            let next = last.map(|summary| summary.transactional_id.clone());
            return Ok(Json(TransactionPage { transactions, next }));
        }
        (after, scan_limit) = (page.next, LISTED_TRANSACTIONS_MAX);
    }
}

/// Describes a transactional id and its active transaction.
#[openapi_macros::operation(
    get, path = "/v1/transactions/{id}", tag = "transactions",
    params(("id" = String, Path, description = "The transactional id")),
    responses((status = 200, description = "The id and its latest transaction", body = TransactionView))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    params: NamedPathParams,
) -> Result<Json<TransactionView>, Error> {
    let id = TransactionalId::new(params.get("id")?)?;
    let view = state.broker.transactions().describe(&id).await?;
    Ok(Json(visible_view(&principal, view)))
}

/// The query parameters of an abort.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct AbortParams {
    /// The `started_at_ms` of the transaction to abort. The request fails with 409 if its producer
    /// has begun another one since.
    started_at_ms: Option<i64>,
}

/// Aborts the open transaction of a transactional id.
///
/// Its producer can no longer commit it. Fails with 409 if no transaction is open.
#[openapi_macros::operation(
    post, path = "/v1/transactions/{id}/abort", tag = "transactions",
    params(("id" = String, Path, description = "The transactional id"), AbortParams),
    responses((status = 200, description = "The transaction is aborted", body = TransactionView))
)]
pub(super) async fn abort(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    params: NamedPathParams,
    QueryParams(query): QueryParams<AbortParams>,
) -> Result<Json<TransactionView>, Error> {
    let id = TransactionalId::new(params.get("id")?)?;
    let view = state.broker.transactions().abort(&id, query.started_at_ms).await?;
    Ok(Json(visible_view(&principal, view)))
}

/// Removes the partitions of the topics that the caller may not describe.
fn visible_view(principal: &RequestPrincipal, mut view: TransactionView) -> TransactionView {
    view.partitions.retain(|partition| principal.sees(ResourceKind::Topic, &partition.topic));
    view
}

/// Parses a list of states, without duplicates.
fn parse_states(list: &str) -> Result<Vec<TransactionState>, Error> {
    let parse = |name: &str| {
        name.parse::<TransactionState>().map_err(|reason| {
            Error::new(ErrorKind::InvalidRequest, format!("state {name:?}: {reason}"))
        })
    };
    let names = list.split(',').filter(|name| !name.is_empty());
    let mut states = names.map(parse).collect::<Result<Vec<_>, _>>()?;
    states.sort_unstable();
    states.dedup();
    Ok(states)
}
