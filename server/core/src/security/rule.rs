//! Kafka-compatible ACLs, each of which allows or denies a principal an operation on a resource
//! from a host.

use super::user::UserName;
use crate::error::{Error, ErrorKind};
use protocol::TopicName;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The principal that matches every user.
const WILDCARD_PRINCIPAL: &str = "User:*";
/// The wildcard for resource names and hosts.
pub const WILDCARD: &str = "*";
/// The fixed name of the cluster resource.
pub const CLUSTER: &str = "kafka-cluster";
/// The maximum length of an ACL's principal, host or resource name, in bytes.
const TEXT_BYTES_MAX: usize = 512;

macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($(#[$each:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[derive(clap::ValueEnum)]
        #[serde(rename_all = "kebab-case")]
        pub enum $name { $($(#[$each])* $variant,)* }

        impl $name {
            /// All variants, in declaration order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the code used in the Kafka protocol.
            pub const fn number(self) -> i8 {
                match self { $(Self::$variant => $number,)* }
            }

            /// Returns the variant with this Kafka protocol code.
            pub fn numbered(number: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|it| it.number() == number)
            }
        }
    };
}

numbered! {
    /// An operation that an ACL allows or denies.
    Operation {
        /// Covers every operation.
        All = 2,
        /// Reads records, or joins a consumer group.
        Read = 3,
        /// Appends records to a topic, or runs transactions with a transactional id.
        Write = 4,
        /// Creates new topics.
        Create = 5,
        /// Deletes topics, records or groups.
        Delete = 6,
        /// Changes partitions or the cluster.
        Alter = 7,
        /// Lists a resource and views its state.
        Describe = 8,
        /// Performs inter-broker operations.
        ClusterAction = 9,
        /// Reads the settings of a resource.
        DescribeConfigs = 10,
        /// Changes the settings of a resource.
        AlterConfigs = 11,
        /// Appends as an idempotent producer. The write permission also allows this.
        IdempotentWrite = 12,
    }
}

impl Operation {
    /// Returns the name by which `ottla acl` and the HTTP API know this operation.
    pub fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self);
        value.expect("no operation is hidden").get_name().to_owned()
    }

    /// Returns whether permission for this operation implies permission for `other`.
    pub fn implies(self, other: Self) -> bool {
        match self {
            Self::All => true,
            Self::Read | Self::Write | Self::Delete | Self::Alter => other == Self::Describe,
            Self::AlterConfigs => other == Self::DescribeConfigs,
            Self::Create
            | Self::Describe
            | Self::ClusterAction
            | Self::DescribeConfigs
            | Self::IdempotentWrite => false,
        }
    }
}

numbered! {
    /// The type of resource that an ACL applies to.
    ResourceKind {
        /// Topics and their records.
        Topic = 2,
        /// Consumer groups and queues, selected by name.
        Group = 3,
        /// The cluster as a whole.
        Cluster = 4,
        /// Transactional ids of producers.
        TransactionalId = 5,
    }
}

impl ResourceKind {
    /// Returns the operations that Kafka defines for this resource type, besides
    /// [`Operation::All`].
    fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
            IdempotentWrite, Read, Write,
        };
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe],
        }
    }
}

numbered! {
    /// Whether an ACL allows or denies the operation.
    Permission {
        /// The ACL denies the operation, overriding any ACL that allows it.
        Deny = 2,
        /// The ACL allows the operation.
        Allow = 3,
    }
}

/// An ACL, which allows or denies an operation on a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The principal: `User:alice`, `Role:support` for all users with that role, or `User:*` for
    /// all users.
    #[cfg_attr(feature = "openapi", schema(example = "User:alice"))]
    pub principal: String,
    /// The client's IP address, a network such as `10.1.0.0/16`, or `*` for any host.
    #[cfg_attr(feature = "openapi", schema(example = "*"))]
    pub host: String,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
    /// The operation that is allowed or denied.
    pub operation: Operation,
    /// The type of the resource.
    pub resource: ResourceKind,
    /// The name of the resource, or `*` for all resources of the type.
    #[cfg_attr(feature = "openapi", schema(example = "orders"))]
    pub name: String,
    /// Whether `name` is a prefix instead of an exact name.
    pub is_prefix: bool,
}

