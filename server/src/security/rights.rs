//! The permissions of one client: the ACLs that apply to it, compiled so that an authorization check is a lookup
//! instead of a scan.
//!
//! - A deny ACL overrides all allow ACLs. An operation that no ACL allows is also denied.
//! - Permission to read, write, delete or alter implies permission to describe; permission to change settings implies
//!   permission to read them. A denial implies nothing.
//! - A prefixed ACL applies to every name with that prefix. The prefixes are sorted, and each includes the ACLs of its
//!   own shorter prefixes. The longest prefix of a name is therefore either the last entry that sorts at or before the
//!   name, or one of that entry's ancestors.

use super::rule::{CLUSTER, EVERY, Operation, Permission, ResourceKind, Rule};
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
    implied.fold(bit(operation), |all, other| all | bit(*other))
}

impl OperationMasks {
    fn add(&mut self, rule: &Rule) {
        match (rule.permission, rule.operation) {
            (Permission::Allow, operation) => self.allowed |= with_implied(operation),
            (Permission::Deny, Operation::All) => self.denied = u16::MAX,
            (Permission::Deny, operation) => self.denied |= bit(operation),
        }
    }

    fn and(self, other: Self) -> Self {
        Self { allowed: self.allowed | other.allowed, denied: self.denied | other.denied }
    }

    fn allows(self, operation: Operation) -> bool {
        let denied = if planted!(DenyIgnored) { 0 } else { self.denied };
        self.allowed & !denied & bit(operation) != 0
    }
}

/// The compiled ACLs for one resource type.
#[derive(Debug, Default)]
struct ResourceAclTable {
    /// The ACLs for the wildcard name `*`.
    every: OperationMasks,
    names: HashMap<String, OperationMasks>,
    prefixes: Vec<PrefixAclEntry>,
}

#[derive(Debug)]
struct PrefixAclEntry {
    /// The first bytes of `text` as a number. It is compared first, at a quarter of the cost of a string comparison.
    head: u128,
    text: String,
    /// The ACLs of this prefix, merged with those of all its shorter prefixes.
    decided: OperationMasks,
    /// The index of the longest shorter prefix.
    parent: Option<usize>,
}

/// Returns the first 16 bytes of `text` as a number. If `a <= b`, then `head(a) <= head(b)`.
fn head(text: &str) -> u128 {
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
                let whole = rule.name.as_str();
                let begins =
                    if planted!(PrefixTooWide) { whole.trim_end_matches('-') } else { whole };
                prefixes.entry(begins).or_default().add(rule);
            } else if rule.name == EVERY {
                table.every.add(rule);
            } else {
                table.names.entry(rule.name.clone()).or_default().add(rule);
            }
        }
        for (text, own) in prefixes {
            let parent = table.longest(table.prefixes.len().checked_sub(1), text);
            let above = parent.and_then(|at| table.prefixes.get(at));
            let decided = own.and(above.map_or(OperationMasks::default(), |above| above.decided));
            let (head, text) = (head(text), text.to_owned());
            table.prefixes.push(PrefixAclEntry { head, text, decided, parent });
        }
        table
    }

    /// Returns the index of the longest prefix of `name` among the entry `from` and its ancestors.
    fn longest(&self, from: Option<usize>, name: &str) -> Option<usize> {
        let mut at = from;
        while let Some(prefix) = at.and_then(|at| self.prefixes.get(at)) {
            if name.starts_with(&prefix.text) {
                return at;
            }
            at = prefix.parent;
        }
        None
    }

    /// Returns the number of prefixes that sort at or before `name`.
    fn after(&self, name: &str) -> usize {
        let head = head(name);
        let end = self.prefixes.partition_point(|prefix| prefix.head <= head);
        let last = end.checked_sub(1).and_then(|last| self.prefixes.get(last));
        if last.is_none_or(|last| last.head < head || last.text.as_str() <= name) {
            return end;
        }
        self.prefixes.partition_point(|prefix| prefix.text.as_str() <= name)
    }

    fn decided(&self, name: &str) -> OperationMasks {
        let prefix = self.longest(self.after(name).checked_sub(1), name);
        let prefix = prefix.and_then(|at| self.prefixes.get(at)).map(|prefix| prefix.decided);
        let named = self.names.get(name).copied();
        self.every.and(named.unwrap_or_default()).and(prefix.unwrap_or_default())
    }

    /// Returns whether the operation is allowed on at least one resource. An allow ACL that is entirely overridden by
    /// deny ACLs does not count.
    fn allows_some(&self, operation: Operation) -> bool {
        let of = |decided: OperationMasks| decided.and(OperationMasks { allowed: 0, ..self.every });
        of(self.every).allows(operation)
            || self.names.keys().any(|name| self.decided(name).allows(operation))
            || self.prefixes.iter().any(|prefix| of(prefix.decided).allows(operation))
    }
}

