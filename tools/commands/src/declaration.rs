//! `ottla cluster export` and `apply`: the configuration of a cluster as a readable file, suitable
//! for version control. The file contains topics and queues with their settings, cluster-wide
//! broker settings, users without passwords, ACLs, quotas, and the offsets of consumer groups and
//! queues.
//!
//! `apply` compares the file with the cluster and makes only the missing changes, so it is
//! idempotent. Anything that the file does not list is kept, except that `--prune` removes unlisted
//! broker settings, ACLs, quotas, settings of topics and topics of queues. All changes are
//! validated before the first one is made.

mod acls;
mod defaults;
mod file;
mod queues;
mod validate;

use super::guard::{self, YesFlag};
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::size::pluralize;
use client::{AccessRule, Client, Commit, NewTopic, QuotaEntry, UserUpdate};
use copy::declaration::{Declaration, TopicDeclaration, UserDeclaration};
use copy::transfer::cluster_state::format_quota_entity;
use copy::transfer::plan::{built_in, setting_changes, setting_lines};
use copy::transfer::queue_plan::QueueStep;
use copy::transfer::source::parse_topic_name;
use defaults::TopicDefaults;
use protocol::TopicName;
use protocol::api::{Impact, ResetRow};
use serde::Serialize;
use server_core::config::{LIVE, check_live, plain_value};
use server_core::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The contents of a file, whose topics may omit their partition count and replication factor.
type Desired = Declaration<Option<u32>>;

/// Flags of `ottla cluster export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Include the committed offsets of consumer groups and the start offsets of queues
    #[arg(long)]
    offsets: bool,
}

/// Flags of `ottla cluster apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The file to apply, or - for standard input
    file: PathBuf,
    /// Validate and show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Also remove broker settings, ACLs and quotas that are not in the file, the unlisted
    /// settings of its topics, and the unlisted topics of its queues
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    sure: YesFlag,
}

/// A difference between the cluster and the file, with the step that resolves it.
#[derive(Debug, Clone, Serialize)]
struct Difference {
    /// A description of the change, or the reason why it cannot be applied.
    change: String,
    #[serde(skip)]
    step: ApplyStep,
}

#[derive(Debug, Clone)]
enum ApplyStep {
    Create(TopicName, NewTopic),
    AddPartitions(TopicName, u32),
    SetReplicationFactor(TopicName, u32),
    Configure(TopicName, BTreeMap<String, Option<String>>),
    Setting(String, Option<String>),
    User(String, UserDeclaration),
    Acls {
        add: Vec<AccessRule>,
        remove: Vec<AccessRule>,
    },
    Quota(QuotaEntry),
    Commit(String, Vec<Commit>),
    Queue(QueueStep),
    /// The difference must be resolved manually.
    Manual,
}

/// Prints the configuration of the cluster.
pub(crate) async fn export(
    args: &ExportArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut current = Declaration::read(client, args.offsets).await?;
    let defaults = TopicDefaults::current(&client.cluster_config().await?);
    for topic in current.topics.values_mut() {
        let exceptions = defaults.exceptions(&topic.config);
        topic.config.extend(exceptions);
    }
    for omission in Declaration::hidden(client, args.offsets).await? {
        output.warn(format!("the export omits {omission}"));
    }
    if !args.offsets {
        current.queues.values_mut().for_each(|queue| queue.offsets.clear());
    } else if let Some(missing) = current.missing_start_offsets().first() {
        return Err(Failure::new(Exit::Unavailable, format!("cannot read {missing}")));
    }
    let current = Box::pin(current.without_unchosen_factors(client)).await?;
    let text =
        toml::to_string(&current).map_err(|error| Failure::new(Exit::Failed, error.to_string()));
    let text = text?;
    if output.format() == Format::Text && !output.is_terminal() {
        // The file is read back by `apply`, so its names must not be escaped.
        output.bytes(format!("{}\n", text.trim_end()).as_bytes())?;
    } else {
        output.result(&current, |_| text.trim_end().to_owned())?;
    }
    Ok(Exit::Done)
}

