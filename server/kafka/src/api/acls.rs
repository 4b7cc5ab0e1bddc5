//! The APIs for ACLs and SCRAM credentials, as used by `kafka-acls` and `kafka-configs`.

use super::topics::{TopicRequestError, admin_error};
use crate::state::Client;
use protocol::kafka::{
    ErrorCode, alter_user_scram_credentials as alter, create_acls, delete_acls, describe_acls,
    describe_user_scram_credentials as describe,
};
use server_broker::LoginPolicy;
use server_core::metadata::UserChange;
use server_core::security::filter::{LITERAL, PREFIXED, RuleFilter};
use server_core::security::scram::ITERATIONS_MAX;
use server_core::security::{
    Mechanism, Operation, Permission, ResourceKind, Rule, UserName, Verifier,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for changing ACLs or credentials.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum SCRAM iteration count that clients accept.
const ITERATIONS_MIN: i32 = 4096;

/// Checks that the cluster is secured and that the client may perform `operation` on it.
fn check_access(client: &Client, operation: Operation) -> Result<(), TopicRequestError> {
    if client.broker().access().policy() == LoginPolicy::Open {
        let message =
            "ACLs are disabled and all operations are allowed until the nodes run with --secure";
        return Err((ErrorCode::SECURITY_DISABLED, message.to_owned()));
    }
    client.check_cluster(operation).map_err(|error| (error, "not allowed".to_owned()))
}

/// Handles a `DescribeAcls` request.
pub(crate) async fn list(
    client: &Client,
    _: i16,
    request: describe_acls::Request,
) -> describe_acls::Response {
    if let Err((error, message)) = check_access(client, Operation::Describe) {
        return describe_acls::Response {
            error_code: error.0,
            error_message: Some(message),
            ..Default::default()
        };
    }
    let filter = RuleFilter {
        resource: request.resource_type_filter,
        name: request.resource_name_filter,
        pattern: request.pattern_type_filter,
        principal: request.principal_filter,
        host: request.host_filter,
        operation: request.operation,
        permission: request.permission_type,
    };
    let table = client.broker().access().table();
    let mut resources: BTreeMap<(i8, &str, i8), Vec<describe_acls::AclDescription>> =
        BTreeMap::new();
    for rule in table.rules().filter(|rule| filter.matches(rule)) {
        let pattern = if rule.is_prefix { PREFIXED } else { LITERAL };
        let resource = (rule.resource.number(), rule.name.as_str(), pattern);
        resources.entry(resource).or_default().push(describe_acls::AclDescription {
            principal: rule.principal.clone(),
            host: rule.host.clone(),
            operation: rule.operation.number(),
            permission_type: rule.permission.number(),
        });
    }
    let resources = resources.into_iter().map(|((kind, name, pattern), acls)| {
        let resource_name = name.to_owned();
        let pattern_type = pattern;
        describe_acls::Resource { resource_type: kind, resource_name, pattern_type, acls }
    });
    describe_acls::Response { resources: resources.collect(), ..Default::default() }
}

/// Converts an ACL from a request into a validated rule.
fn parse_acl(creation: &create_acls::AclCreation) -> Result<Rule, TopicRequestError> {
    let convert = || {
        Some(Rule {
            operation: Operation::numbered(creation.operation)?,
            permission: Permission::numbered(creation.permission_type)?,
            resource: ResourceKind::numbered(creation.resource_type)?,
            is_prefix: match creation.resource_pattern_type {
                LITERAL => false,
                PREFIXED => true,
                _ => return None,
            },
            principal: creation.principal.clone(),
            host: creation.host.clone(),
            name: creation.resource_name.clone(),
        })
    };
    let message = "unsupported operation, permission type, resource type or pattern type";
    let rule = convert().ok_or_else(|| (ErrorCode::INVALID_REQUEST, message.to_owned()))?;
    rule.check().map_err(|error| admin_error(&error))?;
    Ok(rule)
}

/// Handles a `CreateAcls` request.
pub(crate) async fn create(
    client: &Client,
    _: i16,
    request: create_acls::Request,
) -> create_acls::Response {
    let allowed = check_access(client, Operation::Alter);
    let parse = |creation| allowed.clone().and_then(|()| parse_acl(creation));
    let mut rules: Vec<Result<Rule, TopicRequestError>> =
        request.creations.iter().map(parse).collect();
    let valid: Vec<Rule> = rules.iter().flatten().cloned().collect();
    if !valid.is_empty() {
        let access = client.broker().access();
        let changed = access.alter_acls(valid, Vec::new(), Instant::now() + TIMEOUT).await;
        if let Err(error) = changed {
            rules.iter_mut().filter(|it| it.is_ok()).for_each(|it| *it = Err(admin_error(&error)));
        }
    }
    let result = |outcome: Result<Rule, TopicRequestError>| match outcome {
        Ok(_) => create_acls::AclCreationResult::default(),
        Err((error, message)) => {
            create_acls::AclCreationResult { error_code: error.0, error_message: Some(message) }
        }
    };
    let results = rules.into_iter().map(result).collect();
    create_acls::Response { results, ..Default::default() }
}

/// Handles a `DeleteAcls` request.
pub(crate) async fn delete(
    client: &Client,
    _: i16,
    request: delete_acls::Request,
) -> delete_acls::Response {
    let access = client.broker().access();
    let mut results = Vec::new();
    for filter in request.filters {
        let filter = RuleFilter {
            resource: filter.resource_type_filter,
            name: filter.resource_name_filter,
            pattern: filter.pattern_type_filter,
            principal: filter.principal_filter,
            host: filter.host_filter,
            operation: filter.operation,
            permission: filter.permission_type,
        };
        let removed = async {
            check_access(client, Operation::Alter)?;
            let table = access.table();
            let rules: Vec<Rule> = table.rules().filter(|it| filter.matches(it)).cloned().collect();
            if !rules.is_empty() {
                let deadline = Instant::now() + TIMEOUT;
                let changed = access.alter_acls(Vec::new(), rules.clone(), deadline).await;
                changed.map_err(|error| admin_error(&error))?;
            }
            Ok::<_, TopicRequestError>(rules)
        };
        let mut result = delete_acls::DeleteAclsFilterResult::default();
        match removed.await {
            Ok(rules) => result.matching_acls = rules.into_iter().map(matching_acl).collect(),
            Err((error, message)) => {
                (result.error_code, result.error_message) = (error.0, Some(message));
            }
        }
        results.push(result);
    }
    delete_acls::Response { filter_results: results, ..Default::default() }
}

fn matching_acl(rule: Rule) -> delete_acls::DeleteAclsMatchingAcl {
    delete_acls::DeleteAclsMatchingAcl {
        resource_type: rule.resource.number(),
        pattern_type: if rule.is_prefix { PREFIXED } else { LITERAL },
        operation: rule.operation.number(),
        permission_type: rule.permission.number(),
        resource_name: rule.name,
        principal: rule.principal,
        host: rule.host,
        ..Default::default()
    }
}

/// Returns the SCRAM mechanism for its number in the Kafka protocol.
fn mechanism(number: i8) -> Option<Mechanism> {
    match number {
        1 => Some(Mechanism::Sha256),
        2 => Some(Mechanism::Sha512),
        _ => None,
    }
}

/// Handles a `DescribeUserScramCredentials` request.
pub(crate) async fn describe_users(
    client: &Client,
    _: i16,
    request: describe::Request,
) -> describe::Response {
    use describe::{CredentialInfo, DescribeUserScramCredentialsResult as Row};
    // Unsecured clusters serve this too, because `kafka-configs` requests credentials whenever it
    // describes user quotas.
    if let Err(error) = client.check_cluster(Operation::Describe) {
        return describe::Response {
            error_code: error.0,
            error_message: Some("not allowed".to_owned()),
            ..Default::default()
        };
    }
    let table = client.broker().access().table();
    let all = || {
        let users = table.users().filter(|(_, user)| !user.password.is_empty());
        users.map(|(name, _)| name.to_string()).collect()
    };
    let requested = request.users.filter(|users| !users.is_empty());
    let names: Vec<String> =
        requested.map_or_else(all, |users| users.into_iter().map(|it| it.name).collect());
    let describe_user = |name: String| {
        let user = UserName::new(&name).ok().and_then(|name| table.user(&name));
        let info = |number: i8| {
            let verifier = user?.password.verifier(mechanism(number)?)?;
            let iterations = i32::try_from(verifier.iterations()).unwrap_or(i32::MAX);
            Some(CredentialInfo { mechanism: number, iterations })
        };
        let infos: Vec<CredentialInfo> = [1, 2].into_iter().filter_map(info).collect();
        let is_missing = infos.is_empty();
        Row {
            error_code: if is_missing { ErrorCode::RESOURCE_NOT_FOUND.0 } else { 0 },
            error_message: is_missing.then(|| format!("user {name} has no password")),
            credential_infos: infos,
            user: name,
        }
    };
    describe::Response {
        results: names.into_iter().map(describe_user).collect(),
        ..Default::default()
    }
}

/// Checks a credential change on an unsecured node. Passwords can be stored in preparation for
/// securing the cluster, except those of administrators.
fn check_unsecured_change(client: &Client, user: &UserName) -> Result<(), TopicRequestError> {
    if client.broker().access().policy() != LoginPolicy::Open {
        return Ok(());
    }
    let image = client.broker().cluster().metadata();
    if image.access().user(user).is_some_and(|user| user.is_admin) {
        let message = format!("only a node with --secure can change administrator {user}");
        return Err((ErrorCode::SECURITY_DISABLED, message));
    }
    Ok(())
}

/// Handles an `AlterUserScramCredentials` request. It carries a salted hash, so the node never sees
/// the password.
pub(crate) async fn alter_users(
    client: &Client,
    _: i16,
    request: alter::Request,
) -> alter::Response {
    let removed = request.deletions.into_iter().map(|it| (it.name, it.mechanism, None));
    let set = request.upsertions.into_iter().map(|upsertion| {
        (
            upsertion.name,
            upsertion.mechanism,
            Some((upsertion.iterations, upsertion.salt.to_vec(), upsertion.salted_password)),
        )
    });
    let mut results = Vec::new();
    for (name, number, credential) in removed.chain(set).collect::<Vec<_>>() {
        let altered = async {
            client
                .check_cluster(Operation::Alter)
                .map_err(|code| (code, "not allowed".to_owned()))?;
            let user = UserName::new(&name).map_err(|error| admin_error(&error))?;
            check_unsecured_change(client, &user)?;
            let unacceptable =
                |reason: &str| (ErrorCode::UNACCEPTABLE_CREDENTIAL, reason.to_owned());
            let mechanism = mechanism(number).ok_or_else(|| {
                (ErrorCode::UNSUPPORTED_SASL_MECHANISM, "unknown SCRAM mechanism".to_owned())
            })?;
            let access = client.broker().access();
            let existing = access.table().user(&user).cloned();
            let mut password = existing.map_or_default(|user| user.password);
            let verifier = match credential {
                Some((iterations, salt, salted)) => {
                    let iterations_max = i32::try_from(ITERATIONS_MAX).unwrap_or(i32::MAX);
                    if !(ITERATIONS_MIN..=iterations_max).contains(&iterations) {
                        let reason = format!(
                            "{iterations} iterations; {ITERATIONS_MIN} to {iterations_max} are allowed"
                        );
                        return Err(unacceptable(&reason));
                    }
                    let iterations = iterations.unsigned_abs();
                    Some(Verifier::of_salted(mechanism, salt, iterations, &salted))
                }
                None if password.verifier(mechanism).is_none() => {
                    let reason = format!("user {name} has no password for this mechanism");
                    return Err((ErrorCode::RESOURCE_NOT_FOUND, reason));
                }
                None => None,
            };
            password.set(mechanism, verifier);
            let deadline = Instant::now() + TIMEOUT;
            let change = UserChange { password: Some(password), ..UserChange::default() };
            let set = access.set_user(user, change, deadline).await;
            set.map_err(|error| admin_error(&error))
        };
        let (error_code, error_message) =
            altered.await.err().map_or((0, None), |(error, message)| (error.0, Some(message)));
        results.push(alter::AlterUserScramCredentialsResult {
            user: name,
            error_code,
            error_message,
        });
    }
    alter::Response { results, ..Default::default() }
}