/// The compiled permissions of a client.
#[derive(Debug, Default)]
pub struct Rights {
    /// Whether every operation is allowed, regardless of ACLs.
    is_admin: bool,
    topics: ResourceAclTable,
    groups: ResourceAclTable,
    cluster: ResourceAclTable,
    transactions: ResourceAclTable,
}

impl Rights {
    /// Returns the permissions of an administrator.
    pub fn of_admin() -> Self {
        Self { is_admin: true, ..Self::default() }
    }

    /// Compiles the permissions that `rules` grant to a client with these principals that connects from `host`.
    pub fn of<'a>(
        principals: &[impl AsRef<str>],
        host: IpAddr,
        rules: impl Iterator<Item = &'a Rule> + Clone,
    ) -> Self {
        let his = rules.filter(|rule| rule.is_about(principals) && rule.covers(host));
        let table =
            |kind| ResourceAclTable::of(his.clone().filter(move |rule| rule.resource == kind));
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
        self.is_admin || self.table(resource).decided(name).allows(operation)
    }

    /// Returns whether the client may perform an operation on the cluster.
    pub fn may_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceKind::Cluster, CLUSTER)
    }

    /// Returns whether the caller may create this topic. A denial on the topic overrides a permission on the cluster.
    pub fn may_create_topic(&self, name: &str) -> bool {
        let is_denied = self.topics.decided(name).denied & bit(Operation::Create) != 0;
        (self.may_cluster(Operation::Create) && !is_denied)
            || self.may(Operation::Create, ResourceKind::Topic, name)
    }

    /// Returns whether the client may perform an operation on at least one possible resource of this type.
    pub fn may_some(&self, operation: Operation, resource: ResourceKind) -> bool {
        self.is_admin || self.table(resource).allows_some(operation)
    }

    /// Returns the operations in `of` that the client may perform on a resource, as a bit set indexed by Kafka's
    /// operation code.
    pub fn operations(&self, resource: ResourceKind, name: &str, of: &[Operation]) -> i32 {
        let may = of.iter().filter(|operation| self.may(**operation, resource, name));
        may.map(|operation| 1 << operation.number()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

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
        let his: Vec<&Rule> = rules.iter().filter(matches).collect();
        !his.iter().any(|rule| is_denied(rule)) && his.iter().any(|rule| is_allowed(rule))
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
                is_prefix: is_prefix && name != EVERY,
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
                let rights = Rights::of(&[user], HERE, rules.iter());
                for name in &names {
                    for operation in Operation::ALL {
                        prop_assert_eq!(
                            rights.may(*operation, ResourceKind::Topic, name),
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
            host: EVERY.to_owned(),
            permission: Permission::Allow,
            operation: Operation::Write,
            resource: ResourceKind::Topic,
            name: name.to_owned(),
            is_prefix,
        };
        let deny =
            |name, is_prefix| Rule { permission: Permission::Deny, ..allow(name, is_prefix) };
        let some = |rules: &[Rule]| {
            let rights = Rights::of(&["User:a"], HERE, rules.iter());
            rights.may_some(Operation::Write, ResourceKind::Topic)
        };
        assert!(!some(&[]));
        assert!(
            some(&[allow("t", false)]) && some(&[allow("t", true)]) && some(&[allow("*", false)])
        );
        assert!(!some(&[allow("t", false), deny("t", false)]));
        assert!(!some(&[allow("tt", false), deny("t", true)]));
        assert!(!some(&[allow("tt", true), deny("t", true)]));
        assert!(!some(&[allow("t", true), deny("*", false)]));
        assert!(some(&[allow("t", true), deny("tt", true)]));
    }

    #[test]
    fn admins_have_all_permissions_and_other_users_none_by_default() {
        let topic = |rights: &Rights| rights.may(Operation::Delete, ResourceKind::Topic, "t");
        assert!(topic(&Rights::of_admin()) && !topic(&Rights::default()));
        assert!(Rights::of_admin().may_create_topic("t"));
        let operations = [Operation::Read, Operation::Write];
        assert_eq!(Rights::of_admin().operations(ResourceKind::Topic, "t", &operations), 0b11000);
    }
}
