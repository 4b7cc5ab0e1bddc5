//! `GET`, `POST` and `DELETE /v3/clusters/{cluster}/acls`, and `POST …/acls:batch`: ACL management.

use super::link::{Links, List};
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::path::segment;
use serde::Deserialize;
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};
use server_core::security::filter::{ANY, LITERAL, MATCH, PREFIXED, RuleFilter};
use server_core::security::{Operation, Permission, ResourceKind, Rule};

/// An enumerated field: its name, and the space-separated names of Kafka's codes, starting at 1.
struct AclEnumField(&'static str, &'static str);

const RESOURCES: AclEnumField =
    AclEnumField("resource_type", "ANY TOPIC GROUP CLUSTER TRANSACTIONAL_ID");
const PATTERNS: AclEnumField = AclEnumField("pattern_type", "ANY MATCH LITERAL PREFIXED");
const PERMISSIONS: AclEnumField = AclEnumField("permission", "ANY DENY ALLOW");
const OPERATIONS: AclEnumField = AclEnumField(
    "operation",
    "ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE",
);

impl AclEnumField {
    /// Returns the Kafka code of a value. A missing value means `ANY`.
    fn code(&self, name: Option<&str>) -> Result<i8, Error> {
        let Self(field, names) = self;
        let name = name.unwrap_or("ANY");
        let entry =
            names.split(' ').zip(ANY..).find(|(candidate, _)| candidate.eq_ignore_ascii_case(name));
        let unknown = || invalid(format!("{field} {name:?}: expected one of {names}"));
        entry.map(|(_, number)| number).ok_or_else(unknown)
    }

    /// Returns the field name and the name of the value with this Kafka code.
    fn field(&self, code: i8) -> (&'static str, &'static str) {
        let found = self.1.split(' ').zip(ANY..).find(|(_, candidate)| *candidate == code);
        (self.0, found.map_or("UNKNOWN", |(name, _)| name))
    }
}

/// An ACL, which requires all fields, or an ACL filter, in which they are optional.
#[derive(Debug, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Acl {
    /// `TOPIC`, `GROUP`, `CLUSTER` or `TRANSACTIONAL_ID`.
    resource_type: Option<String>,
    /// A resource name or prefix. Use `*` for all resources and `kafka-cluster` for the cluster.
    resource_name: Option<String>,
    /// `LITERAL` or `PREFIXED`; in a filter also `MATCH`.
    pattern_type: Option<String>,
    /// `User:NAME` or `Role:NAME`.
    principal: Option<String>,
    /// An address, a network, or `*`.
    host: Option<String>,
    /// `READ`, `WRITE`, `DESCRIBE_CONFIGS` and so on.
    operation: Option<String>,
    /// `ALLOW` or `DENY`.
    permission: Option<String>,
}

/// ACLs to add atomically.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AclBatch {
    data: Vec<Acl>,
}

impl Acl {
    fn into_filter(self) -> Result<RuleFilter, Error> {
        let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
        Ok(RuleFilter {
            resource: RESOURCES.code(self.resource_type.as_deref())?,
            name: non_empty(self.resource_name),
            pattern: PATTERNS.code(self.pattern_type.as_deref())?,
            principal: non_empty(self.principal),
            host: non_empty(self.host),
            operation: OPERATIONS.code(self.operation.as_deref())?,
            permission: PERMISSIONS.code(self.permission.as_deref())?,
        })
    }

    fn into_rule(self) -> Result<Rule, Error> {
        let filter = self.into_filter()?;
        let missing = |field: &str| invalid(format!("an ACL needs a specific {field}"));
        if [ANY, MATCH].contains(&filter.pattern) {
            return Err(missing(PATTERNS.0));
        }
        Ok(Rule {
            resource: ResourceKind::numbered(filter.resource)
                .ok_or_else(|| missing(RESOURCES.0))?,
            name: filter.name.ok_or_else(|| missing("resource_name"))?,
            is_prefix: filter.pattern == PREFIXED,
            principal: filter.principal.ok_or_else(|| missing("principal"))?,
            host: filter.host.ok_or_else(|| missing("host"))?,
            operation: Operation::numbered(filter.operation)
                .ok_or_else(|| missing(OPERATIONS.0))?,
            permission: Permission::numbered(filter.permission)
                .ok_or_else(|| missing(PERMISSIONS.0))?,
        })
    }

