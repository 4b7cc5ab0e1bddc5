//! `/v1/offsets`: the committed offsets of many groups in one request.

use super::topic::TimeParams;
use crate::auth::RequestPrincipal;
use crate::derives::IntoParams;
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use futures::{StreamExt, stream};
use protocol::api::{
    GroupOffset, IMPORT_OFFSETS_MAX, ImportMode, OffsetsImport, OffsetsImported, OffsetsPage,
    RefusedGroup,
};
use serde::Deserialize;
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::metadata::Image;
use server_core::security::{Operation, ResourceKind};
use std::collections::{BTreeMap, BTreeSet};

/// The groups of one import that are committed concurrently.
const CONCURRENT_GROUPS_MAX: usize = 64;

/// The page to return.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PageParams {
    /// The number of the page; 0 if missing.
    page: Option<u32>,
}

/// Returns the committed offsets of all groups, one coordinator per page.
#[openapi_macros::operation(
    get, path = "/v1/offsets", tag = "copies",
    params(PageParams),
    responses((status = 200, description = "The offsets that the caller may describe", body = OffsetsPage))
)]
pub(super) async fn export(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<PageParams>,
) -> Result<Json<OffsetsPage>, Error> {
    let mut page = state.broker.groups().export_offsets(query.page.unwrap_or(0)).await?;
    let image = state.broker.cluster().metadata();
    page.offsets.retain(|row| {
        let topic = image.topic_of(row.topic_id);
        topic.is_some_and(|(name, _)| principal.sees(ResourceKind::Topic, name.as_str()))
    });
    let hidden =
        page.offsets.extract_if(.., |row| !principal.sees(ResourceKind::Group, &row.group));
    page.hidden_groups =
        principal.hidden_count(hidden.map(|row| row.group).collect::<BTreeSet<_>>().len());
    Ok(Json(page))
}

/// Commits offsets of many groups. Each group succeeds or fails as a whole.
///
/// The caller needs `Read` on each group and topic. A partition that a member of the group owns is
/// refused.
#[openapi_macros::operation(
    put, path = "/v1/offsets", tag = "copies",
    params(TimeParams),
    request_body = OffsetsImport,
    responses((status = 200, description = "The groups that were refused", body = OffsetsImported))
)]
pub(super) async fn import(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(OffsetsImport { offsets, mode }): JsonBody<OffsetsImport>,
) -> Result<Json<OffsetsImported>, Error> {
    let image = state.broker.cluster().metadata();
    if offsets.len() > IMPORT_OFFSETS_MAX {
        let message = format!("a request imports at most {IMPORT_OFFSETS_MAX} offsets");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let deadline = state.deadline(query.timeout_ms)?;
    let mut groups: BTreeMap<String, Vec<GroupOffset>> = BTreeMap::new();
    for row in offsets {
        groups.entry(row.group.clone()).or_default().push(row);
    }
    let state = &state;
    let principal = &principal;
    let image = &*image;
    let imports = stream::iter(groups).map(|(group, rows)| async move {
        let import = async {
            let name = GroupName::new(&group)?;
            principal.check_group(Operation::Read, &group)?;
            // Skip the rows in a validation, because it runs before the topics are created and so
            // has no topic ids to check.
            let rows = if mode == ImportMode::Validate { Vec::new() } else { rows };
            check_topics(principal, image, &rows)?;
            state.broker.groups().import_offsets(name, (rows, mode), deadline).await
        };
        let error = import.await.err()?;
        Some(RefusedGroup { group, error_code: error.row().code, message: error.message })
    });
    let rejected = imports.in_any_order(CONCURRENT_GROUPS_MAX).filter_map(std::future::ready);
    Ok(Json(OffsetsImported { refused: rejected.collect().await }))
}

/// Checks that the caller may read the topics. A topic that it may not describe is reported as
/// unknown, without its name.
fn check_topics(
    principal: &RequestPrincipal,
    image: &Image,
    rows: &[GroupOffset],
) -> Result<(), Error> {
    rows.iter().try_for_each(|row| match image.topic_of(row.topic_id) {
        Some((name, _)) if principal.sees(ResourceKind::Topic, name.as_str()) => {
            principal.check_topics(Operation::Read, [name])
        }
        Some(_) | None => {
            Err(Error::new(ErrorKind::UnknownTopic, format!("no topic {}", row.topic_id)))
        }
    })
}
