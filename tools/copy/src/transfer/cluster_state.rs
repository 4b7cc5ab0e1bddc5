//! Plans and applies changes to cluster-wide state: users, ACLs, quotas and dynamic broker
//! settings.

use super::remote::RemoteCluster;
use crate::acl::validate_acl;
use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use client::{AccessRule, Client, QuotaEntry};
use jiff::Timestamp;
use protocol::ErrorCause;
use protocol::api::{Inventory, UserCredentials};
use server_core::config::check_live;
use server_core::maps::CollectMap;
use server_core::security::{Password, UserName};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of ACLs per request.
const ACLS_PER_REQUEST: usize = 5000;
const EXPIRY_HINT: &str = "the source's offset-retention-ms would make these groups of the target \
                           expire; delete them first, or pass --accept-loss offsets";

/// A kind of cluster-wide state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterStateKind {
    /// Users with their password verifiers and token hashes.
    Users,
    /// ACLs.
    Acls,
    /// Quotas of users, client ids and IP addresses.
    Quotas,
    /// Cluster-wide broker settings.
    Settings,
}

/// The user, the client id and the address that a quota applies to.
type QuotaKey = (Option<String>, Option<String>, Option<String>);

/// The cluster-wide state of a cluster or a backup. Kinds that were not read are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterWideState {
    pub(crate) users: BTreeMap<String, UserCredentials>,
    pub(crate) acls: BTreeSet<AccessRule>,
    pub(crate) quotas: BTreeMap<QuotaKey, QuotaEntry>,
    pub(crate) settings: BTreeMap<String, String>,
}

/// The changes that make the target's cluster-wide state match the source's.
#[derive(Debug, Default)]
pub(crate) struct ClusterWideStatePlan {
    upserts: ClusterWideState,
    removals: ClusterWideState,
    pub(crate) lines: Vec<String>,
}

/// Indexes quotas by the entity that they apply to.
pub(crate) fn quotas_by_entity(quotas: Vec<QuotaEntry>) -> BTreeMap<QuotaKey, QuotaEntry> {
    let entity =
        |quota: &QuotaEntry| (quota.user.clone(), quota.client_id.clone(), quota.ip.clone());
    quotas.into_iter().map(|quota| (entity(&quota), quota)).collect_map()
}

/// Formats the entity that a quota applies to, such as `user alice, client app`.
pub fn format_quota_entity(quota: &QuotaEntry) -> String {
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
        kinds: &[ClusterStateKind],
    ) -> Result<Self, Error> {
        let client = remote.client();
        let mut state = Self::default();
        for kind in kinds {
            match kind {
                ClusterStateKind::Users => {
                    state.users = match remote.retry(|| client.export_credentials()).await {
                        Err(error) if error.code() == Some(404) => {
                            let message = "this cluster's version does not support exporting or importing users";
                            return Err(Error::new(ErrorKind::Conflict, message)
                                .hint("upgrade the cluster"));
                        }
                        users => users?,
                    };
                    state.remove_expired_tokens();
                }
                ClusterStateKind::Acls => {
                    state.acls =
                        remote.retry(|| client.access_rules()).await?.into_iter().collect();
                }
                ClusterStateKind::Quotas => {
                    state.quotas = quotas_by_entity(remote.retry(|| client.quotas()).await?);
                }
                ClusterStateKind::Settings => {
                    let settings = remote.retry(|| client.cluster_config()).await?.into_iter();
                    let overridden = settings.filter(|setting| !setting.is_default);
                    state.settings =
                        overridden.map(|setting| (setting.name, setting.value)).collect();
                }
            }
        }
        Ok(state)
    }

    /// Removes the tokens that have expired. Clusters remove them at different times, which must
    /// not count as a difference.
    pub(crate) fn remove_expired_tokens(&mut self) {
        let now = Timestamp::now().as_second();
        for user in self.users.values_mut() {
            user.tokens.retain(|token| token.expires.is_none_or(|expires| now <= expires));
        }
    }

    /// Returns the number of entries of one kind.
    pub(crate) fn len(&self, kind: ClusterStateKind) -> usize {
        match kind {
            ClusterStateKind::Users => self.users.len(),
            ClusterStateKind::Acls => self.acls.len(),
            ClusterStateKind::Quotas => self.quotas.len(),
            ClusterStateKind::Settings => self.settings.len(),
        }
    }

    /// Removes all entries of one kind.
    pub(crate) fn clear(&mut self, kind: ClusterStateKind) {
        match kind {
            ClusterStateKind::Users => self.users.clear(),
            ClusterStateKind::Acls => self.acls.clear(),
            ClusterStateKind::Quotas => self.quotas.clear(),
            ClusterStateKind::Settings => self.settings.clear(),
        }
    }

    /// Returns the entries that are missing from `other` or have a different value there.
    pub(crate) fn differing_from(&self, other: &Self) -> Self {
        let mut difference = self.clone();
        difference.users.retain(|name, credentials| other.users.get(name) != Some(credentials));
        difference.acls.retain(|rule| !other.acls.contains(rule));
        difference.quotas.retain(|entity, quota| other.quotas.get(entity) != Some(quota));
        difference.settings.retain(|name, value| other.settings.get(name) != Some(value));
        difference
    }

    /// Keeps only the entries whose keys are in `other` if `is_in_other` is set, and only the
    /// remaining entries otherwise.
    fn retain_by_name(&mut self, other: &Self, is_in_other: bool) {
        self.users.retain(|name, _| other.users.contains_key(name) == is_in_other);
        self.acls.retain(|rule| other.acls.contains(rule) == is_in_other);
        self.quotas.retain(|entity, _| other.quotas.contains_key(entity) == is_in_other);
        self.settings.retain(|name, _| other.settings.contains_key(name) == is_in_other);
    }

    /// Removes the entries that an earlier release accepted and this one rejects, and returns a
    /// warning for each.
    pub(crate) fn remove_invalid(&mut self) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut keep = |kind: &str, result: Result<(), String>| {
            result
                .map_err(|reason| warnings.push(format!("! skipped an invalid {kind}: {reason}")))
                .is_ok()
        };
        self.users.retain(|name, user| {
            let result = Password::import(&user.verifiers).map(drop);
            keep("user", result.map_err(|reason| format!("{name}: {reason}")))
        });
        self.acls.retain(|rule| keep("ACL", validate_acl(rule).map_err(|error| error.message)));
        self.quotas.retain(|(user, ..), _| {
            let user = user.as_deref().filter(|user| *user != "*");
            keep(
                "quota",
                user.map(UserName::referenced).transpose().map(drop).map_err(|error| error.message),
            )
        });
        self.settings.retain(|name, value| {
            keep(
                "setting",
                check_live(name, Some(value)).map(drop).map_err(|error| error.to_string()),
            )
        });
        warnings
    }
}

