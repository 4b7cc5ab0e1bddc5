//! The permissions of one client: the ACLs that apply to it, compiled so that an authorization
//! check is a lookup instead of a scan.
//!
//! - A deny ACL overrides all allow ACLs. An operation that no ACL allows is also denied.
//! - Permission to read, write, delete or alter implies permission to describe; permission to
//!   change settings implies permission to read them. A denial implies nothing.
//! - A prefixed ACL applies to every name with that prefix. The prefixes are sorted, and each
//!   includes the ACLs of its own shorter prefixes. The longest prefix of a name is therefore
//!   either the last entry that sorts at or before the name, or one of that entry's ancestors.

use super::rule::{CLUSTER, Operation, Permission, ResourceKind, Rule, WILDCARD};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use storage::planted;

/// The allowed and denied operations, as bit sets indexed by Kafka's operation code.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct OperationMasks {
    allowed: u16,
    denied: u16,
}

const fn bit(operation: Operation) -> u16 {
    1 << operation.number()
}

/// Returns the bit set of `operation` and the operations that allowing it implies.
fn with_implied(operation: Operation) -> u16 {
    let implied = Operation::ALL.iter().filter(|other| operation.implies(**other));
    implied.fold(bit(operation), |mask, other| mask | bit(*other))
}

impl OperationMasks {
    fn add(&mut self, rule: &Rule) {
        match (rule.permission, rule.operation) {
            (Permission::Allow, operation) => self.allowed |= with_implied(operation),
            (Permission::Deny, Operation::All) => self.denied = u16::MAX,
            (Permission::Deny, operation) => self.denied |= bit(operation),
        }
    }

    fn union(self, other: Self) -> Self {
        Self { allowed: self.allowed | other.allowed, denied: self.denied | other.denied }
    }

    fn allows(self, operation: Operation) -> bool {
        if planted!(DenyIgnored) {
            return self.allowed & bit(operation) != 0;
        }
        self.allowed & !self.denied & bit(operation) != 0
    }
}

/// The compiled ACLs for one resource type.
#[derive(Debug, Default)]
struct ResourceAclTable {
    /// The ACLs for the wildcard name `*`.
    wildcard: OperationMasks,
    names: HashMap<String, OperationMasks>,
    prefixes: Vec<PrefixAclEntry>,
}

#[derive(Debug)]
struct PrefixAclEntry {
    /// The first bytes of `text` as a number. It is compared first, at a quarter of the cost of a
    /// string comparison.
    sort_key: u128,
    text: String,
    /// The ACLs of this prefix, merged with those of all its shorter prefixes.
    masks: OperationMasks,
    /// The index of the longest shorter prefix.
    parent: Option<usize>,
}

/// Returns the first 16 bytes of `text` as a number. If `a <= b`, then `head(a) <= head(b)`.
fn sort_key(text: &str) -> u128 {
    let mut first = [0; 16];
    for (to, from) in first.iter_mut().zip(text.bytes()) {
        *to = from;
    }
    u128::from_be_bytes(first)
}

impl ResourceAclTable {
    fn of<'a>(rules: impl Iterator<Item = &'a Rule>) -> Self {
        let mut table = Self::default();
        let mut prefixes: BTreeMap<&str, OperationMasks> = BTreeMap::new();
        for rule in rules {
            if rule.is_prefix {
                let mut prefix = rule.name.as_str();
                if planted!(PrefixTooWide) {
                    prefix = prefix.trim_end_matches('-');
                }
                prefixes.entry(prefix).or_default().add(rule);
            } else if rule.name == WILDCARD {
                table.wildcard.add(rule);
            } else {
                table.names.entry(rule.name.clone()).or_default().add(rule);
            }
        }
        for (text, own) in prefixes {
            let parent = table.longest_prefix(table.prefixes.len().checked_sub(1), text);
            let parent_entry = parent.and_then(|index| table.prefixes.get(index));
            let masks = own.union(
                parent_entry.map_or(OperationMasks::default(), |parent_entry| parent_entry.masks),
            );
            let key = sort_key(text);
            let text = text.to_owned();
            table.prefixes.push(PrefixAclEntry { sort_key: key, text, masks, parent });
        }
        table
    }

    /// Returns the index of the longest prefix of `name` among the entry `from` and its ancestors.
    fn longest_prefix(&self, from: Option<usize>, name: &str) -> Option<usize> {
        let mut index = from;
        while let Some(prefix) = index.and_then(|index| self.prefixes.get(index)) {
            if name.starts_with(&prefix.text) {
                return index;
            }
            index = prefix.parent;
        }
        None
    }

    /// Returns the number of prefixes that sort at or before `name`.
    fn upper_bound(&self, name: &str) -> usize {
        let key = sort_key(name);
        let end = self.prefixes.partition_point(|prefix| prefix.sort_key <= key);
        let last = end.checked_sub(1).and_then(|last| self.prefixes.get(last));
        if last.is_none_or(|last| last.sort_key < key || last.text.as_str() <= name) {
            return end;
        }
        self.prefixes.partition_point(|prefix| prefix.text.as_str() <= name)
    }

    fn masks_for(&self, name: &str) -> OperationMasks {
        let prefix = self.longest_prefix(self.upper_bound(name).checked_sub(1), name);
        let prefix = prefix.and_then(|index| self.prefixes.get(index)).map(|prefix| prefix.masks);
        let literal = self.names.get(name).copied();
        self.wildcard.union(literal.unwrap_or_default()).union(prefix.unwrap_or_default())
    }

    /// Returns whether the operation is allowed on at least one resource. An allow ACL that is
    /// entirely overridden by deny ACLs does not count.
    fn allows_some(&self, operation: Operation) -> bool {
        let with_wildcard_denials =
            |masks: OperationMasks| masks.union(OperationMasks { allowed: 0, ..self.wildcard });
        with_wildcard_denials(self.wildcard).allows(operation)
            || self.names.keys().any(|name| self.masks_for(name).allows(operation))
            || self
                .prefixes
                .iter()
                .any(|prefix| with_wildcard_denials(prefix.masks).allows(operation))
    }
}

