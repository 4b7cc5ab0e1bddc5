//! `ottla cluster export` and `apply`: what a cluster is set up as, in a file that people and version control can read. It has
//! topics with their settings, those of all brokers, users without their passwords, access rules, quotas, and what consumer groups
//! have committed.
//!
//! To apply a file compares it with the cluster and takes the steps that are missing, so that a second time changes nothing.
//! What the file does not name stays, but for settings of brokers, rules and quotas with `--prune`.

use super::exit::Exit;
use super::failure::Failure;
use super::moves::Sure;
use super::output::{Format, Output};
use super::size::counted;
use super::user::check_rule;
use clap::Args;
use client::{AccessRule, Client, Commit, NewTopic, OwnedQuota, UserWanted};
use protocol::{PartitionId, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use server::metadata::settings::is_satisfied;
use server::security::UserName;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Flags of `ottla cluster export`.
#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    /// With what consumer groups have committed
    #[arg(long)]
    offsets: bool,
}

/// Flags of `ottla cluster apply`.
#[derive(Debug, Args)]
pub(super) struct ApplyArgs {
    /// The file, or - for standard input
    file: PathBuf,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    prune: Prune,
    #[command(flatten)]
    sure: Sure,
}

/// What is removed that the file does not have.
#[derive(Debug, Args)]
struct Prune {
    /// Also removes settings of brokers, access rules and quotas that the file does not have
    #[arg(long)]
    prune: bool,
}

/// What a cluster is set up as.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Declaration {
    topics: BTreeMap<String, TopicDeclared>,
    /// Those of all brokers that are not the default.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    settings: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    users: BTreeMap<String, UserDeclared>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    access_rules: Vec<AccessRule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    quotas: Vec<OwnedQuota>,
    /// By group, topic and partition.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    offsets: BTreeMap<String, BTreeMap<String, BTreeMap<String, u64>>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicDeclared {
    partitions: u32,
    replication_factor: u32,
    /// Those that are not the default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    config: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct UserDeclared {
    admin: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<String>,
}

/// One difference, and what ends it.
#[derive(Debug, Clone, Serialize)]
struct Difference {
    /// What would be done, or why nothing can be.
    change: String,
    #[serde(skip)]
    step: Step,
}

#[derive(Debug, Clone)]
enum Step {
    Create(TopicName, NewTopic),
    Grow(TopicName, u32),
    Replicate(TopicName, u32),
    Configure(TopicName, BTreeMap<String, Option<String>>),
    Setting(String, Option<String>),
    User(String, UserDeclared),
    Rules {
        add: Vec<AccessRule>,
        remove: Vec<AccessRule>,
    },
    Quota(OwnedQuota),
    Commit(String, Vec<Commit>),
    /// A person has to decide.
    Nothing,
}

/// Prints what the cluster is set up as.
pub(super) async fn export(
    args: &ExportArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let found = Declaration::read(client, args.offsets).await?;
    let text =
        toml::to_string(&found).map_err(|error| Failure::new(Exit::Failed, error.to_string()));
    let text = text?;
    if output.format() == Format::Text && !output.is_terminal() {
        // The file is read back by `apply`, so its names must not be escaped.
        output.bytes(format!("{}\n", text.trim_end()).as_bytes())?;
    } else {
        output.result(&found, |_| text.trim_end().to_owned())?;
    }
    Ok(Exit::Done)
}

impl Declaration {
    /// What a cluster is set up as, perhaps with what its consumer groups have committed.
    pub(super) async fn read(client: &Client, with_offsets: bool) -> Result<Self, Failure> {
        let mut found = Self::default();
        for summary in client.topics().await? {
            let name = topic_name(&summary.name)?;
            let topic = client.describe(&name).await?;
            // Hidden settings must not pass for defaults in an export, a backup or a mirror.
            if topic.config.is_empty() {
                let message = format!("not allowed: describe-configs on topic {name}");
                return Err(Failure::new(Exit::Failed, message));
            }
            let config = topic.config.into_iter().filter(|setting| !setting.is_default);
            let declared = TopicDeclared {
                partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
                replication_factor: topic.replication_factor,
                config: config.map(|setting| (setting.name, setting.value)).collect(),
            };
            found.topics.insert(summary.name, declared);
        }
        let settings = client.cluster_config().await?.into_iter().filter(|it| !it.is_default);
        found.settings = settings.map(|setting| (setting.name, setting.value)).collect();
        for user in client.users().await? {
            let declared = UserDeclared { admin: user.admin, roles: user.roles };
            found.users.insert(user.name, declared);
        }
        found.access_rules = client.access_rules().await?;
        found.quotas = client.quotas().await?;
        if with_offsets {
            for group in client.groups().await? {
                for row in client.describe_group(&group.group).await?.offsets {
                    let Some(committed) = row.committed else { continue };
                    let of_group = found.offsets.entry(group.group.clone()).or_default();
                    let of_topic = of_group.entry(row.topic).or_default();
                    of_topic.insert(row.partition.to_string(), committed);
                }
            }
        }
        Ok(found)
    }

