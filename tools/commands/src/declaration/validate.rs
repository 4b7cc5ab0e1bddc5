//! Validates all changes of `ottla cluster apply` before the first one is made, and reports every
//! problem at once.
//!
//! Values are checked with the server's own validators. The cluster is then asked about what only
//! it knows, such as whether the brokers have room for a new topic.

use super::{ApplyStep, Declaration, Desired, Difference, queues, quota_entity};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::pluralize;
use client::{Call, Client, Commit, NewTopic, QuotaEntry};
use copy::acl::validate_acl;
use copy::transfer::cluster_state::format_quota_entity;
use protocol::api::PlaceView;
use protocol::{PARTITIONS_MAX, TopicName};
use reqwest::Method;
use server_core::config::check_live;
use server_core::metadata::REPLICATION_FACTORS;
use server_core::metadata::settings::{self, check_together};
use server_core::security::UserName;
use server_core::security::quota::{Quota, QuotaOwner};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of problems that an error lists.
const PROBLEMS_SHOWN_MAX: usize = 20;

/// The changes that turn one declaration into another.
pub(super) struct Plan<'a> {
    pub(super) current: &'a Declaration,
    pub(super) desired: &'a Desired,
    pub(super) differences: &'a [Difference],
}

/// The properties of the cluster that limit the valid values.
#[derive(Clone, Copy)]
struct ClusterLimits {
    brokers: usize,
    feature_level: u32,
}

impl Plan<'_> {
    /// Fails if the cluster would reject any of the changes.
    pub(super) async fn validate(
        &self,
        client: &Client,
        is_dry_run: bool,
        output: &Output,
    ) -> Result<(), Failure> {
        let cluster = client.cluster().await?;
        let limits =
            ClusterLimits { brokers: cluster.brokers.len(), feature_level: cluster.feature_level };
        let problems = self.invalid_values(limits);
        if !problems.is_empty() {
            return Err(failure(Exit::Usage, &problems));
        }
        let mut rejections = Vec::new();
        for Difference { change, step } in self.differences {
            match self.ask_cluster(step, client).await {
                Ok(()) => {}
                // A dry run only warns about a denial, so that a user who may not change the
                // cluster can still review a file.
                Err(client::Error::Refused { status: 403, error, .. }) if is_dry_run => {
                    output.warn(format!("{change}: not checked by the cluster: {}", error.message));
                }
                Err(error) if error.is_transient() => return Err(error.into()),
                Err(error) => rejections.push(Failure::from(error)),
            }
            if let ApplyStep::Commit(group, commits) = step {
                rejections.extend(assigned_partition(group, commits, client).await?);
            } else if let ApplyStep::Queue(step) = step {
                rejections.extend(queues::conflict(step, client).await?);
            }
        }
        let Some(first) = rejections.first() else { return Ok(()) };
        let problems: Vec<String> = rejections.iter().map(|it| it.message.clone()).collect();
        Err(Failure { error_code: first.error_code, ..failure(first.exit, &problems) })
    }

    /// Returns a message for each invalid value.
    fn invalid_values(&self, limits: ClusterLimits) -> Vec<String> {
        let steps = self.differences.iter().map(|difference| &difference.step);
        let mut problems: Vec<String> = steps.flat_map(|it| self.check_step(it, limits)).collect();
        // Each changed setting is a step that checks all settings of its topic, so problems repeat.
        problems.dedup();
        let mut entities = BTreeSet::new();
        let repeated = self.desired.quotas.iter().filter(|it| !entities.insert(quota_entity(it)));
        problems.extend(
            repeated.map(|quota| format!("quota of {}: listed twice", format_quota_entity(quota))),
        );
        problems
    }

    fn check_step(&self, step: &ApplyStep, limits: ClusterLimits) -> Vec<String> {
        let (subject, results) = match step {
            ApplyStep::Create(topic, NewTopic { partitions, replication_factor, config }) => {
                let mut results = limits.check_settings(config);
                results.extend(partitions.map(check_partitions));
                results.extend(replication_factor.map(|factor| limits.check_factor(factor)));
                (format!("topic {topic}: "), results)
            }
            ApplyStep::AddPartitions(topic, count) => {
                (format!("topic {topic}: "), vec![check_partitions(*count)])
            }
            ApplyStep::SetReplicationFactor(topic, factor) => {
                (format!("topic {topic}: "), vec![limits.check_factor(*factor)])
            }
            ApplyStep::Configure(topic, _) => {
                let declared = self.desired.topics.get(topic.as_str());
                let results = declared.map(|declared| limits.check_settings(&declared.config));
                (format!("topic {topic}: "), results.unwrap_or_default())
            }
            ApplyStep::Setting(name, value) => {
                let results = match check_live(name, value.as_deref()) {
                    Ok(config) => limits.check_settings(&config.new_topic_settings.0),
                    Err(error) => vec![Err(error.0)],
                };
                ("settings: ".to_owned(), results)
            }
            ApplyStep::User(name, user) => {
                (format!("user {name}: "), user.roles.iter().map(|it| check_role(it)).collect())
            }
            ApplyStep::Acls { add, .. } => {
                let results =
                    add.iter().map(|acl| validate_acl(acl).map_err(|error| error.message));
                (String::new(), results.collect())
            }
            ApplyStep::Quota(quota) => {
                (format!("quota of {}: ", format_quota_entity(quota)), vec![check_quota(quota)])
            }
            ApplyStep::Commit(group, commits) => (
                format!("group {group}: "),
                commits.iter().map(|it| self.check_commit(it)).collect(),
            ),
            ApplyStep::Queue(step) => (
                format!("queue {}: ", step.name),
                vec![queues::check(step, self.current, self.desired)],
            ),
            ApplyStep::Manual => return Vec::new(),
        };
        results
            .into_iter()
            .filter_map(Result::err)
            .map(|problem| format!("{subject}{problem}"))
            .collect()
    }

    /// Checks that the partition of a commit exists, or will once the topics have been applied.
    fn check_commit(&self, commit: &Commit) -> Result<(), String> {
        let topic = commit.at.topic.as_str();
        let partition = commit.at.partition;
        let existing = self.current.topics.get(topic).map(|it| it.partitions);
        match existing.max(self.desired.topics.get(topic).and_then(|it| it.partitions)) {
            Some(count) if partition.0 < count => Ok(()),
            Some(count) => {
                Err(format!("topic {topic} has no partition {partition}: it has {count}"))
            }
            None => Err(format!("there is no topic {topic}")),
        }
    }

    /// Asks the cluster whether it would accept a step, for the steps that it can check without a
    /// change.
    async fn ask_cluster(&self, step: &ApplyStep, client: &Client) -> Result<(), client::Error> {
        if let ApplyStep::Create(topic, new_topic) = step {
            return client.call(&validation_call(topic, new_topic)).await.map(drop);
        }
        // A cluster without users is normally unsecured, and then rejects every change of ACLs,
        // even an empty one.
        if matches!(step, ApplyStep::Acls { .. }) && self.current.users.is_empty() {
            return client.change_access_rules(&[], &[]).await;
        }
        Ok(())
    }
}