    fn matching_acls(self, state: &HttpState) -> Result<Vec<Rule>, Error> {
        let filter = self.into_filter()?;
        let table = state.broker.access().table();
        Ok(table.rules().filter(|rule| filter.matches(rule)).cloned().collect())
    }
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}

fn acl_resources(links: &Links, rules: &[Rule]) -> Vec<Value> {
    let resource = |rule: &Rule| {
        let fields = [
            RESOURCES.field(rule.resource.number()),
            ("resource_name", rule.name.as_str()),
            PATTERNS.field(if rule.is_prefix { PREFIXED } else { LITERAL }),
            ("principal", rule.principal.as_str()),
            ("host", rule.host.as_str()),
            OPERATIONS.field(rule.operation.number()),
            PERMISSIONS.field(rule.permission.number()),
        ];
        let query = fields.map(|(name, value)| format!("{name}={}", segment(value))).join("&");
        links.resource("KafkaAcl", &format!("/acls?{query}"), fields.into_iter().collect())
    };
    rules.iter().map(resource).collect()
}

async fn add_acls(state: &HttpState, acls: Vec<Acl>) -> Result<StatusCode, Error> {
    let rules = acls.into_iter().map(Acl::into_rule).collect::<Result<_, _>>()?;
    state.check_secured()?;
    state.broker.access().alter_acls(rules, Vec::new(), state.deadline(None)?).await?;
    Ok(StatusCode::CREATED)
}

/// Lists the ACLs that match a filter.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/acls", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id"), Acl),
    responses((status = 200, description = "A KafkaAclList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    links: Links,
    QueryParams(filter): QueryParams<Acl>,
) -> Result<Json<List>, Error> {
    Ok(Json(links.list(
        "KafkaAclList",
        "/acls",
        acl_resources(&links, &filter.matching_acls(&state)?),
    )))
}

/// Adds an ACL.
#[openapi_macros::operation(
    post, path = "/v3/clusters/{cluster}/acls", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    request_body = Acl,
    responses((status = 201, description = "The ACL was added"))
)]
pub(super) async fn create(
    State(state): State<HttpState>,
    _: Links,
    JsonBody(acl): JsonBody<Acl>,
) -> Result<StatusCode, Error> {
    add_acls(&state, vec![acl]).await
}

/// Adds several ACLs atomically.
#[openapi_macros::operation(
    post, path = "/v3/clusters/{cluster}/acls:batch", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    request_body = AclBatch,
    responses((status = 201, description = "All ACLs were added"))
)]
pub(super) async fn create_all(
    State(state): State<HttpState>,
    _: Links,
    JsonBody(AclBatch { data }): JsonBody<AclBatch>,
) -> Result<StatusCode, Error> {
    add_acls(&state, data).await
}

/// Removes the ACLs that match a filter.
#[openapi_macros::operation(
    delete, path = "/v3/clusters/{cluster}/acls", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id"), Acl),
    responses((status = 200, description = "The ACLs that were removed", body = Value))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    links: Links,
    QueryParams(filter): QueryParams<Acl>,
) -> Result<Json<Value>, Error> {
    // A request whose query was accidentally dropped must not remove every ACL.
    let Acl {
        resource_type: Some(_),
        pattern_type: Some(_),
        operation: Some(_),
        permission: Some(_),
        ..
    } = filter
    else {
        let fields = "resource_type, pattern_type, operation and permission";
        return Err(invalid(format!("to remove ACLs, {fields} are required; each may be ANY")));
    };
    state.check_secured()?;
    let rules = filter.matching_acls(&state)?;
    let data = acl_resources(&links, &rules);
    if !rules.is_empty() {
        state.broker.access().alter_acls(Vec::new(), rules, state.deadline(None)?).await?;
    }
    Ok(Json(json!({ "data": data })))
}