    /// Leaves out all but these topics, and what is not about topics; nothing, if none is named.
    pub(super) fn keep_topics(&mut self, named: &[TopicName]) -> Result<(), Failure> {
        if named.is_empty() {
            return Ok(());
        }
        if let Some(unknown) = named.iter().find(|name| !self.topics.contains_key(name.as_str())) {
            return Err(Failure::new(Exit::NotFound, format!("there is no topic {unknown}")));
        }
        let is_named = |topic: &String| named.iter().any(|name| name.as_str() == topic);
        let Self { mut topics, mut offsets, .. } = std::mem::take(self);
        topics.retain(|topic, _| is_named(topic));
        for of_group in offsets.values_mut() {
            of_group.retain(|topic, _| is_named(topic));
        }
        *self = Self { topics, offsets, ..Self::default() };
        Ok(())
    }

    /// The names of the declared topics.
    pub(super) fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// Whether records of a topic go by compaction alone; `None` if it is not in here.
    pub(super) fn is_compacted_only(&self, topic: &str) -> Option<bool> {
        let policy = self.topics.get(topic)?.config.get("cleanup.policy");
        Some(policy.is_some_and(|policy| policy == "compact"))
    }

    /// Asks for no more replicas than a cluster of so many brokers can have.
    pub(super) fn fit(&mut self, brokers: u32) {
        let most = [5, 3].into_iter().find(|factor| *factor <= brokers).unwrap_or(1);
        for topic in self.topics.values_mut() {
            topic.replication_factor = topic.replication_factor.min(most);
        }
    }

    /// What consumer groups have committed, apart from the rest.
    pub(super) fn take_offsets(&mut self) -> Self {
        Self { offsets: std::mem::take(&mut self.offsets), ..Self::default() }
    }

    /// Lowers what groups have committed to where a partition ends; leaves out partitions without an end.
    pub(super) fn limit_offsets(&mut self, end: impl Fn(&str, u32) -> Option<u64>) {
        for (topic, partitions) in self.offsets.values_mut().flatten() {
            partitions.retain(|partition, offset| {
                let end = partition.parse().ok().and_then(|number| end(topic, number));
                *offset = end.map_or(*offset, |end| end.min(*offset));
                end.is_some()
            });
        }
    }

    /// Takes the steps that lead from the cluster to this, and tells each. What this does not name stays, and so do the
    /// replicas of topics that are there: how many there are to be is that cluster's own.
    pub(super) async fn settle(
        mut self,
        client: &Client,
        dry_run: bool,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let found = Self::read(client, !self.offsets.is_empty()).await?;
        for (name, topic) in &mut self.topics {
            if let Some(there) = found.topics.get(name) {
                topic.replication_factor = there.replication_factor;
            }
        }
        // A backup may hold ACLs and quotas that were accepted once and are invalid now. They must not prevent its restore.
        self.access_rules.retain(|rule| {
            let checked = check_rule(rule).or_else(|failure| {
                if found.access_rules.contains(rule) { Ok(()) } else { Err(failure.message) }
            });
            checked.map_err(|why| output.note(format!("skipped an invalid ACL: {why}"))).is_ok()
        });
        self.quotas.retain(|quota| {
            let user = quota.user.as_deref().filter(|user| *user != "*");
            let checked = user.map(UserName::referenced).transpose();
            checked.map_err(|why| output.note(format!("skipped an invalid quota: {why}"))).is_ok()
        });
        carry_out(&compare(&found, &self, false)?, client, dry_run, output).await.map(drop)
    }

    /// Commits for groups what they have committed in here. A group that has members keeps its own offsets.
    pub(super) async fn commit_offsets(&self, client: &Client) -> Result<(), Failure> {
        let found = Self::read(client, true).await?;
        for difference in compare(&found, self, false)? {
            match take(&difference.step, client).await {
                Err(failure) if failure.exit == Exit::Conflict => {}
                taken => taken?,
            }
        }
        Ok(())
    }
}