impl Rule {
    /// Rejects an ACL that could never match a request. Only new ACLs are checked, so stored ones
    /// always load.
    pub fn check(&self) -> Result<(), Error> {
        let reject = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        let texts = [&self.principal, &self.host, &self.name];
        if let Some(text) =
            texts.into_iter().find(|text| text.is_empty() || text.len() > TEXT_BYTES_MAX)
        {
            return reject(format!(
                "{text:?}: the principal, host and name of an ACL must have 1 to {TEXT_BYTES_MAX} bytes"
            ));
        }
        self.check_principal()?;
        let host = &self.host;
        if host != WILDCARD && Network::parse(host).is_none() {
            return reject(format!("host {host:?} is not an IP address, a network or *"));
        }
        if host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
            return reject(format!("no client connects from host {host}; use * for all hosts"));
        }
        let operation = self.operation;
        let applicable = self.resource.operations();
        if operation != Operation::All && !applicable.contains(&operation) {
            let kind = self.resource;
            return reject(format!(
                "operation {operation:?} does not apply to resource type {kind:?}; use All or one of {applicable:?}"
            ));
        }
        self.check_resource_name()
    }

    fn check_principal(&self) -> Result<(), Error> {
        let principal = &self.principal;
        let result = match principal.split_once(':') {
            Some(("User", WILDCARD)) => return Ok(()),
            Some(("User", name)) => UserName::referenced(name).map_err(|error| error.message),
            Some(("Role", name)) => UserName::new(name)
                .and_then(|_| UserName::referenced(name))
                .map_err(|error| error.message.replacen("user", "role", 1)),
            _ => Err("expected User:NAME or Role:NAME".to_owned()),
        };
        result.map(drop).map_err(|reason| {
            Error::new(ErrorKind::InvalidRequest, format!("principal {principal:?}: {reason}"))
        })
    }

    fn check_resource_name(&self) -> Result<(), Error> {
        let reject = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        let name = &self.name;
        match self.resource {
            ResourceKind::Cluster if name == CLUSTER && !self.is_prefix => Ok(()),
            ResourceKind::Cluster => {
                reject(format!("the cluster resource is named {CLUSTER:?}, not {name:?}"))
            }
            _ if name == WILDCARD && !self.is_prefix => Ok(()),
            _ if name.contains(WILDCARD) => reject(format!(
                "resource name {name:?}: an ACL matches one name, all names (a literal *), or a \
                 prefix; * is not a wildcard within a name or a prefix"
            )),
            // These are not topic names, but topic names can start with them.
            ResourceKind::Topic if self.is_prefix && [".", ".."].contains(&name.as_str()) => Ok(()),
            ResourceKind::Topic => TopicName::new(name)
                .map(drop)
                .or_else(|invalid| reject(format!("no topic can match: {}", invalid.message))),
            ResourceKind::Group if name.contains(char::is_control) => {
                reject(format!("no group can match {name:?}: it has a control character"))
            }
            ResourceKind::Group | ResourceKind::TransactionalId => Ok(()),
        }
    }

    /// Returns whether the ACL applies to a user with these principals, which are its name and
    /// roles.
    pub fn matches_principal(&self, principals: &[impl AsRef<str>]) -> bool {
        self.principal == WILDCARD_PRINCIPAL
            || principals.iter().any(|it| self.principal == it.as_ref())
    }

    /// Returns whether the ACL applies to clients that connect from `host`.
    pub fn covers(&self, host: IpAddr) -> bool {
        self.host == WILDCARD
            || Network::parse(&self.host).is_some_and(|network| network.contains(host))
    }

    /// Returns whether this is an allow ACL.
    pub fn allows(&self) -> bool {
        self.permission == Permission::Allow
    }

    /// Returns whether the ACL allows or denies this operation on this resource for the given
    /// principals and host.
    pub fn decides(
        &self,
        principals: &[impl AsRef<str>],
        host: IpAddr,
        (operation, resource, name): (Operation, ResourceKind, &str),
    ) -> bool {
        let name_matches = self.name == name
            || (self.name == WILDCARD && !self.is_prefix)
            || (self.is_prefix && name.starts_with(&self.name));
        name_matches
            && self.resource == resource
            && self.matches_principal(principals)
            && self.covers(host)
            && (self.operation == operation
                || self.operation == Operation::All
                || (self.allows() && self.operation.implies(operation)))
    }

    /// Returns an upper bound on the encoded size of the ACL.
    pub fn bytes(&self) -> usize {
        self.principal.len() + self.host.len() + self.name.len() + 7 * 9
    }
}

