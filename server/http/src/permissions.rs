//! The permission that each route requires of its caller. A route without a row is rejected.
//! `docs/reference/permissions.md` repeats this table.

use super::cors::CONSOLE_PREFIX;
use axum::http::{Method, Uri};
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation::{
    self, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use server_core::security::quota::QuotaKind;

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequiredPermission {
    /// No permission and no authentication.
    Public,
    /// Authentication only. The handler omits resources that the user may not see, and authorizes
    /// those named in the body.
    Authenticated,
    /// This operation on the topic in the path.
    Topic(Operation),
    /// `Alter` on the topic in the path, for each request of a copy. These requests are too
    /// frequent to audit.
    Copy,
    /// Permission to create the topic in the path.
    CreateTopic,
    /// This operation on the consumer group in the path.
    Group(Operation),
    /// This operation on the group with the name of the queue in the path. The handler authorizes
    /// the queue's topics.
    Queue(Operation),
    /// `Queue(Read)` for a receive, which counts toward the fetch quota and is too frequent to
    /// audit.
    Receive,
    /// `Queue(Read)` for a worker's decision, which is too frequent to audit.
    Settle,
    /// This operation on the transactional id in the path.
    TransactionalId(Operation),
    /// Authentication only. The handler authorizes the topics and the group that the body names.
    /// These requests count toward the produce quota, and are too frequent to audit.
    AtomicWrite,
    /// This operation on the topic that the subject in the path is named after.
    Subject(Operation),
    /// Authentication only, but never with stale ACLs. The handler authorizes the subjects of the
    /// schemas that it returns.
    Schemas,
    /// Authentication only. The handler authorizes the read that the body names.
    Ticket,
    /// This operation on the cluster.
    Cluster(Operation),
    /// The operation on some topic.
    AnyTopic(Operation),
}

impl RequiredPermission {
    /// Returns the byte-rate quota that the request is charged to, if any.
    pub(super) fn quota_kind(self, method: &Method) -> Option<QuotaKind> {
        match self {
            Self::Topic(Write) | Self::Copy | Self::AtomicWrite => Some(QuotaKind::Produced),
            Self::Topic(Read) | Self::Group(Read) if method == Method::GET => {
                Some(QuotaKind::Fetched)
            }
            Self::Receive => Some(QuotaKind::Fetched),
            Self::Public
            | Self::Authenticated
            | Self::Topic(_)
            | Self::CreateTopic
            | Self::Group(_)
            | Self::Queue(_)
            | Self::Settle
            | Self::TransactionalId(_)
            | Self::Subject(_)
            | Self::Schemas
            | Self::Ticket
            | Self::Cluster(_)
            | Self::AnyTopic(_) => None,
        }
    }

    /// Returns whether the request only reads the state of the cluster.
    pub(super) fn is_diagnostic(self, method: &Method) -> bool {
        method == Method::GET && matches!(self, Self::Authenticated | Self::Cluster(Describe))
    }

    /// Returns whether the request is recorded in the audit log.
    pub(super) fn is_audited(self, method: &Method) -> bool {
        // Audit a POST that needs only authentication, because it can create the topic named in its
        // body.
        (self == Self::Authenticated && method == Method::POST)
            || matches!(
                self,
                Self::CreateTopic
                    | Self::Topic(Alter | AlterConfigs | Delete)
                    | Self::Group(Delete)
                    | Self::Ticket
                    | Self::Queue(Read | AlterConfigs | Delete)
                    | Self::TransactionalId(Write)
                    | Self::Subject(Write | Alter)
                    | Self::Cluster(Alter | AlterConfigs)
            )
    }
}

/// Returns the error for a method that a path does not support.
pub(super) fn unsupported_method(uri: &Uri, method: &Method) -> Error {
    let message = format!("{} does not support {method}", uri.path());
    Error::new(ErrorKind::MethodNotAllowed, message)
}

/// Returns the permission that a method and route require, or `None` if the table has no row for
/// them.
pub(super) fn for_route(method: &Method, route: &str) -> Option<RequiredPermission> {
    // HEAD and OPTIONS require the same permission as GET.
    let method = match method.as_str() {
        "HEAD" | "OPTIONS" => "GET",
        method => method,
    };
    if route.starts_with(CONSOLE_PREFIX) || route == "/docs" || route == "/docs/" {
        return Some(RequiredPermission::Public);
    }
    let row = ROUTE_PERMISSIONS.iter().find(|(methods, path, _)| {
        (*path == route || path.strip_suffix('*').is_some_and(|prefix| route.starts_with(prefix)))
            && methods
                .split(' ')
                .any(|allowed| allowed == method || (allowed, method) == ("HEAD", "GET"))
    });
    row.map(|(.., permission)| *permission)
}

/// The permission table: methods, a route or a prefix ending in `*`, and the permission. The first
/// matching row applies.
const ROUTE_PERMISSIONS: &[(&str, &str, RequiredPermission)] = &[
    ("GET POST", "/", RequiredPermission::Public),
    ("GET", "/livez", RequiredPermission::Public),
    ("GET", "/readyz", RequiredPermission::Public),
    ("GET", "/readyz/caught-up", RequiredPermission::Public),
    ("GET", "/healthz", RequiredPermission::Public),
    ("GET", "/status/ready", RequiredPermission::Public),
    ("GET", "/healthy", RequiredPermission::Public),
    ("GET", "/ready", RequiredPermission::Public),
    ("GET", "/openapi.json", RequiredPermission::Public),
    ("GET", "/v1/openapi.json", RequiredPermission::Public),
    ("GET", "/metrics*", RequiredPermission::Cluster(Describe)),
    // The native interface.
    ("GET", "/v1/cluster", RequiredPermission::Authenticated),
    ("GET", "/v1/cluster/certificates", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/cluster/comparison", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/cluster/diagnosis", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/cluster/what-if", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/cluster/health", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/cluster/health/topics", RequiredPermission::Authenticated),
    ("GET", "/v1/cluster/config", RequiredPermission::Cluster(DescribeConfigs)),
    ("PATCH", "/v1/cluster/config", RequiredPermission::Cluster(AlterConfigs)),
    ("POST", "/v1/cluster/*", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/brokers", RequiredPermission::Authenticated),
    ("GET", "/v1/brokers/*", RequiredPermission::Cluster(Describe)),
    ("PATCH DELETE", "/v1/brokers/*", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/events", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/activity", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/moves", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/moves/obstacles", RequiredPermission::Cluster(Describe)),
    ("POST DELETE", "/v1/moves", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/users", RequiredPermission::Cluster(Describe)),
    ("PUT DELETE", "/v1/users/{user}", RequiredPermission::Cluster(Alter)),
    ("POST DELETE", "/v1/users/{user}/tokens*", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/acls", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/acls/check", RequiredPermission::Cluster(Describe)),
    ("POST", "/v1/acls", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/permissions", RequiredPermission::Authenticated),
    ("POST", "/v1/tickets", RequiredPermission::Ticket),
    ("GET", "/v1/quotas", RequiredPermission::Cluster(DescribeConfigs)),
    ("PUT", "/v1/quotas", RequiredPermission::Cluster(AlterConfigs)),
    ("PATCH", "/v1/quotas", RequiredPermission::Cluster(AlterConfigs)),
    ("POST", "/v1/producers", RequiredPermission::AnyTopic(Write)),
    ("GET", "/v1/transactions", RequiredPermission::Authenticated),
    ("POST", "/v1/transactions", RequiredPermission::AtomicWrite),
    ("GET", "/v1/transactions/{id}", RequiredPermission::TransactionalId(Describe)),
    ("POST", "/v1/transactions/{id}/abort", RequiredPermission::TransactionalId(Write)),
    ("GET", "/v1/held-back", RequiredPermission::Authenticated),
    ("GET", "/v1/tiering", RequiredPermission::Authenticated),
    ("GET", "/v1/credentials", RequiredPermission::Cluster(Alter)),
    ("PUT", "/v1/credentials/{user}", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/inventory", RequiredPermission::Authenticated),
    ("GET PUT", "/v1/offsets", RequiredPermission::Authenticated),
    ("GET", "/v1/mirrors", RequiredPermission::Authenticated),
    ("POST", "/v1/mirrors/promote", RequiredPermission::Authenticated),
    ("PUT DELETE", "/v1/copy-sessions/{session}", RequiredPermission::AnyTopic(Alter)),
    ("GET", "/v1/moment", RequiredPermission::AnyTopic(Read)),
    ("POST", "/v1/mirrors/rounds", RequiredPermission::Authenticated),
    ("PUT", "/v1/mirrors/holds", RequiredPermission::Authenticated),
    ("PUT", "/v1/copy-sessions/{session}/round", RequiredPermission::AnyTopic(Alter)),
    ("PUT", "/v1/topics/{topic}/origin", RequiredPermission::Topic(Alter)),
    ("PATCH", "/v1/topics/{topic}/origin", RequiredPermission::Copy),
    ("GET", "/v1/topics", RequiredPermission::Authenticated),
    ("PUT", "/v1/topics/{topic}", RequiredPermission::CreateTopic),
    ("GET", "/v1/topics/{topic}", RequiredPermission::Topic(Describe)),
    ("GET", "/v1/topics/{topic}/counts", RequiredPermission::Topic(Describe)),
    ("GET", "/v1/topics/{topic}/retention", RequiredPermission::Topic(Describe)),
    ("DELETE", "/v1/topics/{topic}/holds/{cluster_id}", RequiredPermission::Topic(Read)),
    ("POST", "/v1/topics/{topic}/scheduled/at-risk", RequiredPermission::Topic(Describe)),
    ("PATCH", "/v1/topics/{topic}", RequiredPermission::Topic(Alter)),
    ("DELETE", "/v1/topics/{topic}", RequiredPermission::Topic(Delete)),
    ("GET", "/v1/topics/{topic}/config", RequiredPermission::Topic(DescribeConfigs)),
    ("PATCH", "/v1/topics/{topic}/config", RequiredPermission::Topic(AlterConfigs)),
    ("HEAD", "/v1/topics/{topic}/partitions/{partition}", RequiredPermission::Topic(Describe)),
    ("POST", "/v1/topics/{topic}/partitions/{partition}/trim", RequiredPermission::Topic(Delete)),
    (
        "POST",
        "/v1/topics/{topic}/partitions/{partition}/discard",
        RequiredPermission::Topic(Delete),
    ),
    ("POST", "/v1/topics/{topic}/partitions/{partition}/copy", RequiredPermission::Copy),
    ("POST", "/v1/topics/{topic}/partitions/{partition}/copy/end", RequiredPermission::Copy),
    ("PUT DELETE", "/v1/topics/{topic}/keys/{key}", RequiredPermission::Topic(Write)),
    ("GET", "/v1/topics/*", RequiredPermission::Topic(Read)),
    ("POST", "/v1/topics/*", RequiredPermission::Topic(Write)),
    ("GET", "/v1/queues", RequiredPermission::Authenticated),
    ("GET", "/v1/queues/{queue}", RequiredPermission::Queue(Describe)),
    ("PUT PATCH", "/v1/queues/{queue}", RequiredPermission::Queue(AlterConfigs)),
    ("DELETE", "/v1/queues/{queue}", RequiredPermission::Queue(Delete)),
    ("POST", "/v1/queues/{queue}/receive", RequiredPermission::Receive),
    ("POST", "/v1/queues/{queue}/redrive", RequiredPermission::Queue(Read)),
    ("POST", "/v1/queues/{queue}/discard", RequiredPermission::Queue(Read)),
    ("POST", "/v1/queues/{queue}/reset", RequiredPermission::Queue(Read)),
    ("GET", "/v1/queues/{queue}/dead", RequiredPermission::Queue(Read)),
    ("GET POST", "/v1/queues/{queue}/scheduled*", RequiredPermission::Queue(Read)),
    ("GET", "/v1/queues/{queue}/progress*", RequiredPermission::Queue(Describe)),
    ("PUT", "/v1/queues/{queue}/progress*", RequiredPermission::Queue(Read)),
    ("POST", "/v1/queues/{queue}/*", RequiredPermission::Settle),
    ("GET", "/v1/groups", RequiredPermission::Authenticated),
    ("GET", "/v1/groups/{group}/records", RequiredPermission::Group(Read)),
    ("GET", "/v1/groups/{group}/members/{member}/records", RequiredPermission::Group(Read)),
    ("GET", "/v1/groups/*", RequiredPermission::Group(Describe)),
    ("DELETE", "/v1/groups/{group}", RequiredPermission::Group(Delete)),
    ("DELETE", "/v1/groups/{group}/offsets", RequiredPermission::Group(Delete)),
    ("POST PUT PATCH DELETE", "/v1/groups/*", RequiredPermission::Group(Read)),
    // The schema registry.
    ("GET", "/schemas*", RequiredPermission::Schemas),
    ("GET", "/contexts", RequiredPermission::Schemas),
    ("GET", "/subjects", RequiredPermission::Schemas),
    ("POST", "/subjects/{subject}/versions", RequiredPermission::Subject(Write)),
    ("GET POST", "/subjects/*", RequiredPermission::Subject(Describe)),
    ("DELETE", "/subjects/*", RequiredPermission::Subject(Alter)),
    ("POST", "/compatibility/*", RequiredPermission::Subject(Describe)),
    ("GET", "/config", RequiredPermission::Schemas),
    ("PUT DELETE", "/config", RequiredPermission::Cluster(Alter)),
    ("GET", "/config/{subject}", RequiredPermission::Subject(Describe)),
    ("PUT DELETE", "/config/{subject}", RequiredPermission::Subject(Alter)),
    ("GET", "/mode", RequiredPermission::Schemas),
    ("PUT DELETE", "/mode", RequiredPermission::Cluster(Alter)),
    ("GET", "/mode/{subject}", RequiredPermission::Subject(Describe)),
    ("PUT DELETE", "/mode/{subject}", RequiredPermission::Subject(Alter)),
    // REST Proxy v2.
    ("GET", "/brokers", RequiredPermission::Authenticated),
    ("GET", "/topics", RequiredPermission::Authenticated),
    ("GET", "/topics/{topic}/partitions/{partition}/records", RequiredPermission::Topic(Read)),
    ("GET", "/topics/*", RequiredPermission::Topic(Describe)),
    ("POST", "/topics/*", RequiredPermission::Topic(Write)),
    ("GET POST DELETE", "/consumers/*", RequiredPermission::Group(Read)),
    // REST Proxy v3.
    ("GET", "/v3/clusters", RequiredPermission::Authenticated),
    ("GET", "/v3/clusters/{cluster}", RequiredPermission::Authenticated),
    ("GET", "/v3/clusters/{cluster}/brokers*", RequiredPermission::Authenticated),
    ("GET", "/v3/clusters/{cluster}/acls", RequiredPermission::Cluster(Describe)),
    ("POST DELETE", "/v3/clusters/{cluster}/acls*", RequiredPermission::Cluster(Alter)),
    ("GET POST", "/v3/clusters/{cluster}/topics", RequiredPermission::Authenticated),
    (
        "GET",
        "/v3/clusters/{cluster}/topics/-/partitions/-/reassignment",
        RequiredPermission::Cluster(Describe),
    ),
    (
        "GET",
        "/v3/clusters/{cluster}/topics/{topic}/configs*",
        RequiredPermission::Topic(DescribeConfigs),
    ),
    (
        "POST PUT DELETE",
        "/v3/clusters/{cluster}/topics/{topic}/configs*",
        RequiredPermission::Topic(AlterConfigs),
    ),
    ("POST", "/v3/clusters/{cluster}/topics/{topic}/records*", RequiredPermission::Topic(Write)),
    ("PATCH", "/v3/clusters/{cluster}/topics/{topic}", RequiredPermission::Topic(Alter)),
    ("DELETE", "/v3/clusters/{cluster}/topics/{topic}", RequiredPermission::Topic(Delete)),
    ("GET", "/v3/clusters/{cluster}/topics/{topic}*", RequiredPermission::Topic(Describe)),
    ("GET", "/v3/clusters/{cluster}/consumer-groups", RequiredPermission::Authenticated),
    ("GET", "/v3/clusters/{cluster}/consumer-groups/*", RequiredPermission::Group(Describe)),
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;

    /// Renders the table as it appears in the documentation.
    fn table() -> String {
        let mut text = "| requests | required permission |\n|---|---|\n".to_owned();
        for (methods, route, permission) in ROUTE_PERMISSIONS {
            let verb = |operation: &Operation| format!("{operation:?}");
            let permission = match permission {
                RequiredPermission::Public => "nothing".to_owned(),
                RequiredPermission::Subject(operation) => format!("{} on the topic of the subject", verb(operation)),
                RequiredPermission::Authenticated | RequiredPermission::Schemas => {
                    "authentication; results are filtered by permission".to_owned()
                }
                RequiredPermission::Topic(operation) => format!("{} on the topic", verb(operation)),
                RequiredPermission::Copy => "Alter on the topic".to_owned(),
                RequiredPermission::CreateTopic => {
                    "Create on the topic or on the cluster".to_owned()
                }
                RequiredPermission::Queue(Read)
                | RequiredPermission::Receive
                | RequiredPermission::Settle => {
                    "Read on the group; also Read on the queue's topics".to_owned()
                }
                RequiredPermission::Queue(AlterConfigs) => {
                    "AlterConfigs on the group; also Read on the queue's topics, Write on its dead-letter topic".to_owned()
                }
                RequiredPermission::Group(operation) | RequiredPermission::Queue(operation) => {
                    format!("{} on the group", verb(operation))
                }
                RequiredPermission::TransactionalId(operation) => {
                    format!("{} on the transactional id", verb(operation))
                }
                RequiredPermission::AtomicWrite => {
                    "authentication; the body is authorized as a produce request plus an offset commit".to_owned()
                }
                RequiredPermission::Cluster(operation) => {
                    format!("{} on the cluster", verb(operation))
                }
                RequiredPermission::Ticket => {
                    "authentication; the `url` in the body is authorized as a read".to_owned()
                }
                RequiredPermission::AnyTopic(Read) => {
                    "Read on some topic; results are filtered by permission".to_owned()
                }
                RequiredPermission::AnyTopic(operation) => {
                    format!("{} on some topic", verb(operation))
                }
            };
            writeln!(text, "| {} `{route}` | {permission} |", methods.replace(' ', ", ")).unwrap();
        }
        text
    }

    #[test]
    fn every_route_declares_and_documents_its_required_permission() {
        let description = crate::description();
        for (route, item) in description["paths"].as_object().unwrap() {
            for method in item.as_object().unwrap().keys() {
                let Ok(method) = method.to_uppercase().parse::<Method>() else { continue };
                if ["GET", "PUT", "POST", "DELETE", "PATCH", "HEAD"].contains(&method.as_str()) {
                    assert!(for_route(&method, route).is_some(), "{method} {route}");
                }
            }
        }
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../docs/reference/permissions.md");
        let text = std::fs::read_to_string(path).unwrap();
        assert!(
            text.contains(&table()),
            "docs/reference/permissions.md lacks this table:\n{}",
            table()
        );
    }

    #[test]
    fn an_unknown_route_is_denied() {
        assert_eq!(for_route(&Method::GET, "/v2/secrets"), None);
        assert_eq!(for_route(&Method::DELETE, "/v1/topics"), None);
        let records = "/v1/topics/{topic}/records";
        assert_eq!(
            for_route(&Method::HEAD, records),
            Some(RequiredPermission::Topic(Operation::Read))
        );
        assert_eq!(
            for_route(&Method::POST, records),
            Some(RequiredPermission::Topic(Operation::Write))
        );
    }
}