/// Changes the cluster to match the file.
pub(crate) async fn apply(
    args: &ApplyArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut desired = file::read(&args.file)?;
    let mut current = Declaration::read(client, !desired.offsets.is_empty()).await?;
    let cluster = client.cluster_config().await?;
    let defaults = TopicDefaults::after(&cluster, &desired.settings, args.prune);
    defaults.complete(&current, &mut desired, args.prune);
    TopicDefaults::current(&cluster).reveal(&mut current, &desired);
    let differences = diff(&current, &desired, args.prune)?;
    validate::Plan { current: &current, desired: &desired, differences: &differences }
        .validate(client, args.dry_run, output)
        .await?;
    if let (Some(question), false) =
        (replica_reduction_prompt(&differences, &current), args.dry_run)
    {
        output.confirm(args.sure.yes, &question).await?;
    }
    if let Some(user) = acls::locked_out_caller(&current, &desired, args.prune, client).await? {
        output.warn(format!(
            "the file does not let {user} alter the cluster from every host that it can now, so another user may have to undo this change"
        ));
        output.confirm(args.sure.yes || args.dry_run, "Restrict your own access?").await?;
    }
    let mut is_lossy = false;
    let mut impacts: Vec<Option<Impact>> = Vec::new();
    for difference in &differences {
        let is_denied = |failure: &Failure| failure.error_code.is_some_and(|it| it / 100 == 403);
        let impact = match preview(&difference.step, client).await {
            // A dry run only warns about a denial, so that a user who may not change the cluster
            // can still review a file.
            Err(failure) if args.dry_run && is_denied(&failure) => {
                let (change, reason) = (&difference.change, failure.message);
                output.warn(format!("{change}: not checked by the cluster: {reason}"));
                None
            }
            result => result?,
        };
        // Warn once per topic, because the steps for its settings all have the same impact.
        if let Some(impact) = impact.as_ref().filter(|_| impacts.last() != Some(&impact)) {
            is_lossy |= guard::warn(impact, output);
        }
        impacts.push(impact);
    }
    output.confirm(args.sure.yes || args.dry_run || !is_lossy, "Apply the file?").await?;
    let is_resolved =
        apply_differences(&differences, &impacts, client, (args.dry_run, args.sure.yes), output)
            .await?;
    if differences.is_empty() {
        output.note("the cluster already matches the file");
    } else if args.dry_run {
        output.note("nothing was changed; omit --dry-run to apply these changes");
    }
    Ok(if is_resolved { Exit::Done } else { Exit::Conflict })
}

/// Returns what a step would destroy, if it is a guarded change.
async fn preview(step: &ApplyStep, client: &Client) -> Result<Option<Impact>, Failure> {
    let step = match step {
        ApplyStep::Configure(topic, changes) => {
            ApplyStep::Configure(topic.clone(), without_resets(changes))
        }
        ApplyStep::AddPartitions(..) | ApplyStep::Setting(..) => step.clone(),
        ApplyStep::Queue(step) if !step.is_new => {
            ApplyStep::Queue(queues::removals(step, client).await?)
        }
        ApplyStep::Commit(group, offsets) => {
            return preview_commit(group, offsets, client).await.map(Some);
        }
        ApplyStep::Queue(_)
        | ApplyStep::Create(..)
        | ApplyStep::SetReplicationFactor(..)
        | ApplyStep::User(..)
        | ApplyStep::Acls { .. }
        | ApplyStep::Quota(_)
        | ApplyStep::Manual => return Ok(None),
    };
    Ok(Some(client.preview(|client| async move { apply_step(&step, &client).await }).await?))
}

/// Returns the records that a group would skip. A topic or a partition that the file adds has none.
async fn preview_commit(
    group: &str,
    offsets: &[Commit],
    client: &Client,
) -> Result<Impact, Failure> {
    let topics = client.topics().await?;
    let counts: BTreeMap<_, _> =
        topics.iter().map(|it| (it.name.as_str(), it.partitions)).collect_map();
    let exists = |commit: &&Commit| {
        counts.get(commit.at.topic.as_str()).is_some_and(|count| commit.at.partition.0 < *count)
    };
    let row = |commit: &Commit| ResetRow {
        topic: commit.at.topic.to_string(),
        partition: commit.at.partition.0,
        from: None,
        to: commit.offset,
    };
    let rows: Vec<ResetRow> = offsets.iter().filter(exists).map(row).collect();
    Ok(client.preview(|client| async move { client.apply_reset(group, &rows).await }).await?)
}

