//! Plans and applies changes to cluster-wide state: users, ACLs, quotas and dynamic broker settings.

use super::remote::RemoteCluster;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::size::counted;
use crate::commands::user::check_rule;
use clap::ValueEnum;
use client::{AccessRule, OwnedQuota};
use protocol::api::{Inventory, UserCredentials};
use server::config::check_live;
use server::security::{Password, UserName};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of ACLs per request.
const RULES_AT_ONCE: usize = 5000;

/// A kind of cluster-wide state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ClusterStateKind {
    /// Users with their password verifiers and token hashes
    Users,
    /// ACLs
    Acls,
    /// Quotas of users, client ids and IP addresses
    Quotas,
    /// Cluster-wide broker settings (`ottla config`)
    Settings,
}

/// The user, the client id and the address that a quota applies to.
type QuotaOwner = (Option<String>, Option<String>, Option<String>);

/// The cluster-wide state of a cluster or a backup. Kinds that were not read are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterWideState {
    pub(crate) users: BTreeMap<String, UserCredentials>,
    pub(crate) rules: BTreeSet<AccessRule>,
    pub(crate) quotas: BTreeMap<QuotaOwner, OwnedQuota>,
    pub(crate) settings: BTreeMap<String, String>,
}

/// The changes that make the target's cluster-wide state match the source's.
#[derive(Debug, Default)]
pub(crate) struct ClusterWideStatePlan {
    set: ClusterWideState,
    remove: ClusterWideState,
    pub(crate) lines: Vec<String>,
}

/// Indexes quotas by the entity that they apply to.
pub(crate) fn by_owner(quotas: Vec<OwnedQuota>) -> BTreeMap<QuotaOwner, OwnedQuota> {
    let owner = |it: &OwnedQuota| (it.user.clone(), it.client_id.clone(), it.ip.clone());
    quotas.into_iter().map(|quota| (owner(&quota), quota)).collect()
}

/// Formats the entity that a quota applies to, such as `user alice, client app`.
pub(crate) fn quota_owner(quota: &OwnedQuota) -> String {
    let part =
        |kind: &str, name: &Option<String>| name.as_ref().map(|name| format!("{kind} {name}"));
    let parts =
        [part("user", &quota.user), part("client", &quota.client_id), part("address", &quota.ip)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

impl ClusterStateKind {
    /// Returns the value that selects this kind in `--include`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Users => "users",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
            Self::Settings => "settings",
        }
    }
}

impl ClusterWideState {
    /// Reads the given kinds of state from a cluster.
    pub(crate) async fn read(
        remote: &RemoteCluster,
        parts: &[ClusterStateKind],
    ) -> Result<Self, Failure> {
        let (client, mut access) = (remote.client(), Self::default());
        for part in parts {
            match part {
                ClusterStateKind::Users => {
                    access.users = match remote.retry(|| client.export_credentials()).await {
                        Err(error) if error.code() == Some(404) => {
                            let message = "this cluster's version does not support exporting or importing users";
                            return Err(
                                Failure::new(Exit::Conflict, message).hint("upgrade the cluster")
                            );
                        }
                        users => users?,
                    };
                }
                ClusterStateKind::Acls => {
                    access.rules =
                        remote.retry(|| client.access_rules()).await?.into_iter().collect();
                }
                ClusterStateKind::Quotas => {
                    access.quotas = by_owner(remote.retry(|| client.quotas()).await?);
                }
                ClusterStateKind::Settings => {
                    let all = remote.retry(|| client.cluster_config()).await?.into_iter();
                    let set = all.filter(|setting| !setting.is_default);
                    access.settings = set.map(|setting| (setting.name, setting.value)).collect();
                }
            }
        }
        Ok(access)
    }

    /// Returns the number of entries of one kind.
    pub(crate) fn len(&self, part: ClusterStateKind) -> usize {
        match part {
            ClusterStateKind::Users => self.users.len(),
            ClusterStateKind::Acls => self.rules.len(),
            ClusterStateKind::Quotas => self.quotas.len(),
            ClusterStateKind::Settings => self.settings.len(),
        }
    }