/// A topic's name that a cluster or a file gave.
pub(super) fn topic_name(name: &str) -> Result<TopicName, Failure> {
    TopicName::new(name).map_err(|error| Failure::new(Exit::Usage, error.to_string()))
}

/// Takes the steps that lead from the cluster to the file.
pub(super) async fn apply(
    args: &ApplyArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let wanted = read_file(&args.file)?;
    let found = Declaration::read(client, !wanted.offsets.is_empty()).await?;
    let differences = compare(&found, &wanted, args.prune.prune)?;
    if let (Some(question), false) = (fewer_replicas(&differences, &found), args.dry_run) {
        output.confirm(args.sure.yes, &question).await?;
    }
    let is_whole = carry_out(&differences, client, args.dry_run, output).await?;
    if differences.is_empty() {
        output.note("the cluster is as the file says");
    } else if args.dry_run {
        output.note("nothing was changed: without --dry-run this is done");
    }
    Ok(if is_whole { Exit::Done } else { Exit::Conflict })
}

/// The question before topics get fewer replicas; `None` if none does.
fn fewer_replicas(differences: &[Difference], found: &Declaration) -> Option<String> {
    let is_fewer = |difference: &&Difference| match &difference.step {
        Step::Replicate(topic, factor) => {
            let had = found.topics.get(topic.as_str()).map_or(0, |had| had.replication_factor);
            *factor < had
        }
        Step::Create(..)
        | Step::Grow(..)
        | Step::Configure(..)
        | Step::Setting(..)
        | Step::User(..)
        | Step::Rules { .. }
        | Step::Quota(_)
        | Step::Commit(..)
        | Step::Nothing => false,
    };
    let fewer: Vec<&str> = differences
        .iter()
        .filter(is_fewer)
        .map(|difference| difference.change.trim_start_matches("~ "))
        .collect();
    (!fewer.is_empty()).then(|| format!("{}. Go on?", fewer.join("; ")))
}

/// Takes the steps, unless it is only to be told what they are; whether none is left to a person.
async fn carry_out(
    differences: &[Difference],
    client: &Client,
    dry_run: bool,
    output: &mut Output,
) -> Result<bool, Failure> {
    let mut is_whole = true;
    for difference in differences {
        if matches!(difference.step, Step::Nothing) {
            is_whole = false;
        } else if !dry_run {
            take(&difference.step, client).await?;
        }
        output.done(difference, |difference| difference.change.clone())?;
        output.flush()?;
    }
    Ok(is_whole)
}

fn read_file(path: &Path) -> Result<Declaration, Failure> {
    let mut text = String::new();
    if path == Path::new("-") {
        std::io::stdin().read_to_string(&mut text)?;
    } else {
        text = std::fs::read_to_string(path).map_err(|error| Failure::file(path, &error))?;
    }
    let read = if text.trim_start().starts_with('{') {
        serde_json::from_str(&text).map_err(|error| error.to_string())
    } else {
        toml::from_str(&text).map_err(|error| error.to_string())
    };
    read.map_err(|why| Failure::new(Exit::Usage, format!("{}: {}", path.display(), why.trim_end())))
}

async fn take(step: &Step, client: &Client) -> Result<(), Failure> {
    match step {
        Step::Create(topic, new) => drop(client.create(topic, new).await?),
        Step::Grow(topic, partitions) => drop(client.grow(topic, *partitions).await?),
        Step::Replicate(topic, factor) => {
            drop(client.set_replication_factor(topic, *factor).await?);
        }
        Step::Configure(topic, changes) => drop(client.alter(topic, changes).await?),
        Step::Setting(name, value) => {
            let change = BTreeMap::from([(name.clone(), value.clone())]);
            client.set_cluster_config(&change).await?;
        }
        Step::User(name, UserDeclared { admin, roles }) => {
            let wanted =
                UserWanted { password: None, admin: Some(*admin), roles: Some(roles.clone()) };
            client.set_user(name, &wanted).await?;
        }
        Step::Rules { add, remove } => client.change_access_rules(add, remove).await?,
        Step::Quota(quota) => client.set_quota(quota).await?,
        Step::Commit(group, offsets) => client.commit(group, None, offsets).await?,
        Step::Nothing => {}
    }
    Ok(())
}