/// The compiled permissions of a client.
#[derive(Debug, Default)]
pub struct Permissions {
    /// Whether every operation is allowed, regardless of ACLs.
    is_admin: bool,
    topics: ResourceAclTable,
    groups: ResourceAclTable,
    cluster: ResourceAclTable,
    transactions: ResourceAclTable,
}

impl Permissions {
    /// Returns the permissions of an administrator.
    pub fn of_admin() -> Self {
        Self { is_admin: true, ..Self::default() }
    }

    /// Compiles the permissions that `rules` grant to a client with these principals that connects
    /// from `host`.
    pub fn of<'a>(
        principals: &[impl AsRef<str>],
        host: IpAddr,
        rules: impl Iterator<Item = &'a Rule> + Clone,
    ) -> Self {
        let applicable =
            rules.filter(|rule| rule.matches_principal(principals) && rule.covers(host));
        let table = |kind| {
            ResourceAclTable::of(applicable.clone().filter(move |rule| rule.resource == kind))
        };
        Self {
            is_admin: false,
            topics: table(ResourceKind::Topic),
            groups: table(ResourceKind::Group),
            cluster: table(ResourceKind::Cluster),
            transactions: table(ResourceKind::TransactionalId),
        }
    }

    fn table(&self, resource: ResourceKind) -> &ResourceAclTable {
        match resource {
            ResourceKind::Topic => &self.topics,
            ResourceKind::Group => &self.groups,
            ResourceKind::Cluster => &self.cluster,
            ResourceKind::TransactionalId => &self.transactions,
        }
    }

    /// Returns whether the client is an administrator.
    pub fn is_admin(&self) -> bool {
        self.is_admin
    }

    /// Returns whether the client may perform an operation on the named resource.
    pub fn may(&self, operation: Operation, resource: ResourceKind, name: &str) -> bool {
        self.is_admin || self.table(resource).masks_for(name).allows(operation)
    }

    /// Returns whether the client may perform an operation on the cluster.
    pub fn may_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceKind::Cluster, CLUSTER)
    }

    /// Returns whether the caller may create this topic. A denial on the topic overrides a
    /// permission on the cluster.
    pub fn may_create_topic(&self, name: &str) -> bool {
        let is_denied = self.topics.masks_for(name).denied & bit(Operation::Create) != 0;
        (self.may_cluster(Operation::Create) && !is_denied)
            || self.may(Operation::Create, ResourceKind::Topic, name)
    }

    /// Returns whether the client may perform an operation on at least one possible resource of
    /// this type.
    pub fn may_some(&self, operation: Operation, resource: ResourceKind) -> bool {
        self.is_admin || self.table(resource).allows_some(operation)
    }

    /// Returns the operations in `applicable` that the client may perform on a resource, as a bit
    /// set indexed by Kafka's operation code.
    pub fn operations(&self, resource: ResourceKind, name: &str, applicable: &[Operation]) -> i32 {
        let allowed = applicable.iter().filter(|operation| self.may(**operation, resource, name));
        allowed.map(|operation| 1 << operation.number()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Evaluates the ACLs one by one, as Kafka's documentation describes them.
    fn naive(rules: &[Rule], user: &str, operation: Operation, name: &str) -> bool {
        let matches = |rule: &&Rule| {
            (rule.principal == user || rule.principal == "User:*")
                && rule.resource == ResourceKind::Topic
                && (rule.host == "*" || rule.host.starts_with("127."))
                && (rule.name == "*" && !rule.is_prefix
                    || rule.name == name
                    || rule.is_prefix && name.starts_with(&rule.name))
        };
        let is_denied = |rule: &Rule| {
            rule.permission == Permission::Deny
                && [operation, Operation::All].contains(&rule.operation)
        };
        let implied = if operation == Operation::Describe {
            &[Operation::Read, Operation::Write, Operation::Delete, Operation::Alter][..]
        } else if operation == Operation::DescribeConfigs {
            &[Operation::AlterConfigs][..]
        } else {
            &[]
        };
        let is_allowed = |rule: &Rule| {
            rule.permission == Permission::Allow
                && ([operation, Operation::All].contains(&rule.operation)
                    || implied.contains(&rule.operation))
        };
        let applicable: Vec<&Rule> = rules.iter().filter(matches).collect();
        !applicable.iter().any(|rule| is_denied(rule))
            && applicable.iter().any(|rule| is_allowed(rule))
    }

    fn rule() -> impl Strategy<Value = Rule> {
        let principal = prop::sample::select(vec!["User:a", "User:b", "User:*"]);
        let operation = prop::sample::select(Operation::ALL);
        let name = prop_oneof!["[ab]{1,4}", "a{14}[ab]{1,4}", Just("*".to_owned())];
        let host = prop::sample::select(vec!["*", "*", "127.0.0.1", "127.0.0.0/8", "10.0.0.0/8"]);
        let resource = prop_oneof![4 => Just(ResourceKind::Topic), 1 => Just(ResourceKind::Group)];
        (principal, host, operation, resource, name, any::<bool>(), prop::bool::weighted(0.25))
            .prop_map(|(principal, host, operation, resource, name, is_prefix, denies)| Rule {
                principal: principal.to_owned(),
                host: host.to_owned(),
                permission: if denies { Permission::Deny } else { Permission::Allow },
                operation,
                resource,
                is_prefix: is_prefix && name != WILDCARD,
                name,
            })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(6000))]
        #[test]
        fn authorization_matches_a_naive_rule_by_rule_evaluation(
            rules in prop::collection::vec(rule(), 0..24),
            names in prop::collection::vec(prop_oneof!["[abc]{1,5}", "a{14}[abc]{1,5}"], 8),
        ) {
            for user in ["User:a", "User:c"] {
                let permissions = Permissions::of(&[user], LOCALHOST, rules.iter());
                for name in &names {
                    for operation in Operation::ALL {
                        prop_assert_eq!(
                            permissions.may(*operation, ResourceKind::Topic, name),
                            naive(&rules, user, *operation, name),
                            "{} {:?} {}", user, operation, name
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn write_permission_on_any_topic_allows_producing() {
        let allow = |name: &str, is_prefix| Rule {
            principal: "User:a".to_owned(),
            host: WILDCARD.to_owned(),
            permission: Permission::Allow,
            operation: Operation::Write,
            resource: ResourceKind::Topic,
            name: name.to_owned(),
            is_prefix,
        };
        let deny =
            |name, is_prefix| Rule { permission: Permission::Deny, ..allow(name, is_prefix) };
        let may_write_any = |rules: &[Rule]| {
            let permissions = Permissions::of(&["User:a"], LOCALHOST, rules.iter());
            permissions.may_some(Operation::Write, ResourceKind::Topic)
        };
        assert!(!may_write_any(&[]));
        assert!(
            may_write_any(&[allow("t", false)])
                && may_write_any(&[allow("t", true)])
                && may_write_any(&[allow("*", false)])
        );
        assert!(!may_write_any(&[allow("t", false), deny("t", false)]));
        assert!(!may_write_any(&[allow("tt", false), deny("t", true)]));
        assert!(!may_write_any(&[allow("tt", true), deny("t", true)]));
        assert!(!may_write_any(&[allow("t", true), deny("*", false)]));
        assert!(may_write_any(&[allow("t", true), deny("tt", true)]));
    }

    #[test]
    fn admins_have_all_permissions_and_other_users_none_by_default() {
        let may_delete = |permissions: &Permissions| {
            permissions.may(Operation::Delete, ResourceKind::Topic, "t")
        };
        assert!(may_delete(&Permissions::of_admin()) && !may_delete(&Permissions::default()));
        assert!(Permissions::of_admin().may_create_topic("t"));
        let operations = [Operation::Read, Operation::Write];
        assert_eq!(
            Permissions::of_admin().operations(ResourceKind::Topic, "t", &operations),
            0b11000
        );
    }
}