impl ClusterWideStatePlan {
    /// Plans the changes from the target's current state, `current`, to the state `desired`.
    ///
    /// An entry that is not in `desired` is removed only if it is in `removable`. The user who runs
    /// the command is never modified and keeps its ACLs, so that the command cannot lock itself
    /// out.
    pub(crate) fn new(
        target: &Inventory,
        current: &ClusterWideState,
        removable: &ClusterWideState,
        desired: &ClusterWideState,
    ) -> Result<Self, Error> {
        let mut upserts = desired.differing_from(current);
        let mut removals = current.clone();
        removals.retain_by_name(desired, false);
        removals.retain_by_name(removable, true);
        if let Some(user) = &target.user {
            let roles = current.users.get(user).map_or_default(|user| user.roles.as_slice());
            let own_principals: Vec<String> = roles
                .iter()
                .map(|role| format!("Role:{role}"))
                .chain([format!("User:{user}")])
                .collect();
            upserts.users.remove(user);
            removals.users.remove(user);
            removals.acls.retain(|rule| !own_principals.contains(&rule.principal));
        }
        let warnings = upserts.remove_invalid();
        let mut plan = Self { upserts, removals, lines: Vec::new() };
        plan.check_allowed(target)?;
        plan.lines = [plan.describe(current), warnings].concat();
        Ok(plan)
    }

    fn check_allowed(&self, target: &Inventory) -> Result<(), Error> {
        for (kind, operation) in [
            (ClusterStateKind::Users, "alter"),
            (ClusterStateKind::Acls, "alter"),
            (ClusterStateKind::Quotas, "alter-configs"),
            (ClusterStateKind::Settings, "alter-configs"),
        ] {
            if self.upserts.len(kind) + self.removals.len(kind) == 0 {
                continue;
            }
            let name = kind.name();
            if operation == "alter" && target.user.is_none() {
                let message = format!("cannot copy {name}: the target cluster is unsecured");
                return Err(
                    Error::new(ErrorKind::Conflict, message).hint("start its nodes with --secure")
                );
            }
            if target.denied.iter().any(|denied| denied == operation) {
                let message = format!("not allowed: {operation} on the cluster, to copy {name}");
                return Err(Error::new(ErrorKind::Other, message));
            }
        }
        Ok(())
    }