/// Replaces the resets of a step with their results. Until the file's defaults are applied, the
/// cluster would judge a reset by its present ones.
fn without_resets(changes: &BTreeMap<String, Option<String>>) -> BTreeMap<String, Option<String>> {
    let result = |(name, value): (&String, &Option<String>)| {
        (name.clone(), value.as_deref().or(built_in(name)).map(str::to_owned))
    };
    changes.iter().map(result).collect_map()
}

/// Returns the confirmation prompt for lowering replication factors, or `None` if no topic loses
/// replicas.
fn replica_reduction_prompt(differences: &[Difference], current: &Declaration) -> Option<String> {
    let is_reduction = |difference: &&Difference| match &difference.step {
        ApplyStep::SetReplicationFactor(topic, factor) => {
            let previous = current
                .topics
                .get(topic.as_str())
                .map_or(0, |previous| previous.replication_factor);
            *factor < previous
        }
        ApplyStep::Create(..)
        | ApplyStep::AddPartitions(..)
        | ApplyStep::Configure(..)
        | ApplyStep::Setting(..)
        | ApplyStep::User(..)
        | ApplyStep::Acls { .. }
        | ApplyStep::Quota(_)
        | ApplyStep::Commit(..)
        | ApplyStep::Queue(_)
        | ApplyStep::Manual => false,
    };
    let reductions: Vec<&str> = differences
        .iter()
        .filter(is_reduction)
        .map(|difference| difference.change.trim_start_matches("~ "))
        .collect();
    (!reductions.is_empty()).then(|| format!("{}. Continue?", reductions.join("; ")))
}

/// Prints each difference and, unless `dry_run` is set, applies it. Returns `false` if any must be
/// resolved manually.
async fn apply_differences(
    differences: &[Difference],
    impacts: &[Option<Impact>],
    client: &Client,
    (dry_run, is_sure): (bool, bool),
    output: &mut Output,
) -> Result<bool, Failure> {
    let mut is_resolved = true;
    for (difference, impact) in differences.iter().zip(impacts) {
        if matches!(difference.step, ApplyStep::Manual) {
            is_resolved = false;
        } else if !dry_run {
            let step = &difference.step;
            let mut client = client.clone();
            if let Some(shown) = impact.as_ref().filter(|_| !matches!(step, ApplyStep::Commit(..)))
            {
                client =
                    client.confirming(&review_step(step, shown, &client, is_sure, output).await?);
            }
            apply_step(step, &client).await?;
        }
        output.done(difference, |difference| difference.change.clone())?;
        output.flush()?;
    }
    Ok(is_resolved)
}

/// Previews the whole step, which may depend on the earlier ones. Asks again if it destroys
/// anything that the first preview has not `shown`.
async fn review_step(
    step: &ApplyStep,
    shown: &Impact,
    client: &Client,
    is_sure: bool,
    output: &mut Output,
) -> Result<Impact, Failure> {
    let mut impact =
        client.preview(|client| async move { apply_step(step, &client).await }).await?;
    impact.losses.retain(|loss| {
        let key = (loss.kind, &loss.topic, &loss.reader);
        shown.losses.iter().all(|other| (other.kind, &other.topic, &other.reader) != key)
    });
    let is_lossy = guard::warn(&impact, output);
    output.confirm(is_sure || !is_lossy, "Apply the rest of the file?").await?;
    Ok(impact)
}

