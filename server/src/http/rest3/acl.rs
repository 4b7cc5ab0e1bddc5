//! `GET`, `POST` and `DELETE /v3/clusters/{cluster}/acls`, and `POST …/acls:batch`: ACL management.

use super::link::Links;
use crate::error::{Error, ErrorKind};
use crate::http::extract::QueryParams;
use crate::http::extract::document::Document;
use crate::http::state::HttpState;
use crate::security::filter::{ANY, LITERAL, MATCH, PREFIXED, RuleFilter};
use crate::security::{Operation, Permission, ResourceKind, Rule};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::path::segment;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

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
    fn number(&self, word: Option<&str>) -> Result<i8, Error> {
        let (Self(field, words), word) = (self, word.unwrap_or("ANY"));
        let found = words.split(' ').zip(ANY..).find(|(each, _)| each.eq_ignore_ascii_case(word));
        let unknown = || invalid(format!("{field} {word:?}: expected one of {words}"));
        found.map(|(_, number)| number).ok_or_else(unknown)
    }

    /// Returns the field name and the name of the value with this Kafka code.
    fn field(&self, number: i8) -> (&'static str, &'static str) {
        let found = self.1.split(' ').zip(ANY..).find(|(_, each)| *each == number);
        (self.0, found.map_or("UNKNOWN", |(word, _)| word))
    }
}

/// An ACL, which requires all fields, or an ACL filter, in which they are optional.
#[derive(Debug, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Acl {
    /// `TOPIC`, `GROUP` or `CLUSTER`.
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
    fn filter(self) -> Result<RuleFilter, Error> {
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        Ok(RuleFilter {
            resource: RESOURCES.number(self.resource_type.as_deref())?,
            name: given(self.resource_name),
            pattern: PATTERNS.number(self.pattern_type.as_deref())?,
            principal: given(self.principal),
            host: given(self.host),
            operation: OPERATIONS.number(self.operation.as_deref())?,
            permission: PERMISSIONS.number(self.permission.as_deref())?,
        })
    }

    fn rule(self) -> Result<Rule, Error> {
        let filter = self.filter()?;
        let needs = |field: &str| invalid(format!("an ACL needs a specific {field}"));
        if [ANY, MATCH].contains(&filter.pattern) {
            return Err(needs(PATTERNS.0));
        }
        Ok(Rule {
            resource: ResourceKind::numbered(filter.resource).ok_or_else(|| needs(RESOURCES.0))?,
            name: filter.name.ok_or_else(|| needs("resource_name"))?,
            is_prefix: filter.pattern == PREFIXED,
            principal: filter.principal.ok_or_else(|| needs("principal"))?,
            host: filter.host.ok_or_else(|| needs("host"))?,
            operation: Operation::numbered(filter.operation).ok_or_else(|| needs(OPERATIONS.0))?,
            permission: Permission::numbered(filter.permission)
                .ok_or_else(|| needs(PERMISSIONS.0))?,
        })
    }

    fn selected(self, state: &HttpState) -> Result<Vec<Rule>, Error> {
        let (filter, table) = (self.filter()?, state.broker.access().table());
        Ok(table.rules().filter(|rule| filter.has(rule)).cloned().collect())
    }
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}

fn things(links: &Links, rules: &[Rule]) -> Vec<Value> {
    let thing = |rule: &Rule| {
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
        links.thing("KafkaAcl", &format!("/acls?{query}"), fields.into_iter().collect())
    };
    rules.iter().map(thing).collect()
}

async fn add(state: &HttpState, acls: Vec<Acl>) -> Result<StatusCode, Error> {
    let rules = acls.into_iter().map(Acl::rule).collect::<Result<_, _>>()?;
    state.check_secured()?;
    state.broker.access().change_rules(rules, Vec::new(), state.deadline(None)?).await?;
    Ok(StatusCode::CREATED)
}

/// Lists the ACLs that match a filter.
#[utoipa::path(
    get, path = "/v3/clusters/{cluster}/acls", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id"), Acl),
    responses((status = 200, description = "A KafkaAclList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    links: Links,
    QueryParams(filter): QueryParams<Acl>,
) -> Result<Json<Value>, Error> {
    Ok(Json(links.list("KafkaAclList", "/acls", &things(&links, &filter.selected(&state)?))))
}

/// Adds an ACL.
#[utoipa::path(
    post, path = "/v3/clusters/{cluster}/acls", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    request_body = Acl,
    responses((status = 201, description = "The ACL was added"))
)]
pub(super) async fn create(
    State(state): State<HttpState>,
    _: Links,
    Document(acl): Document<Acl>,
) -> Result<StatusCode, Error> {
    add(&state, vec![acl]).await
}

/// Adds several ACLs atomically.
#[utoipa::path(
    post, path = "/v3/clusters/{cluster}/acls:batch", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    request_body = AclBatch,
    responses((status = 201, description = "All ACLs were added"))
)]
pub(super) async fn create_all(
    State(state): State<HttpState>,
    _: Links,
    Document(AclBatch { data }): Document<AclBatch>,
) -> Result<StatusCode, Error> {
    add(&state, data).await
}

/// Removes the ACLs that match a filter.
#[utoipa::path(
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
    let rules = filter.selected(&state)?;
    let data = things(&links, &rules);
    if !rules.is_empty() {
        state.broker.access().change_rules(Vec::new(), rules, state.deadline(None)?).await?;
    }
    Ok(Json(json!({ "data": data })))
}
