//! The permission that each route requires of its caller. A route without a row is rejected. `docs/reference/permissions.md` repeats
//! this table.

use super::cors::CONSOLE;
use crate::error::{Error, ErrorKind};
use crate::security::Operation::{
    self, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use crate::security::quota::Measured;
use axum::http::{Method, Uri};

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequiredPermission {
    /// No permission and no authentication.
    Nothing,
    /// Authentication only. The handler omits resources that the user may not see, and authorizes those named in the
    /// body.
    Login,
    /// This operation on the topic in the path.
    Topic(Operation),
    /// `Alter` on the topic in the path, for each request of a copy. These requests are too frequent to audit.
    Copy,
    /// Permission to create the topic in the path.
    NewTopic,
    /// This operation on the consumer group in the path.
    Group(Operation),
    /// This operation on the cluster.
    Cluster(Operation),
    /// `Write` on at least one topic.
    Producer,
    /// `Alter` on at least one topic.
    Copier,
}

impl RequiredPermission {
    /// Returns the byte-rate quota that the request is charged to, if any.
    pub(super) fn measured(self, method: &Method) -> Option<Measured> {
        match self {
            Self::Topic(Write) | Self::Copy => Some(Measured::Produced),
            Self::Topic(Read) | Self::Group(Read) if method == Method::GET => {
                Some(Measured::Fetched)
            }
            Self::Nothing
            | Self::Login
            | Self::Topic(_)
            | Self::NewTopic
            | Self::Group(_)
            | Self::Cluster(_)
            | Self::Producer
            | Self::Copier => None,
        }
    }

    /// Returns whether the request only reads the state of the cluster.
    pub(super) fn is_diagnosis(self, method: &Method) -> bool {
        method == Method::GET && matches!(self, Self::Login | Self::Cluster(Describe))
    }

    /// Returns whether the request is recorded in the audit log.
    pub(super) fn is_audited(self, method: &Method) -> bool {
        // Such a request can create the topic named in its body.
        (self == Self::Login && method == Method::POST)
            || matches!(
                self,
                Self::NewTopic
                    | Self::Topic(Alter | AlterConfigs | Delete)
                    | Self::Group(Delete)
                    | Self::Cluster(Alter | AlterConfigs)
            )
    }
}

/// Returns the error for a method that a path does not support.
pub(super) fn not_taken(path: &Uri, method: &Method) -> Error {
    let message = format!("{} does not support {method}", path.path());
    Error::new(ErrorKind::MethodNotAllowed, message)
}

/// Returns the permission that a method and route require, or `None` if the table has no row for them.
pub(super) fn of(method: &Method, route: &str) -> Option<RequiredPermission> {
    // HEAD and OPTIONS require the same permission as GET.
    let method = match method.as_str() {
        "HEAD" | "OPTIONS" => "GET",
        method => method,
    };
    if route.starts_with(CONSOLE) || route == "/docs" || route == "/docs/" {
        return Some(RequiredPermission::Nothing);
    }
    let row = ROWS.iter().find(|(methods, path, _)| {
        (*path == route || path.strip_suffix('*').is_some_and(|start| route.starts_with(start)))
            && methods.split(' ').any(|each| each == method)
    });
    row.map(|(.., need)| *need)
}

/// The permission table: methods, a route or a prefix ending in `*`, and the permission. The first matching row
/// applies.
const ROWS: &[(&str, &str, RequiredPermission)] = &[
    ("GET POST", "/", RequiredPermission::Nothing),
    ("GET", "/livez", RequiredPermission::Nothing),
    ("GET", "/readyz", RequiredPermission::Nothing),
    ("GET", "/healthz", RequiredPermission::Nothing),
    ("GET", "/status/ready", RequiredPermission::Nothing),
    ("GET", "/healthy", RequiredPermission::Nothing),
    ("GET", "/ready", RequiredPermission::Nothing),
    ("GET", "/openapi.json", RequiredPermission::Nothing),
    ("GET", "/metrics*", RequiredPermission::Cluster(Describe)),
    // The native interface.
    ("GET", "/v1/cluster", RequiredPermission::Login),
    ("GET", "/v1/cluster/health", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/cluster/config", RequiredPermission::Cluster(DescribeConfigs)),
    ("PATCH", "/v1/cluster/config", RequiredPermission::Cluster(AlterConfigs)),
    ("POST", "/v1/cluster/*", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/brokers", RequiredPermission::Login),
    ("GET", "/v1/brokers/*", RequiredPermission::Cluster(Describe)),
    ("PATCH DELETE", "/v1/brokers/*", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/events", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/activity", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/moves", RequiredPermission::Cluster(Describe)),
    ("POST DELETE", "/v1/moves", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/users", RequiredPermission::Cluster(Describe)),
    ("PUT DELETE", "/v1/users/{user}", RequiredPermission::Cluster(Alter)),
    ("POST DELETE", "/v1/users/{user}/tokens*", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/acls", RequiredPermission::Cluster(Describe)),
    ("GET", "/v1/acls/check", RequiredPermission::Cluster(Describe)),
    ("POST", "/v1/acls", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/quotas", RequiredPermission::Cluster(DescribeConfigs)),
    ("PUT", "/v1/quotas", RequiredPermission::Cluster(AlterConfigs)),
    ("POST", "/v1/producers", RequiredPermission::Producer),
    ("GET", "/v1/credentials", RequiredPermission::Cluster(Alter)),
    ("PUT", "/v1/credentials/{user}", RequiredPermission::Cluster(Alter)),
    ("GET", "/v1/inventory", RequiredPermission::Login),
    ("GET PUT", "/v1/offsets", RequiredPermission::Login),
    ("GET", "/v1/mirrors", RequiredPermission::Login),
    ("POST", "/v1/mirrors/promote", RequiredPermission::Login),
    ("PUT DELETE", "/v1/copy-sessions/{session}", RequiredPermission::Copier),
    ("PUT", "/v1/topics/{topic}/origin", RequiredPermission::Topic(Alter)),
    ("PATCH", "/v1/topics/{topic}/origin", RequiredPermission::Copy),
    ("GET", "/v1/topics", RequiredPermission::Login),
    ("PUT", "/v1/topics/{topic}", RequiredPermission::NewTopic),
    ("GET", "/v1/topics/{topic}", RequiredPermission::Topic(Describe)),
    ("PATCH", "/v1/topics/{topic}", RequiredPermission::Topic(Alter)),
    ("DELETE", "/v1/topics/{topic}", RequiredPermission::Topic(Delete)),
    ("GET", "/v1/topics/{topic}/config", RequiredPermission::Topic(DescribeConfigs)),
    ("PATCH", "/v1/topics/{topic}/config", RequiredPermission::Topic(AlterConfigs)),
    ("GET", "/v1/topics/{topic}/partitions/{partition}", RequiredPermission::Topic(Describe)),
    ("POST", "/v1/topics/{topic}/partitions/{partition}/trim", RequiredPermission::Topic(Delete)),
    ("POST", "/v1/topics/{topic}/partitions/{partition}/copy", RequiredPermission::Copy),
    ("GET", "/v1/topics/*", RequiredPermission::Topic(Read)),
    ("POST", "/v1/topics/*", RequiredPermission::Topic(Write)),
    ("GET", "/v1/groups", RequiredPermission::Login),
    ("GET", "/v1/groups/{group}/records", RequiredPermission::Group(Read)),
    ("GET", "/v1/groups/{group}/members/{member}/records", RequiredPermission::Group(Read)),
    ("GET", "/v1/groups/*", RequiredPermission::Group(Describe)),
    ("DELETE", "/v1/groups/{group}", RequiredPermission::Group(Delete)),
    ("DELETE", "/v1/groups/{group}/offsets", RequiredPermission::Group(Delete)),
    ("POST PUT PATCH DELETE", "/v1/groups/*", RequiredPermission::Group(Read)),
    // REST Proxy v2.
    ("GET", "/brokers", RequiredPermission::Login),
    ("GET", "/topics", RequiredPermission::Login),
    ("GET", "/topics/{topic}/partitions/{partition}/records", RequiredPermission::Topic(Read)),
    ("GET", "/topics/*", RequiredPermission::Topic(Describe)),
    ("POST", "/topics/*", RequiredPermission::Topic(Write)),
    ("GET POST DELETE", "/consumers/*", RequiredPermission::Group(Read)),
    // REST Proxy v3.
    ("GET", "/v3/clusters", RequiredPermission::Login),
    ("GET", "/v3/clusters/{cluster}", RequiredPermission::Login),
    ("GET", "/v3/clusters/{cluster}/brokers*", RequiredPermission::Login),
    ("GET", "/v3/clusters/{cluster}/acls", RequiredPermission::Cluster(Describe)),
    ("POST DELETE", "/v3/clusters/{cluster}/acls*", RequiredPermission::Cluster(Alter)),
    ("GET POST", "/v3/clusters/{cluster}/topics", RequiredPermission::Login),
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
    ("GET", "/v3/clusters/{cluster}/consumer-groups", RequiredPermission::Login),
    ("GET", "/v3/clusters/{cluster}/consumer-groups/*", RequiredPermission::Group(Describe)),
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;

    /// Renders the table as it appears in the documentation.
    fn table() -> String {
        let mut text = "| requests | required permission |\n|---|---|\n".to_owned();
        for (methods, route, need) in ROWS {
            let verb = |operation: &Operation| format!("{operation:?}");
            let need = match need {
                RequiredPermission::Nothing => "nothing".to_owned(),
                RequiredPermission::Login => {
                    "authentication; results are filtered by permission".to_owned()
                }
                RequiredPermission::Topic(operation) => format!("{} on the topic", verb(operation)),
                RequiredPermission::Copy => "Alter on the topic".to_owned(),
                RequiredPermission::NewTopic => "Create on the topic or on the cluster".to_owned(),
                RequiredPermission::Group(operation) => format!("{} on the group", verb(operation)),
                RequiredPermission::Cluster(operation) => {
                    format!("{} on the cluster", verb(operation))
                }
                RequiredPermission::Producer => "Write on at least one topic".to_owned(),
                RequiredPermission::Copier => "Alter on at least one topic".to_owned(),
            };
            writeln!(text, "| {} `{route}` | {need} |", methods.replace(' ', ", ")).unwrap();
        }
        text
    }

    #[test]
    fn every_route_declares_and_documents_its_required_permission() {
        let described = serde_json::to_value(crate::http::description()).unwrap();
        for (route, item) in described["paths"].as_object().unwrap() {
            for method in item.as_object().unwrap().keys() {
                let Ok(method) = method.to_uppercase().parse::<Method>() else { continue };
                if ["GET", "PUT", "POST", "DELETE", "PATCH", "HEAD"].contains(&method.as_str()) {
                    assert!(of(&method, route).is_some(), "{method} {route}");
                }
            }
        }
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../docs/reference/permissions.md");
        let text = std::fs::read_to_string(path).unwrap();
        assert!(
            text.contains(&table()),
            "docs/reference/permissions.md lacks this table:\n{}",
            table()
        );
    }

    #[test]
    fn an_unknown_route_is_denied() {
        assert_eq!(of(&Method::GET, "/v2/secrets"), None);
        assert_eq!(of(&Method::DELETE, "/v1/topics"), None);
        let records = "/v1/topics/{topic}/records";
        assert_eq!(of(&Method::HEAD, records), Some(RequiredPermission::Topic(Operation::Read)));
        assert_eq!(of(&Method::POST, records), Some(RequiredPermission::Topic(Operation::Write)));
    }
}