async fn apply_step(step: &ApplyStep, client: &Client) -> Result<(), client::Error> {
    match step {
        ApplyStep::Create(topic, new_topic) => drop(client.create(topic, new_topic).await?),
        ApplyStep::AddPartitions(topic, partitions) => drop(client.grow(topic, *partitions).await?),
        ApplyStep::SetReplicationFactor(topic, factor) => {
            drop(client.set_replication_factor(topic, *factor).await?);
        }
        ApplyStep::Configure(topic, changes) => drop(client.alter(topic, changes).await?),
        ApplyStep::Setting(name, value) => {
            let change = BTreeMap::from([(name.clone(), value.clone())]);
            client.set_cluster_config(&change).await?;
        }
        ApplyStep::User(name, UserDeclaration { admin, roles }) => {
            let update =
                UserUpdate { password: None, admin: Some(*admin), roles: Some(roles.clone()) };
            client.set_user(name, &update).await?;
        }
        ApplyStep::Acls { add, remove } => client.change_access_rules(add, remove).await?,
        ApplyStep::Quota(quota) => client.set_quota(quota).await?,
        ApplyStep::Commit(group, offsets) => client.commit(group, None, offsets).await?,
        ApplyStep::Queue(step) => step.apply(client).await?,
        ApplyStep::Manual => {}
    }
    Ok(())
}

fn diff(current: &Declaration, desired: &Desired, prune: bool) -> Result<Vec<Difference>, Failure> {
    let mut differences = Vec::new();
    let mut add = |change: String, step: ApplyStep| differences.push(Difference { change, step });
    // Cluster settings come first, because they include the defaults that new topics get.
    diff_settings(&current.settings, &desired.settings, prune, &mut add);
    for (name, topic) in &desired.topics {
        diff_topic(&parse_topic_name(name)?, current.topics.get(name), topic, &mut add);
    }
    for (name, user) in &desired.users {
        match current.users.get(name) {
            Some(existing) if existing == user => {}
            Some(_) => add(format!("~ user {name}"), ApplyStep::User(name.clone(), user.clone())),
            None => add(
                format!(
                    "! user {name} does not exist, and the file has no credentials: ottla user create {name}"
                ),
                ApplyStep::Manual,
            ),
        }
    }
    let [current_acls, desired_acls] =
        [&current.access_rules, &desired.access_rules].map(BTreeSet::from_iter);
    let added: Vec<AccessRule> = desired_acls.difference(&current_acls).copied().cloned().collect();
    let remove: Vec<AccessRule> =
        current_acls.difference(&desired_acls).filter(|_| prune).copied().cloned().collect();
    if !added.is_empty() || !remove.is_empty() {
        let add_count = added.len();
        let remove_count = remove.len();
        add(
            format!("~ ACLs: {add_count} to add, {remove_count} to remove"),
            ApplyStep::Acls { add: added, remove },
        );
    }
    diff_quotas(&current.quotas, &desired.quotas, prune, &mut add);
    for step in queues::diff(current, desired, prune)? {
        add(step.line(), ApplyStep::Queue(step));
    }
    let committed = current.commits()?;
    for (group, mut commits) in desired.commits()? {
        let existing: BTreeMap<_, _> = committed
            .get(group)
            .into_iter()
            .flatten()
            .map(|commit| (&commit.at, commit))
            .collect_map();
        // If the offsets are equal and the file has no metadata, keep the existing metadata.
        commits.retain(|commit| {
            existing.get(&commit.at).is_none_or(|existing| {
                existing.offset != commit.offset
                    || (!commit.metadata.is_empty() && existing.metadata != commit.metadata)
            })
        });
        if !commits.is_empty() {
            let offsets = pluralize(commits.len(), "offset");
            add(
                format!("~ group {group}: {offsets}"),
                ApplyStep::Commit(group.to_owned(), commits),
            );
        }
    }
    Ok(differences)
}

/// Returns the user, client id and address that a quota applies to.
fn quota_entity(quota: &QuotaEntry) -> [Option<&str>; 3] {
    [&quota.user, &quota.client_id, &quota.ip].map(Option::as_deref)
}