fn compare(
    found: &Declaration,
    wanted: &Declaration,
    prune: bool,
) -> Result<Vec<Difference>, Failure> {
    let mut all = Vec::new();
    let mut add = |change: String, step: Step| all.push(Difference { change, step });
    for (name, topic) in &wanted.topics {
        compare_topic(&topic_name(name)?, found.topics.get(name), topic, &mut add);
    }
    compare_settings(&found.settings, &wanted.settings, prune, &mut add);
    for (name, user) in &wanted.users {
        match found.users.get(name) {
            Some(known) if known == user => {}
            Some(_) => add(format!("~ user {name}"), Step::User(name.clone(), user.clone())),
            None => add(
                format!("! user {name} has no password: ottla user create {name}"),
                Step::Nothing,
            ),
        }
    }
    let lacks = |rule: &&AccessRule| !found.access_rules.contains(rule);
    let rules: Vec<AccessRule> = wanted.access_rules.iter().filter(lacks).cloned().collect();
    rules.iter().try_for_each(check_rule)?;
    let extra = |rule: &&AccessRule| prune && !wanted.access_rules.contains(rule);
    let remove: Vec<AccessRule> = found.access_rules.iter().filter(extra).cloned().collect();
    if !rules.is_empty() || !remove.is_empty() {
        let (come, go) = (rules.len(), remove.len());
        add(format!("~ access rules: {come} more, {go} fewer"), Step::Rules { add: rules, remove });
    }
    for quota in wanted.quotas.iter().filter(|quota| !found.quotas.contains(quota)) {
        add(format!("~ quota of {}", owner(quota)), Step::Quota(quota.clone()));
    }
    let is_owned = |quota: &OwnedQuota| wanted.quotas.iter().any(|it| owner(it) == owner(quota));
    for quota in found.quotas.iter().filter(|quota| prune && !is_owned(quota)) {
        let (user, client_id) = (quota.user.clone(), quota.client_id.clone());
        let none = OwnedQuota { user, client_id, ip: quota.ip.clone(), ..OwnedQuota::default() };
        add(format!("- quota of {}", owner(quota)), Step::Quota(none));
    }
    for (group, topics) in &wanted.offsets {
        let known = found.offsets.get(group);
        let mut commits = Vec::new();
        for (topic, partitions) in topics {
            for (partition, offset) in partitions {
                let has = known.and_then(|known| known.get(topic)?.get(partition));
                if has == Some(offset) {
                    continue;
                }
                let number = partition.parse().map_err(|_not_a_number| {
                    let message = format!("group {group}: {topic} has no partition {partition:?}");
                    Failure::new(Exit::Usage, message)
                })?;
                let at =
                    TopicPartition { topic: topic_name(topic)?, partition: PartitionId(number) };
                commits.push(Commit::new(at, *offset));
            }
        }
        if !commits.is_empty() {
            let offsets = counted(commits.len(), "offset");
            add(format!("~ group {group}: {offsets}"), Step::Commit(group.clone(), commits));
        }
    }
    Ok(all)
}

