//! `GET /v1/permissions`: the operations that the caller may perform.

use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use server_broker::LoginPolicy;
use server_core::security::Operation::{
    self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};

const CLUSTER_OPERATIONS: &[Operation] = &[Create, Alter, Describe, DescribeConfigs, AlterConfigs];
const TOPIC_OPERATIONS: &[Operation] =
    &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
const GROUP_OPERATIONS: &[Operation] = &[Read, Delete, Describe];
const TRANSACTIONAL_ID_OPERATIONS: &[Operation] = &[Write, Describe];

/// The resources to check besides the cluster.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PermissionsParams {
    /// The name of a topic. The topic does not have to exist.
    topic: Option<String>,
    /// The name of a consumer group. The group does not have to exist.
    group: Option<String>,
    /// A transactional id. The id does not have to exist.
    transactional_id: Option<String>,
}

/// The operations that the caller may perform.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct CallerPermissions {
    /// The name of the authenticated user, or null if the caller is anonymous.
    user: Option<String>,
    /// The operations that are allowed on the cluster.
    cluster: Vec<Operation>,
    /// The operations that are allowed on at least one topic name.
    any_topic: Vec<Operation>,
    /// The operations that are allowed on the topic that the query names, or null if it names none.
    topic: Option<Vec<Operation>>,
    /// The operations that are allowed on the group that the query names, or null if it names none.
    group: Option<Vec<Operation>>,
    /// The operations that are allowed on at least one transactional id. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    any_transactional_id: Vec<Operation>,
    /// The operations that are allowed on the transactional id that the query names. Absent if it
    /// names none.
    #[serde(skip_serializing_if = "Option::is_none")]
    transactional_id: Option<Vec<Operation>>,
}

/// Lists the operations that the caller may perform.
///
/// The response depends only on the caller's ACLs, so it does not reveal whether a topic or a group
/// exists.
#[openapi_macros::operation(
    get, path = "/v1/permissions", tag = "security", params(PermissionsParams),
    responses((status = 200, description = "The caller's permissions", body = CallerPermissions))
)]
pub(super) async fn caller_permissions(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<PermissionsParams>,
) -> Json<CallerPermissions> {
    let may_on_topic = |operation, topic: &str| {
        if operation == Create {
            principal.check_create(topic).is_ok()
        } else {
            principal.check_topic(operation, topic).is_ok()
        }
    };
    let may_on_any_topic = |operation| {
        principal.check_any_topic(operation).is_ok()
            || (operation == Create && principal.may_cluster(Create))
    };
    let may_on_group = |operation, group: &str| principal.check_group(operation, group).is_ok();
    let user = &principal.identity.user;
    let is_anonymous = state.broker.access().policy() == LoginPolicy::Open || user.is_anonymous();
    Json(CallerPermissions {
        user: (!is_anonymous).then(|| user.to_string()),
        cluster: allowed(CLUSTER_OPERATIONS, |operation| principal.may_cluster(operation)),
        any_topic: allowed(TOPIC_OPERATIONS, may_on_any_topic),
        topic: query
            .topic
            .map(|topic| allowed(TOPIC_OPERATIONS, |operation| may_on_topic(operation, &topic))),
        group: query
            .group
            .map(|group| allowed(GROUP_OPERATIONS, |operation| may_on_group(operation, &group))),
        any_transactional_id: allowed(TRANSACTIONAL_ID_OPERATIONS, |operation| {
            principal.may_any_transactional_id(operation)
        }),
        transactional_id: query.transactional_id.map(|id| {
            allowed(TRANSACTIONAL_ID_OPERATIONS, |operation| {
                principal.check_transactional_id(operation, &id).is_ok()
            })
        }),
    })
}

fn allowed(operations: &[Operation], may: impl Fn(Operation) -> bool) -> Vec<Operation> {
    operations.iter().copied().filter(|operation| may(*operation)).collect()
}