fn diff_quotas(
    current: &[QuotaEntry],
    desired: &[QuotaEntry],
    prune: bool,
    add: &mut impl FnMut(String, ApplyStep),
) {
    let existing: BTreeMap<_, _> = current.iter().map(|it| (quota_entity(it), it)).collect();
    for quota in desired.iter().filter(|it| existing.get(&quota_entity(it)) != Some(it)) {
        add(format!("~ quota of {}", format_quota_entity(quota)), ApplyStep::Quota(quota.clone()));
    }
    let declared: BTreeSet<_> = desired.iter().map(quota_entity).collect();
    for quota in current.iter().filter(|it| prune && !declared.contains(&quota_entity(it))) {
        let user = quota.user.clone();
        let client_id = quota.client_id.clone();
        let unlimited =
            QuotaEntry { user, client_id, ip: quota.ip.clone(), ..QuotaEntry::default() };
        add(format!("- quota of {}", format_quota_entity(quota)), ApplyStep::Quota(unlimited));
    }
}

/// Returns whether two texts are spellings of the same value of a broker setting.
fn is_same_value(name: &str, current: &str, desired: &str) -> bool {
    if !LIVE.contains(&name) {
        return plain_value(name, current) == plain_value(name, desired);
    }
    let parse = |value| check_live(name, Some(value)).ok();
    if name == defaults::SETTINGS
        && let Some((current, desired)) = parse(current).zip(parse(desired))
    {
        return setting_changes(&current.new_topic_settings.0, &desired.new_topic_settings.0)
            .is_empty();
    }
    current == desired || parse(current).is_some_and(|current| Some(current) == parse(desired))
}

fn diff_settings(
    current: &BTreeMap<String, String>,
    desired: &BTreeMap<String, String>,
    prune: bool,
    add: &mut impl FnMut(String, ApplyStep),
) {
    let changed = desired.iter().filter(|(name, value)| {
        current.get(*name).is_none_or(|current| !is_same_value(name, current, value))
    });
    for (name, value) in changed {
        let previous = current.get(name).map_or("default", String::as_str);
        let change = format!("~ setting {name}: from {previous} to {value}");
        add(change, ApplyStep::Setting(name.clone(), Some(value.clone())));
    }
    for name in current.keys().filter(|name| prune && !desired.contains_key(*name)) {
        add(format!("- setting {name}"), ApplyStep::Setting(name.clone(), None));
    }
}