    /// Removes all entries of one kind.
    pub(crate) fn clear(&mut self, part: ClusterStateKind) {
        match part {
            ClusterStateKind::Users => self.users.clear(),
            ClusterStateKind::Acls => self.rules.clear(),
            ClusterStateKind::Quotas => self.quotas.clear(),
            ClusterStateKind::Settings => self.settings.clear(),
        }
    }

    /// Returns the entries that are missing from `other` or have a different value there.
    pub(crate) fn differing_from(&self, other: &Self) -> Self {
        let mut left = self.clone();
        left.users.retain(|name, user| other.users.get(name) != Some(user));
        left.rules.retain(|rule| !other.rules.contains(rule));
        left.quotas.retain(|owner, quota| other.quotas.get(owner) != Some(quota));
        left.settings.retain(|name, value| other.settings.get(name) != Some(value));
        left
    }

    /// Keeps only the entries whose keys are in `other` if `is_in_other` is set, and only the remaining entries
    /// otherwise.
    fn retain_by_name(&mut self, other: &Self, is_in_other: bool) {
        self.users.retain(|name, _| other.users.contains_key(name) == is_in_other);
        self.rules.retain(|rule| other.rules.contains(rule) == is_in_other);
        self.quotas.retain(|owner, _| other.quotas.contains_key(owner) == is_in_other);
        self.settings.retain(|name, _| other.settings.contains_key(name) == is_in_other);
    }

    /// Removes the entries that an earlier release accepted and this one rejects, and returns a warning for each.
    pub(crate) fn remove_invalid(&mut self) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut keep = |what: &str, checked: Result<(), String>| {
            checked
                .map_err(|why| warnings.push(format!("! skipped an invalid {what}: {why}")))
                .is_ok()
        };
        self.users.retain(|name, user| {
            let checked = Password::import(&user.verifiers).map(drop);
            keep("user", checked.map_err(|why| format!("{name}: {why}")))
        });
        self.rules.retain(|rule| keep("ACL", check_rule(rule).map_err(|it| it.message)));
        self.quotas.retain(|(user, ..), _| {
            let user = user.as_deref().filter(|user| *user != "*");
            keep(
                "quota",
                user.map(UserName::referenced).transpose().map(drop).map_err(|it| it.message),
            )
        });
        self.settings.retain(|name, value| {
            keep("setting", check_live(name, Some(value)).map(drop).map_err(|it| it.to_string()))
        });
        warnings
    }
}

impl ClusterWideStatePlan {
    /// Plans the changes from the target's current state, `found`, to the state `wanted`.
    ///
    /// An entry that is not in `wanted` is removed only if it is in `removable`. The user who runs the command is never
    /// modified and keeps its ACLs, so that the command cannot lock itself out.
    pub(crate) fn new(
        target: &Inventory,
        found: &ClusterWideState,
        removable: &ClusterWideState,
        wanted: &ClusterWideState,
    ) -> Result<Self, Failure> {
        let (mut set, mut remove) = (wanted.differing_from(found), found.clone());
        remove.retain_by_name(wanted, false);
        remove.retain_by_name(removable, true);
        if let Some(user) = &target.user {
            let roles = found.users.get(user).map(|user| user.roles.as_slice()).unwrap_or_default();
            let own: Vec<String> = roles
                .iter()
                .map(|role| format!("Role:{role}"))
                .chain([format!("User:{user}")])
                .collect();
            set.users.remove(user);
            remove.users.remove(user);
            remove.rules.retain(|rule| !own.contains(&rule.principal));
        }
        let warnings = set.remove_invalid();
        let mut plan = Self { set, remove, lines: Vec::new() };
        plan.check_allowed(target)?;
        plan.lines = [plan.describe(found), warnings].concat();
        Ok(plan)
    }