    fn describe(&self, current: &ClusterWideState) -> Vec<String> {
        let upserts = &self.upserts;
        let removals = &self.removals;
        let mut lines = Vec::new();
        lines.extend(upserts.settings.iter().map(|(name, value)| {
            let previous = current.settings.get(name).map_or("default", String::as_str);
            format!("~ setting {name}: from {previous} to {value}")
        }));
        lines.extend(removals.settings.keys().map(|name| format!("- setting {name}")));
        let sign = |name: &String| if current.users.contains_key(name) { '~' } else { '+' };
        lines.extend(upserts.users.keys().map(|name| format!("{} user {name}", sign(name))));
        lines.extend(removals.users.keys().map(|name| format!("- user {name}")));
        if !upserts.acls.is_empty() || !removals.acls.is_empty() {
            let added = upserts.acls.len();
            let removed = removals.acls.len();
            lines.push(format!("~ ACLs: {added} to add, {removed} to remove"));
        }
        lines.extend(
            upserts.quotas.values().map(|it| format!("~ quota of {}", format_quota_entity(it))),
        );
        lines.extend(
            removals.quotas.values().map(|it| format!("- quota of {}", format_quota_entity(it))),
        );
        lines
    }

    fn changed_settings(&self) -> BTreeMap<String, Option<String>> {
        let upserts = self.upserts.settings.iter();
        let upserts = upserts.map(|(name, value)| (name.clone(), Some(value.clone())));
        let removals = self.removals.settings.keys().map(|name| (name.clone(), None));
        upserts.chain(removals).collect_map()
    }

    /// Fails if [`Self::apply_settings`] would be refused, and changes nothing.
    pub(crate) async fn check_settings(
        &self,
        target: &RemoteCluster,
        may_lose_offsets: bool,
    ) -> Result<(), Error> {
        let settings = &self.changed_settings();
        if may_lose_offsets || settings.is_empty() {
            return Ok(());
        }
        let change = |client: Client| async move { client.set_cluster_config(settings).await };
        let impact = target.retry(|| target.guarded_client().preview(change)).await?;
        if !impact.needs_acceptance {
            return Ok(());
        }
        let losses: Vec<&str> = impact.losses.iter().map(|loss| loss.message.as_str()).collect();
        Err(Error::new(ErrorKind::Conflict, losses.join("; ")).hint(EXPIRY_HINT))
    }

    /// Applies the changes of broker settings. Without `may_lose_offsets`, it fails if they would
    /// make the offsets of a group with unread records expire.
    pub(crate) async fn apply_settings(
        &self,
        target: &RemoteCluster,
        may_lose_offsets: bool,
    ) -> Result<(), Error> {
        let settings = self.changed_settings();
        if settings.is_empty() {
            return Ok(());
        }
        let client = if may_lose_offsets { target.client() } else { target.guarded_client() };
        match target.retry(|| client.set_cluster_config(&settings)).await {
            Ok(_) => Ok(()),
            Err(error) if error.error_cause() == Some(ErrorCause::LossNotAccepted) => {
                Err(Error::from(error).hint(EXPIRY_HINT))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Applies the changes of users, ACLs and quotas.
    pub(crate) async fn apply_access(&self, target: &RemoteCluster) -> Result<(), Error> {
        let client = target.client();
        let upserts = &self.upserts;
        let removals = &self.removals;
        for (name, user) in &upserts.users {
            target.retry(|| client.import_credentials(name, user)).await?;
        }
        // Add deny ACLs first and remove them last, so that no intermediate state allows more than
        // the source does.
        let sorted = |acls: &BTreeSet<AccessRule>, first: &str| {
            let mut acls: Vec<AccessRule> = acls.iter().cloned().collect();
            acls.sort_by_key(|rule| rule.permission != first);
            acls
        };
        for acls in sorted(&upserts.acls, "deny").chunks(ACLS_PER_REQUEST) {
            target.retry(|| client.change_access_rules(acls, &[])).await?;
        }
        for acls in sorted(&removals.acls, "allow").chunks(ACLS_PER_REQUEST) {
            target.retry(|| client.change_access_rules(&[], acls)).await?;
        }
        let unlimited = removals.quotas.keys().cloned().map(|(user, client_id, ip)| QuotaEntry {
            user,
            client_id,
            ip,
            ..QuotaEntry::default()
        });
        for quota in upserts.quotas.values().cloned().chain(unlimited) {
            target.retry(|| client.set_quota(&quota)).await?;
        }
        for name in removals.users.keys() {
            client.remove_user(name).await?;
        }
        Ok(())
    }
}

/// Returns the warning for entries that are missing from the target but are not copied.
pub(crate) fn skipped_warning(kind: ClusterStateKind, count: usize, reason: &str) -> String {
    let noun = match kind {
        ClusterStateKind::Users => "user",
        ClusterStateKind::Acls => "ACL",
        ClusterStateKind::Quotas => "quota",
        ClusterStateKind::Settings => "broker setting",
    };
    format!("! skipped {}: {reason}", pluralize(count, noun))
}
