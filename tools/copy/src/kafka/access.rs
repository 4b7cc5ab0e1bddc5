//! Reads the ACLs, quotas and users of a Kafka cluster.

use super::cluster::KafkaCluster;
use super::codes::check;
use super::principals::{MappedAcls, user_name};
use crate::error::{Error, ErrorKind};
use crate::transfer::cluster_state::{
    ClusterStateKind, ClusterWideState, format_quota_entity, quotas_by_entity,
};
use client::{AccessRule, QuotaEntry};
use protocol::kafka::{
    ErrorCode, describe_acls, describe_client_quotas, describe_user_scram_credentials,
};
use server_core::security::{Operation, Permission, ResourceKind, Rule};

/// The value of a filter that matches everything.
const ANY: i8 = 1;
const LITERAL_PATTERN: i8 = 3;
const PREFIXED_PATTERN: i8 = 4;

impl KafkaCluster {
    /// Reads the given kinds of state. Also returns the lines of a plan about the entries that
    /// Ottla cannot represent.
    pub(crate) async fn state(
        &self,
        kinds: &[ClusterStateKind],
    ) -> Result<(ClusterWideState, Vec<String>), Error> {
        let mut state = ClusterWideState::default();
        let mut warnings = Vec::new();
        // Collect all failures, because each kind needs its own permission and a dry run lists
        // every missing one.
        let mut failures = Vec::new();
        for kind in kinds {
            match kind {
                ClusterStateKind::Acls => match self.acls().await {
                    Ok(acls) => {
                        state.acls = acls.rules;
                        warnings.extend(acls.lines);
                    }
                    Err(failure) => failures.push(failure),
                },
                ClusterStateKind::Quotas => match self.quotas(&mut warnings).await {
                    Ok(quotas) => state.quotas = quotas_by_entity(quotas),
                    Err(failure) => failures.push(failure),
                },
                ClusterStateKind::Users | ClusterStateKind::Settings => {
                    let message = format!(
                        "--include {}: only acls and quotas can be copied from Kafka",
                        kind.name()
                    );
                    return Err(Error::new(ErrorKind::InvalidInput, message).hint(
                        "Kafka exports no passwords, and its brokers' defaults become settings of each topic",
                    ));
                }
            }
        }
        failures.into_iter().reduce(Error::and).map_or(Ok((state, warnings)), Err)
    }

    pub(crate) async fn acls(&self) -> Result<MappedAcls, Error> {
        let request = describe_acls::Request {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let response = self.retry(|| self.call_any(1..=3, &request)).await?;
        if ErrorCode(response.error_code) == ErrorCode::SECURITY_DISABLED {
            return Ok(MappedAcls::default());
        }
        check(response.error_code, "Describe", "the cluster")?;
        let mut acls = Vec::new();
        let mut warnings = Vec::new();
        for resource in &response.resources {
            for acl in &resource.acls {
                if let Some(rule) = convert_acl(resource, acl) {
                    acls.push(rule);
                } else {
                    warnings.push(format!(
                        "! skipped an ACL of {:?} on {:?}: Ottla has no operation {} on resource type {}",
                        acl.principal, resource.resource_name, acl.operation, resource.resource_type
                    ));
                }
            }
        }
        let mut mapped = MappedAcls::of(acls, &self.certificate_names);
        mapped.lines.extend(warnings);
        Ok(mapped)
    }

    async fn quotas(&self, warnings: &mut Vec<String>) -> Result<Vec<QuotaEntry>, Error> {
        let request = describe_client_quotas::Request::default();
        let response = self.retry(|| self.call_any(0..=1, &request)).await?;
        check(response.error_code, "DescribeConfigs", "the cluster")?;
        let entries = response.entries.unwrap_or_default();
        let quotas = entries.into_iter().filter_map(|entry| convert_quota(entry, warnings));
        let rename = |mut quota: QuotaEntry| {
            quota.user = quota.user.map(|user| user_name(&user, &self.certificate_names));
            quota
        };
        Ok(quotas.map(rename).collect())
    }

    /// Returns the names of the users that have SCRAM passwords.
    pub(crate) async fn scram_users(&self) -> Result<Vec<String>, Error> {
        let request = describe_user_scram_credentials::Request { users: None };
        let response = self.retry(|| self.call_any(0..=0, &request)).await?;
        check(response.error_code, "Describe", "the cluster")?;
        Ok(response.results.into_iter().map(|result| result.user).collect())
    }
}

fn convert_acl(
    resource: &describe_acls::Resource,
    acl: &describe_acls::AclDescription,
) -> Option<AccessRule> {
    let rule = Rule {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        permission: Permission::numbered(acl.permission_type)?,
        operation: Operation::numbered(acl.operation)?,
        resource: ResourceKind::numbered(resource.resource_type)?,
        name: resource.resource_name.clone(),
        is_prefix: match resource.pattern_type {
            LITERAL_PATTERN => false,
            PREFIXED_PATTERN => true,
            _ => return None,
        },
    };
    serde_json::to_value(rule).and_then(serde_json::from_value).ok()
}

fn convert_quota(
    entry: describe_client_quotas::EntryData,
    warnings: &mut Vec<String>,
) -> Option<QuotaEntry> {
    let mut quota = QuotaEntry::default();
    for entity in entry.entity {
        let name = entity.entity_name.unwrap_or_else(|| "*".to_owned());
        match entity.entity_type.as_str() {
            "user" => quota.user = Some(name),
            "client-id" => quota.client_id = Some(name),
            "ip" => quota.ip = Some(name),
            other => {
                warnings.push(format!(
                    "! skipped the quota of {other} {name:?}: Ottla has no such quotas"
                ));
                return None;
            }
        }
    }
    for limit in entry.values {
        // Kafka's limits are positive, so one that cannot be represented is too large to matter.
        let number = f64::from(limit.value);
        let value = format!("{:.0}", number.max(1.0)).parse().ok();
        let exact = format!("{:.3}", number.max(0.001)).parse().ok();
        match limit.key.as_str() {
            "producer_byte_rate" => quota.produce_bytes_per_second = value,
            "consumer_byte_rate" => quota.fetch_bytes_per_second = value,
            "request_percentage" => quota.request_percentage = exact,
            "controller_mutation_rate" => quota.controller_mutation_rate = exact,
            "connection_creation_rate" => quota.connection_creation_rate = value,
            other => warnings.push(format!(
                "! skipped {other} in the quota of {}: Ottla has no such limit",
                format_quota_entity(&quota)
            )),
        }
    }
    Some(quota)
}