fn owner(quota: &OwnedQuota) -> String {
    let part =
        |kind: &str, name: &Option<String>| name.as_ref().map(|name| format!("{kind} {name}"));
    let parts =
        [part("user", &quota.user), part("client", &quota.client_id), part("address", &quota.ip)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn compare_settings(
    found: &BTreeMap<String, String>,
    wanted: &BTreeMap<String, String>,
    prune: bool,
    add: &mut impl FnMut(String, Step),
) {
    let set = wanted.iter().filter(|(key, value)| found.get(*key) != Some(value));
    for (name, value) in set {
        let before = found.get(name).map_or("default", String::as_str);
        let change = format!("~ setting {name} was {before}, becomes {value}");
        add(change, Step::Setting(name.clone(), Some(value.clone())));
    }
    for name in found.keys().filter(|name| prune && !wanted.contains_key(*name)) {
        add(format!("- setting {name}"), Step::Setting(name.clone(), None));
    }
}

fn compare_topic(
    name: &TopicName,
    found: Option<&TopicDeclared>,
    wanted: &TopicDeclared,
    add: &mut impl FnMut(String, Step),
) {
    let TopicDeclared { partitions, replication_factor, config } = wanted;
    let Some(found) = found else {
        let new = NewTopic {
            partitions: Some(*partitions),
            replication_factor: Some(*replication_factor),
            config: config.clone(),
        };
        let change = format!(
            "+ topic {name}: {}, {}",
            counted(*partitions, "partition"),
            counted(*replication_factor, "replica")
        );
        return add(change, Step::Create(name.clone(), new));
    };
    let had = found.partitions;
    if *partitions > had {
        let change = format!("~ topic {name}: {had} partitions become {partitions}");
        add(change, Step::Grow(name.clone(), *partitions));
    } else if *partitions < had {
        let change = format!("! topic {name} has {had} partitions: it cannot have fewer");
        add(change, Step::Nothing);
    }
    if *replication_factor != found.replication_factor {
        let had = found.replication_factor;
        let change = format!("~ topic {name}: {had} replicas become {replication_factor}");
        add(change, Step::Replicate(name.clone(), *replication_factor));
    }
    let set = config.iter().filter(|(key, value)| {
        !is_satisfied(key, found.config.get(*key).map(String::as_str), value)
    });
    let set = set.map(|(key, value)| (key.clone(), Some(value.clone())));
    let reset = found.config.keys().filter(|key| !config.contains_key(*key));
    let changes: BTreeMap<String, Option<String>> =
        set.chain(reset.map(|key| (key.clone(), None))).collect();
    for (key, value) in &changes {
        let before = found.config.get(key).map_or("default", String::as_str);
        let after = value.as_deref().unwrap_or("default");
        let change = format!("~ topic {name}: {key} was {before}, becomes {after}");
        // The first step applies all changes at once, because one of the two compaction lags alone may be invalid.
        add(change, Step::Configure(name.clone(), changes.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declared(text: &str) -> Declaration {
        toml::from_str(text).unwrap()
    }

    fn changes(found: &str, wanted: &str, prune: bool) -> Vec<String> {
        let all = compare(&declared(found), &declared(wanted), prune).unwrap();
        all.into_iter().map(|difference| difference.change).collect()
    }

    const ORDERS: &str = "[topics.orders]\npartitions = 3\nreplication_factor = 3\n";

    #[test]
    fn what_is_as_it_should_be_needs_no_step() {
        let whole = format!(
            "{ORDERS}[settings]\nlog-level = \"warn\"\n[users.a]\nadmin = true\n[[quotas]]\nuser = \"a\"\nfetch_bytes_per_second = 9\n\
             [offsets.g.orders]\n0 = 7\n"
        );
        assert_eq!(changes(&whole, &whole, true), [""; 0]);
        let text = toml::to_string(&declared(&whole)).unwrap();
        assert_eq!(declared(&text), declared(&whole), "{text}");
    }

    #[test]
    fn settings_are_compared_by_value_and_changed_together() {
        let with = |settings: &str| format!("{ORDERS}[topics.orders.config]\n{settings}");
        let found = with("'cleanup.policy' = 'compact,delete'");
        let wanted = with("'cleanup.policy' = 'compact, delete'\npreallocate = 'true'");
        assert_eq!(changes(&found, &wanted, false), [""; 0]);

        let lags = |min, max| {
            with(&format!("'min.compaction.lag.ms' = '{min}'\n'max.compaction.lag.ms' = '{max}'"))
        };
        let planned = compare(&declared(&lags(30, 40)), &declared(&lags(1, 2)), false).unwrap();
        assert!(matches!(&planned[0].step, Step::Configure(_, both) if both.len() == 2));
    }

    #[test]
    fn each_difference_is_told_with_before_and_after() {
        let wanted = format!(
            "{ORDERS}[topics.orders.config]\n\"retention.ms\" = \"5\"\n[topics.new]\npartitions = 1\n\
             replication_factor = 1\n[offsets.g.orders]\n0 = 7\n"
        );
        assert_eq!(
            changes(ORDERS, &wanted, false),
            [
                "+ topic new: 1 partition, 1 replica",
                "~ topic orders: retention.ms was default, becomes 5",
                "~ group g: 1 offset",
            ]
        );
        let fewer = ORDERS.replace("replication_factor = 3", "replication_factor = 1");
        let (found, fewer) = (declared(ORDERS), declared(&fewer));
        let question = fewer_replicas(&compare(&found, &fewer, false).unwrap(), &found);
        assert_eq!(question.unwrap(), "topic orders: 3 replicas become 1. Go on?");
        assert_eq!(fewer_replicas(&compare(&fewer, &found, false).unwrap(), &fewer), None);
        let fewer = ORDERS.replace("partitions = 3", "partitions = 2");
        assert!(changes(ORDERS, &fewer, false)[0].starts_with("! topic orders has 3 partitions"));
        let setting = "[settings]\nlog-level = \"warn\"\n";
        assert_eq!(changes("", setting, false), ["~ setting log-level was default, becomes warn"]);
        assert_eq!(changes(setting, "", false), [""; 0], "what is not named stays");
        assert_eq!(changes(setting, "", true), ["- setting log-level"]);
        let quota = "[topics]\n[[quotas]]\nuser = \"a\"\nfetch_bytes_per_second = 9\n";
        assert_eq!(changes(quota, "", false), [""; 0], "what is not named stays");
        assert_eq!(changes(quota, "", true), ["- quota of user a"]);
    }
}