    fn check_allowed(&self, target: &Inventory) -> Result<(), Failure> {
        for (part, operation) in [
            (ClusterStateKind::Users, "alter"),
            (ClusterStateKind::Acls, "alter"),
            (ClusterStateKind::Quotas, "alter-configs"),
            (ClusterStateKind::Settings, "alter-configs"),
        ] {
            if self.set.len(part) + self.remove.len(part) == 0 {
                continue;
            }
            let name = part.name();
            if operation == "alter" && target.user.is_none() {
                let message = format!("cannot copy {name}: the target cluster is unsecured");
                return Err(
                    Failure::new(Exit::Conflict, message).hint("start its nodes with --secure")
                );
            }
            if target.denied.iter().any(|denied| denied == operation) {
                let message = format!("not allowed: {operation} on the cluster, to copy {name}");
                return Err(Failure::new(Exit::Failed, message));
            }
        }
        Ok(())
    }

    fn describe(&self, found: &ClusterWideState) -> Vec<String> {
        let (set, remove, mut lines) = (&self.set, &self.remove, Vec::new());
        lines.extend(set.settings.iter().map(|(name, value)| {
            let before = found.settings.get(name).map_or("default", String::as_str);
            format!("~ setting {name}: from {before} to {value}")
        }));
        lines.extend(remove.settings.keys().map(|name| format!("- setting {name}")));
        let sign = |name: &String| if found.users.contains_key(name) { '~' } else { '+' };
        lines.extend(set.users.keys().map(|name| format!("{} user {name}", sign(name))));
        lines.extend(remove.users.keys().map(|name| format!("- user {name}")));
        if !set.rules.is_empty() || !remove.rules.is_empty() {
            let (more, fewer) = (set.rules.len(), remove.rules.len());
            lines.push(format!("~ ACLs: {more} to add, {fewer} to remove"));
        }
        lines.extend(set.quotas.values().map(|it| format!("~ quota of {}", quota_owner(it))));
        lines.extend(remove.quotas.values().map(|it| format!("- quota of {}", quota_owner(it))));
        lines
    }

    /// Applies the changes to the target cluster.
    pub(crate) async fn apply(&self, target: &RemoteCluster) -> Result<(), Failure> {
        let (client, set, remove) = (target.client(), &self.set, &self.remove);
        let settings = set.settings.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
        let settings: BTreeMap<_, _> =
            settings.chain(remove.settings.keys().map(|name| (name.clone(), None))).collect();
        if !settings.is_empty() {
            target.retry(|| client.set_cluster_config(&settings)).await?;
        }
        for (name, user) in &set.users {
            target.retry(|| client.import_credentials(name, user)).await?;
        }
        // Add deny ACLs first and remove them last, so that no intermediate state allows more than the source does.
        let in_order = |rules: &BTreeSet<AccessRule>, first: &str| {
            let mut rules: Vec<AccessRule> = rules.iter().cloned().collect();
            rules.sort_by_key(|rule| rule.permission != first);
            rules
        };
        for rules in in_order(&set.rules, "deny").chunks(RULES_AT_ONCE) {
            target.retry(|| client.change_access_rules(rules, &[])).await?;
        }
        for rules in in_order(&remove.rules, "allow").chunks(RULES_AT_ONCE) {
            target.retry(|| client.change_access_rules(&[], rules)).await?;
        }
        let unlimited = remove.quotas.keys().cloned().map(|(user, client_id, ip)| OwnedQuota {
            user,
            client_id,
            ip,
            ..OwnedQuota::default()
        });
        for quota in set.quotas.values().cloned().chain(unlimited) {
            target.retry(|| client.set_quota(&quota)).await?;
        }
        for name in remove.users.keys() {
            client.remove_user(name).await?;
        }
        Ok(())
    }
}

/// Returns the warning for entries that are missing from the target but are not copied.
pub(crate) fn left_out(part: ClusterStateKind, count: usize, why: &str) -> String {
    let noun = match part {
        ClusterStateKind::Users => "user",
        ClusterStateKind::Acls => "ACL",
        ClusterStateKind::Quotas => "quota",
        ClusterStateKind::Settings => "broker setting",
    };
    format!("! skipped {}: {why}", counted(count, noun))
}