fn diff_topic(
    name: &TopicName,
    current: Option<&TopicDeclaration>,
    desired: &TopicDeclaration<Option<u32>>,
    add: &mut impl FnMut(String, ApplyStep),
) {
    let TopicDeclaration { partitions, replication_factor, config } = desired;
    let Some(current) = current else {
        let new_topic = NewTopic {
            partitions: *partitions,
            replication_factor: *replication_factor,
            config: config.clone(),
        };
        let change = format!(
            "+ topic {name}: {}, {}",
            partitions.map_or("default partition count".into(), |it| pluralize(it, "partition")),
            replication_factor
                .map_or("default replication factor".into(), |it| pluralize(it, "replica"))
        );
        return add(change, ApplyStep::Create(name.clone(), new_topic));
    };
    let previous = current.partitions;
    let partitions = partitions.unwrap_or(previous);
    if partitions > previous {
        let change = format!("~ topic {name}: from {previous} to {partitions} partitions");
        add(change, ApplyStep::AddPartitions(name.clone(), partitions));
    } else if partitions < previous {
        let change =
            format!("! topic {name} has {previous} partitions: the count cannot be reduced");
        add(change, ApplyStep::Manual);
    }
    let replication_factor = replication_factor.unwrap_or(current.replication_factor);
    if replication_factor != current.replication_factor {
        let previous = current.replication_factor;
        let change =
            format!("~ topic {name}: replication factor from {previous} to {replication_factor}");
        add(change, ApplyStep::SetReplicationFactor(name.clone(), replication_factor));
    }
    let changes = setting_changes(&current.config, config);
    for change in setting_lines(name, &current.config, &changes) {
        // Every step carries all changes, because changing the minimum or maximum compaction lag
        // alone may be invalid.
        add(change, ApplyStep::Configure(name.clone(), changes.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: serde::de::DeserializeOwned>(text: &str) -> T {
        toml::from_str(text).unwrap()
    }

    fn changes(current: &str, desired: &str, prune: bool) -> Vec<String> {
        let differences = diff(&parse(current), &parse(desired), prune).unwrap();
        differences.into_iter().map(|difference| difference.change).collect()
    }

    const ORDERS: &str = "[topics.orders]\npartitions = 3\nreplication_factor = 3\n";

    #[test]
    fn a_state_that_matches_the_declaration_needs_no_changes() {
        let full = format!(
            "{ORDERS}[settings]\nlog-level = \"warn\"\n[users.a]\nadmin = true\n[[quotas]]\nuser = \"a\"\nfetch_bytes_per_second = 9\n\
             [offsets.g.orders]\n0 = 7\n"
        );
        assert_eq!(changes(&full, &full, true), [""; 0]);
        let text = toml::to_string(&parse::<Declaration>(&full)).unwrap();
        assert_eq!(parse::<Desired>(&text), parse(&full), "{text}");
    }

    #[test]
    fn an_omitted_count_never_changes_an_existing_topic() {
        assert_eq!(changes(ORDERS, "[topics.orders]", true), [""; 0]);
        assert_eq!(
            changes(ORDERS, "[topics.orders]\npartitions = 4", true),
            ["~ topic orders: from 3 to 4 partitions"]
        );
    }

    #[test]
    fn settings_are_compared_by_value_and_changed_together() {
        let with_config = |settings: &str| format!("{ORDERS}[topics.orders.config]\n{settings}");
        let current = with_config("'cleanup.policy' = 'compact,delete'");
        let desired = with_config("'cleanup.policy' = 'compact, delete'\npreallocate = 'true'");
        assert_eq!(changes(&current, &desired, false), [""; 0]);

        let lags = |min, max| {
            with_config(&format!(
                "'min.compaction.lag.ms' = '{min}'\n'max.compaction.lag.ms' = '{max}'"
            ))
        };
        let planned = diff(&parse(&lags(30, 40)), &parse(&lags(1, 2)), false).unwrap();
        assert!(matches!(&planned[0].step, ApplyStep::Configure(_, both) if both.len() == 2));
    }

    #[test]
    fn each_difference_is_reported_with_old_and_new_values() {
        let desired = format!(
            "{ORDERS}[topics.orders.config]\n\"retention.ms\" = \"5\"\n[topics.new]\npartitions = 1\n\
             replication_factor = 1\n[offsets.g.orders]\n0 = 7\n"
        );
        assert_eq!(
            changes(ORDERS, &desired, false),
            [
                "+ topic new: 1 partition, 1 replica",
                "~ topic orders: retention.ms from default to 5",
                "~ group g: 1 offset",
            ]
        );
        let reduced = ORDERS.replace("replication_factor = 3", "replication_factor = 1");
        let prompt = |current: &str, desired: &str| {
            let current = parse(current);
            replica_reduction_prompt(&diff(&current, &parse(desired), false).unwrap(), &current)
        };
        let question = prompt(ORDERS, &reduced);
        assert_eq!(question.unwrap(), "topic orders: replication factor from 3 to 1. Continue?");
        assert_eq!(prompt(&reduced, ORDERS), None);
        let reduced = ORDERS.replace("partitions = 3", "partitions = 2");
        assert!(changes(ORDERS, &reduced, false)[0].starts_with("! topic orders has 3 partitions"));
        let setting = "[settings]\nlog-level = \"warn\"\n";
        assert_eq!(changes("", setting, false), ["~ setting log-level: from default to warn"]);
        assert_eq!(changes(setting, "", false), [""; 0], "unlisted settings are kept");
        assert_eq!(changes(setting, "", true), ["- setting log-level"]);
        let quota = "[topics]\n[[quotas]]\nuser = \"a\"\nfetch_bytes_per_second = 9\n";
        assert_eq!(changes(quota, "", false), [""; 0], "unlisted quotas are kept");
        assert_eq!(changes(quota, "", true), ["- quota of user a"]);
    }
}
