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
pub(super) enum Need {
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

impl Need {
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
pub(super) fn of(method: &Method, route: &str) -> Option<Need> {
    // HEAD and OPTIONS require the same permission as GET.
    let method = match method.as_str() {
        "HEAD" | "OPTIONS" => "GET",
        method => method,
    };
    if route.starts_with(CONSOLE) || route == "/docs" || route == "/docs/" {
        return Some(Need::Nothing);
    }
    let row = ROWS.iter().find(|(methods, path, _)| {
        (*path == route || path.strip_suffix('*').is_some_and(|start| route.starts_with(start)))
            && methods.split(' ').any(|each| each == method)
    });
    row.map(|(.., need)| *need)
}

/// The permission table: methods, a route or a prefix ending in `*`, and the permission. The first matching row
/// applies.
const ROWS: &[(&str, &str, Need)] = &[
    ("GET POST", "/", Need::Nothing),
    ("GET", "/livez", Need::Nothing),
    ("GET", "/readyz", Need::Nothing),
    ("GET", "/healthz", Need::Nothing),
    ("GET", "/status/ready", Need::Nothing),
    ("GET", "/healthy", Need::Nothing),
    ("GET", "/ready", Need::Nothing),
    ("GET", "/openapi.json", Need::Nothing),
    ("GET", "/metrics*", Need::Cluster(Describe)),
    // The native interface.
    ("GET", "/v1/cluster", Need::Login),
    ("GET", "/v1/cluster/health", Need::Cluster(Describe)),
    ("GET", "/v1/cluster/config", Need::Cluster(DescribeConfigs)),
    ("PATCH", "/v1/cluster/config", Need::Cluster(AlterConfigs)),
    ("POST", "/v1/cluster/*", Need::Cluster(Alter)),
    ("GET", "/v1/brokers", Need::Login),
    ("GET", "/v1/brokers/*", Need::Cluster(Describe)),
    ("PATCH DELETE", "/v1/brokers/*", Need::Cluster(Alter)),
    ("GET", "/v1/events", Need::Cluster(Describe)),
    ("GET", "/v1/activity", Need::Cluster(Describe)),
    ("GET", "/v1/moves", Need::Cluster(Describe)),
    ("POST DELETE", "/v1/moves", Need::Cluster(Alter)),
    ("GET", "/v1/users", Need::Cluster(Describe)),
    ("PUT DELETE", "/v1/users/{user}", Need::Cluster(Alter)),
    ("POST DELETE", "/v1/users/{user}/tokens*", Need::Cluster(Alter)),
    ("GET", "/v1/acls", Need::Cluster(Describe)),
    ("GET", "/v1/acls/check", Need::Cluster(Describe)),
    ("POST", "/v1/acls", Need::Cluster(Alter)),
    ("GET", "/v1/quotas", Need::Cluster(DescribeConfigs)),
    ("PUT", "/v1/quotas", Need::Cluster(AlterConfigs)),
    ("POST", "/v1/producers", Need::Producer),
    ("GET", "/v1/credentials", Need::Cluster(Alter)),
    ("PUT", "/v1/credentials/{user}", Need::Cluster(Alter)),
    ("GET", "/v1/inventory", Need::Login),
    ("GET PUT", "/v1/offsets", Need::Login),
    ("GET", "/v1/mirrors", Need::Login),
    ("POST", "/v1/mirrors/promote", Need::Login),
    ("PUT DELETE", "/v1/copy-sessions/{session}", Need::Copier),
    ("PUT", "/v1/topics/{topic}/origin", Need::Topic(Alter)),
    ("PATCH", "/v1/topics/{topic}/origin", Need::Copy),
    ("GET", "/v1/topics", Need::Login),
    ("PUT", "/v1/topics/{topic}", Need::NewTopic),
    ("GET", "/v1/topics/{topic}", Need::Topic(Describe)),
    ("PATCH", "/v1/topics/{topic}", Need::Topic(Alter)),
    ("DELETE", "/v1/topics/{topic}", Need::Topic(Delete)),
    ("GET", "/v1/topics/{topic}/config", Need::Topic(DescribeConfigs)),
    ("PATCH", "/v1/topics/{topic}/config", Need::Topic(AlterConfigs)),
    ("GET", "/v1/topics/{topic}/partitions/{partition}", Need::Topic(Describe)),
    ("POST", "/v1/topics/{topic}/partitions/{partition}/trim", Need::Topic(Delete)),
    ("POST", "/v1/topics/{topic}/partitions/{partition}/copy", Need::Copy),
    ("GET", "/v1/topics/*", Need::Topic(Read)),
    ("POST", "/v1/topics/*", Need::Topic(Write)),
    ("GET", "/v1/groups", Need::Login),
    ("GET", "/v1/groups/{group}/records", Need::Group(Read)),
    ("GET", "/v1/groups/{group}/members/{member}/records", Need::Group(Read)),
    ("GET", "/v1/groups/*", Need::Group(Describe)),
    ("DELETE", "/v1/groups/{group}", Need::Group(Delete)),
    ("DELETE", "/v1/groups/{group}/offsets", Need::Group(Delete)),
    ("POST PUT PATCH DELETE", "/v1/groups/*", Need::Group(Read)),
    // REST Proxy v2.
    ("GET", "/brokers", Need::Login),
    ("GET", "/topics", Need::Login),
    ("GET", "/topics/{topic}/partitions/{partition}/records", Need::Topic(Read)),
    ("GET", "/topics/*", Need::Topic(Describe)),
    ("POST", "/topics/*", Need::Topic(Write)),
    ("GET POST DELETE", "/consumers/*", Need::Group(Read)),
    // REST Proxy v3.
    ("GET", "/v3/clusters", Need::Login),
    ("GET", "/v3/clusters/{cluster}", Need::Login),
    ("GET", "/v3/clusters/{cluster}/brokers*", Need::Login),
    ("GET", "/v3/clusters/{cluster}/acls", Need::Cluster(Describe)),
    ("POST DELETE", "/v3/clusters/{cluster}/acls*", Need::Cluster(Alter)),
    ("GET POST", "/v3/clusters/{cluster}/topics", Need::Login),
    ("GET", "/v3/clusters/{cluster}/topics/-/partitions/-/reassignment", Need::Cluster(Describe)),
    ("GET", "/v3/clusters/{cluster}/topics/{topic}/configs*", Need::Topic(DescribeConfigs)),
    (
        "POST PUT DELETE",
        "/v3/clusters/{cluster}/topics/{topic}/configs*",
        Need::Topic(AlterConfigs),
    ),
    ("POST", "/v3/clusters/{cluster}/topics/{topic}/records*", Need::Topic(Write)),
    ("PATCH", "/v3/clusters/{cluster}/topics/{topic}", Need::Topic(Alter)),
    ("DELETE", "/v3/clusters/{cluster}/topics/{topic}", Need::Topic(Delete)),
    ("GET", "/v3/clusters/{cluster}/topics/{topic}*", Need::Topic(Describe)),
    ("GET", "/v3/clusters/{cluster}/consumer-groups", Need::Login),
    ("GET", "/v3/clusters/{cluster}/consumer-groups/*", Need::Group(Describe)),
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;

    /// Renders the table as it appears in the documentation.
    fn table() -> String {
        let mut text = "| requests | need |\n|---|---|\n".to_owned();
        for (methods, route, need) in ROWS {
            let verb = |operation: &Operation| format!("{operation:?}");
            let need = match need {
                Need::Nothing => "nothing".to_owned(),
                Need::Login => "a login; shows what the user may describe".to_owned(),
                Need::Topic(operation) => format!("{} on the topic", verb(operation)),
                Need::Copy => "Alter on the topic".to_owned(),
                Need::NewTopic => "Create on the topic or on the cluster".to_owned(),
                Need::Group(operation) => format!("{} on the group", verb(operation)),
                Need::Cluster(operation) => format!("{} on the cluster", verb(operation)),
                Need::Producer => "Write on some topic".to_owned(),
                Need::Copier => "Alter on some topic".to_owned(),
            };
            writeln!(text, "| {} `{route}` | {need} |", methods.replace(' ', ", ")).unwrap();
        }
        text
    }

    #[test]
    fn every_route_says_what_it_needs_and_the_documentation_too() {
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
    fn a_route_that_nobody_knows_is_closed() {
        assert_eq!(of(&Method::GET, "/v2/secrets"), None);
        assert_eq!(of(&Method::DELETE, "/v1/topics"), None);
        let records = "/v1/topics/{topic}/records";
        assert_eq!(of(&Method::HEAD, records), Some(Need::Topic(Operation::Read)));
        assert_eq!(of(&Method::POST, records), Some(Need::Topic(Operation::Write)));
    }
}