impl ClusterLimits {
    /// Checks each setting of a topic and, if all are valid, the rules between them.
    fn check_settings(self, values: &BTreeMap<String, String>) -> Vec<Result<(), String>> {
        let check = |values: &BTreeMap<String, String>| {
            check_together(values, self.feature_level).map_err(|error| error.message)
        };
        // Check only the unrecognized or invalid settings one by one, because a valid value may
        // require other settings. They include the Kafka settings that Ottla ignores.
        let others = values
            .clone()
            .into_iter()
            .filter(|(name, value)| settings::check([(name, Some(value))]).is_err());
        let each = others.map(|setting| check(&BTreeMap::from([setting])));
        let errors: Vec<_> = each.filter(Result::is_err).collect();
        if errors.is_empty() { vec![check(values)] } else { errors }
    }

    fn check_factor(self, factor: u32) -> Result<(), String> {
        if !REPLICATION_FACTORS.contains(&factor) {
            return Err(format!("replication factor {factor}: 1, 3 and 5 are allowed"));
        }
        if usize::try_from(factor).is_ok_and(|factor| factor <= self.brokers) {
            return Ok(());
        }
        let brokers = pluralize(self.brokers, "broker");
        Err(format!("replication factor {factor}: the cluster has {brokers}"))
    }
}

fn check_partitions(count: u32) -> Result<(), String> {
    if (1..=PARTITIONS_MAX).contains(&count) {
        return Ok(());
    }
    Err(format!("{count} partitions; 1 to {PARTITIONS_MAX} are allowed"))
}

/// Checks a role name, which follows the rules of user names.
fn check_role(role: &str) -> Result<(), String> {
    UserName::new(role).map(drop).map_err(|error| error.message.replacen("user", "role", 1))
}

fn check_quota(entry: &QuotaEntry) -> Result<(), String> {
    let user = entry.user.clone();
    let client_id = entry.client_id.clone();
    let ip = entry.ip.clone();
    let quota = Quota {
        produce_bytes_per_second: entry.produce_bytes_per_second,
        fetch_bytes_per_second: entry.fetch_bytes_per_second,
        request_percentage: entry.request_percentage,
        controller_mutation_rate: entry.controller_mutation_rate,
        connection_creation_rate: entry.connection_creation_rate,
    };
    let owner = QuotaOwner { user, client_id, ip }.checked();
    owner.and_then(|owner| quota.check(&owner)).map_err(|error| error.message)
}

