//! Measures the cost of one authorization decision on a secured node, for a user with 1,000 ACLs.
//!
//! ```text
//! cargo bench --bench authorization
//! ```
//!
//! A request pays this cost once for each topic and group that it names: the node loads the latest
//! users and ACLs, finds the user's compiled permissions, and looks up the resource name in them.
//! Each figure is the median of 2,001 runs.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    missing_docs,
    reason = "a benchmark fails by panicking, and prints what it measures"
)]

use raft::NodeId;
use server::Server;
use server_core::config::Config;
use server_core::metadata::UserChange;
use server_core::security::folder::ClusterFolder;
use server_core::security::{Operation, Permission, ResourceKind, Rule, UserName};
use std::hint::black_box;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};
use uuid::Uuid;

const RULES: u32 = 1000;
const RUNS: usize = 2001;
/// Decisions per run. A run is kept short so that other processes on a busy machine seldom
/// interrupt it.
const DECISIONS: u32 = 500;
const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Returns a read ACL for the topic with this number. Even numbers give a prefix ACL, and multiples
/// of 10 a deny ACL.
fn rule(number: u32) -> Rule {
    Rule {
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        permission: if number.is_multiple_of(10) { Permission::Deny } else { Permission::Allow },
        operation: Operation::Read,
        resource: ResourceKind::Topic,
        name: format!("topic-{number:04}-"),
        is_prefix: number.is_multiple_of(2),
    }
}

fn median(mut decide: impl FnMut() -> bool) -> Duration {
    let mut run = || {
        let start = Instant::now();
        for _ in 0..DECISIONS {
            black_box(decide());
        }
        start.elapsed() / DECISIONS
    };
    let mut runs: Vec<Duration> = (0..RUNS).map(|_| run()).collect();
    runs.sort_unstable();
    runs.swap_remove(RUNS / 2)
}

#[tokio::main]
async fn main() {
    let dir = tempfile::tempdir().unwrap();
    let files = ClusterFolder::create(&dir.path().join("security"), Uuid::new_v4()).unwrap();
    files.issue_node(NodeId(1), &["127.0.0.1".to_owned()]).unwrap();
    let any_port = || "127.0.0.1:0".to_owned();
    let config = Config {
        data: dir.path().join("data"),
        secure: Some(dir.path().join("security/node-1")),
        http: any_port(),
        peer: any_port(),
        ..Config::default()
    };
    let server = Box::pin(Server::start(config)).await.unwrap();
    let access = server.broker().access();
    let user = UserName::new("alice").unwrap();
    let deadline = || tokio::time::Instant::now() + Duration::from_mins(1);
    access.set_user(user.clone(), UserChange::default(), deadline()).await.unwrap();
    access.alter_acls((0..RULES).map(rule).collect(), Vec::new(), deadline()).await.unwrap();

    let is_allowed = |topic: &str| {
        access.permissions(&user, HOST).may(Operation::Read, ResourceKind::Topic, topic)
    };
    println!("one authorization decision, with {RULES} ACLs for the user:");
    for (label, topic, expected) in [
        ("allowed by name", "topic-0501-", true),
        ("allowed by prefix", "topic-0502-eu", true),
        ("denied by prefix", "topic-0500-eu", false),
        ("no rule", "unknown", false),
    ] {
        assert_eq!(is_allowed(topic), expected, "{topic}");
        println!("  {label:<18} {:>4} ns", median(|| is_allowed(black_box(topic))).as_nanos());
    }
    server.shutdown().await.unwrap();
}