/// An IP network in CIDR form, stored as IPv6.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Network {
    address: u128,
    bits: u32,
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits.parse::<u32>().ok()?)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let bits_max = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.unwrap_or(bits_max);
        (bits <= bits_max)
            .then(|| Self { address: ipv6_bits(address), bits: bits + 128 - bits_max })
    }

    fn contains(self, host: IpAddr) -> bool {
        let host_bits = 128 - self.bits;
        let prefix = |address: u128| address.checked_shr(host_bits).unwrap_or(0);
        prefix(ipv6_bits(host)) == prefix(self.address)
    }
}

/// Returns an address as IPv6 bits, mapping IPv4 addresses.
fn ipv6_bits(address: IpAddr) -> u128 {
    let mapped = |address: Ipv4Addr| address.to_ipv6_mapped();
    let address: Ipv6Addr = match address {
        IpAddr::V4(address) => mapped(address),
        IpAddr::V6(address) => address,
    };
    address.to_bits()
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(in crate::security) fn rule(name: &str) -> Rule {
        Rule {
            principal: "User:u".to_owned(),
            host: WILDCARD.to_owned(),
            permission: Permission::Allow,
            operation: Operation::Read,
            resource: ResourceKind::Topic,
            name: name.to_owned(),
            is_prefix: false,
        }
    }

    #[test]
    fn acl_validation_accepts_only_meaningful_rules() {
        rule("t").check().unwrap();
        let cluster =
            Rule { resource: ResourceKind::Cluster, operation: Operation::Alter, ..rule(CLUSTER) };
        cluster.check().unwrap();
        let for_principal = |principal: &str| Rule { principal: principal.to_owned(), ..rule("t") };
        let group = |name: &str| Rule { resource: ResourceKind::Group, ..rule(name) };
        for valid in [
            for_principal("User:*"),
            for_principal("Role:ops"),
            for_principal("User:system:serviceaccount:shop:api"),
            rule("*"),
            Rule { is_prefix: true, ..rule(".") },
            group("a b/c"),
        ] {
            assert_eq!(valid.check(), Ok(()), "{valid:?}");
        }
        for invalid in [
            for_principal("User:User:bob"),
            for_principal("User:team-*"),
            for_principal("User:CN=bob,O=shop"),
            for_principal("Role:*"),
            for_principal("Role:a,b"),
            rule("*-us"),
            rule("orders-*"),
            rule("a,b"),
            group("billing-*"),
            Rule { is_prefix: true, ..rule("*") },
            Rule { host: "0.0.0.0".to_owned(), ..rule("t") },
            Rule { operation: Operation::Write, ..group("g") },
            Rule { operation: Operation::IdempotentWrite, ..rule("t") },
            Rule { operation: Operation::Read, ..cluster.clone() },
            Rule { principal: "alice".to_owned(), ..rule("t") },
            Rule { principal: "User:".to_owned(), ..rule("t") },
            Rule { principal: "Group:a".to_owned(), ..rule("t") },
            Rule { host: "example.com".to_owned(), ..rule("t") },
            Rule { host: "10.0.0.0/33".to_owned(), ..rule("t") },
            rule(""),
            Rule { name: "c".to_owned(), ..cluster.clone() },
            Rule { is_prefix: true, ..cluster },
        ] {
            assert!(invalid.check().is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn acl_hosts_accept_ip_addresses_and_networks() {
        let covers = |host: &str, from: &str| {
            Rule { host: host.to_owned(), ..rule("t") }.covers(from.parse().unwrap())
        };
        for (host, from, expected) in [
            ("*", "::1", true),
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "::ffff:10.1.2.3", true),
            ("10.1.2.3", "10.1.2.4", false),
            ("10.1.0.0/16", "10.1.255.4", true),
            ("10.1.0.0/16", "10.2.0.1", false),
            ("0.0.0.0/0", "10.2.0.1", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("2001:db8::/32", "2001:db8:1::7", true),
            ("::/0", "10.2.0.1", true),
        ] {
            assert_eq!(covers(host, from), expected, "{host} {from}");
        }
    }

    #[test]
    fn a_refusal_names_an_operation_as_an_acl_does() {
        for operation in Operation::ALL {
            assert_eq!(serde_json::json!(operation), operation.name());
        }
    }

    #[test]
    fn acl_enum_codes_match_kafka() {
        assert_eq!(Operation::numbered(12), Some(Operation::IdempotentWrite));
        assert_eq!((Operation::All.number(), ResourceKind::Cluster.number()), (2, 4));
        assert_eq!(Operation::numbered(0), None);
    }
}