/// Returns the request that validates a new topic without creating it.
fn validation_call(topic: &TopicName, new_topic: &NewTopic) -> Call {
    let NewTopic { partitions, replication_factor, config } = new_topic;
    let body = serde_json::json!({
        "partitions": partitions,
        "replication_factor": replication_factor,
        "config": config,
        "validate_only": true,
    });
    Call::new(Method::PUT, format!("/v1/topics/{topic}")).json(&body).repeatable()
}

/// Returns a failure if a member of the group consumes one of the partitions, because only that
/// member may commit.
async fn assigned_partition(
    group: &str,
    commits: &[Commit],
    client: &Client,
) -> Result<Option<Failure>, Failure> {
    let members = match client.describe_group(group).await {
        Ok(view) => view.members,
        Err(client::Error::Refused { status: 403 | 404, .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let assigned: BTreeSet<&PlaceView> = members.iter().flat_map(|it| &it.assigned).collect();
    let commit = commits.iter().find(|commit| assigned.contains(&PlaceView::from(&commit.at)));
    Ok(commit.map(|Commit { at, .. }| {
        let message = format!(
            "group {group}: a member is consuming {at}; stop it before changing the offset"
        );
        Failure::new(Exit::Conflict, message)
    }))
}

fn failure(exit: Exit, problems: &[String]) -> Failure {
    let mut lines: Vec<String> = problems.iter().take(PROBLEMS_SHOWN_MAX).cloned().collect();
    if problems.len() > lines.len() {
        lines.push(format!("and {}", pluralize(problems.len() - lines.len(), "more problem")));
    }
    Failure::new(exit, lines.join("\n")).hint("nothing was changed")
}

#[cfg(test)]
mod tests {
    use super::super::diff;
    use super::*;

    fn topic(name: &str, partitions: u32, factor: u32, config: &str) -> String {
        format!(
            "[topics.{name}]\npartitions = {partitions}\nreplication_factor = {factor}\n\
             [topics.{name}.config]\n{config}\n"
        )
    }

    /// Returns the problems of a file for three brokers that have the topic `old` and the user
    /// `ada`.
    fn problems(desired: &str) -> Vec<String> {
        let current = &toml::from_str(&(topic("old", 2, 1, "") + "[users.ada]")).unwrap();
        let desired = &toml::from_str(desired).unwrap();
        let differences = &diff(current, desired, false).unwrap();
        let limits = ClusterLimits { brokers: 3, feature_level: 8 };
        Plan { current, desired, differences }.invalid_values(limits)
    }

    #[test]
    fn each_invalid_value_is_reported_once_for_new_and_existing_topics() {
        let lags = "min.compaction.lag.ms = 9\nmax.compaction.lag.ms = 1";
        for name in ["new", "old"] {
            for (text, expected) in [
                (topic(name, 5000, 1, ""), "5000 partitions; 1 to 4000"),
                (topic(name, 2, 2, ""), "replication factor 2: 1, 3 and 5"),
                (topic(name, 2, 5, ""), "the cluster has 3 brokers"),
                (topic(name, 2, 1, "retension.ms = 1"), "did you mean retention.ms"),
                (topic(name, 2, 1, "retention.ms = 'soon'"), "retention.ms=\"soon\""),
                (topic(name, 2, 1, lags), "must not exceed"),
            ] {
                let problems = problems(&text);
                let [problem] = &problems[..] else { panic!("{text}: {problems:?}") };
                assert!(problem.starts_with(&format!("topic {name}: ")), "{problem}");
                assert!(problem.contains(expected), "{problem}");
            }
            assert_eq!(
                problems(&topic(name, 3, 3, "retention.ms = 1\npreallocate = true")),
                [""; 0]
            );
        }
    }

    #[test]
    fn settings_roles_quotas_and_offsets_are_validated() {
        let quota = "[[quotas]]\nuser = 'a'\nfetch_bytes_per_second = 9000\n";
        for (text, expected) in [
            ("[settings]\nlog-levle = 'info'", "did you mean log-level"),
            ("[settings]\nnew-topic-partitions = 'many'", "new-topic-partitions \"many\""),
            ("[settings]\nnew-topic-settings = 'retension.ms=1'", "did you mean retention.ms"),
            ("[users.ada]\nroles = ['a,b']", "user ada: role \"a,b\""),
            (&quota.replace("9000", "9"), "quota of user a: "),
            (&quota.repeat(2), "quota of user a: listed twice"),
            ("[offsets.g.old]\n2 = 7", "group g: topic old has no partition 2"),
            ("[offsets.g.other]\n0 = 7", "group g: there is no topic other"),
        ] {
            let problems = problems(text);
            assert!(problems.len() == 1 && problems[0].contains(expected), "{text}: {problems:?}");
        }
        assert_eq!(problems(&(topic("old", 3, 1, "") + "[offsets.g.old]\n2 = 7")), [""; 0]);
    }
}
