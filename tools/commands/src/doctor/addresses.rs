//! Checks that the advertised and the given addresses lead from this machine to the cluster.

use super::{CONNECT_TIMEOUT, Finding, Level};
use cli::kafka_identity;
use client::Client;
use protocol::api::ClusterView;
use tokio::net::TcpStream;
use tokio::time::timeout;

const ADDRESSES: &str = "addresses";
const OTHER_CLUSTER: &str = "another cluster answers there";

pub(super) async fn check(client: &Client, view: &ClusterView) -> Vec<Finding> {
    let client = &client.with_timeout(CONNECT_TIMEOUT);
    let mut findings = Vec::new();
    let mut unidentified = Vec::new();
    for broker in view.brokers.iter().filter(|broker| broker.alive) {
        let mut report = |kind: &str, address: &str, level, reason: String| {
            let found = format!("broker {} advertises {address}: {reason}", broker.id);
            let advice = format!(
                "start the broker with --advertise-{kind} HOST:PORT, using an address that clients can reach"
            );
            findings.push(Finding::new(ADDRESSES, found).with_advice(level, advice));
        };
        if let Some((level, reason)) = http_fault(client, &broker.http).await {
            report("http", &broker.http, level, reason);
        }
        for address in broker.kafka.values() {
            if let Some(reason) = connection_fault(address).await {
                report("kafka", address, Level::Problem, reason);
                continue;
            }
            match kafka_identity::is_other_cluster(address, view.cluster_id).await {
                Some(true) => report("kafka", address, Level::Problem, OTHER_CLUSTER.to_owned()),
                Some(false) => {}
                None => unidentified.push(address.as_str()),
            }
        }
    }
    for server in client.bootstrap_servers().split(',').flat_map(client::address) {
        if matches!(client.is_other_cluster(&server).await, Ok(true)) {
            let advice = "list only brokers of one cluster in --server";
            let finding = Finding::new(ADDRESSES, format!("--server {server}: {OTHER_CLUSTER}"));
            findings.push(finding.with_advice(Level::Problem, advice));
        }
    }
    if findings.is_empty() {
        let mut found =
            "the advertised addresses of all live brokers are reachable from this machine"
                .to_owned();
        if !unidentified.is_empty() {
            found += "; these Kafka listeners do not show their cluster without TLS or a login: ";
            found += &unidentified.join(", ");
        }
        findings.push(Finding::new(ADDRESSES, found));
    }
    findings
}

async fn http_fault(client: &Client, address: &str) -> Option<(Level, String)> {
    if let Some(reason) = connection_fault(address).await {
        return Some((Level::Problem, reason));
    }
    match client.is_other_cluster(address).await {
        Ok(is_other) => is_other.then(|| (Level::Problem, OTHER_CLUSTER.to_owned())),
        Err(error) => Some((Level::Unknown, format!("its cluster was not checked: {error}"))),
    }
}

async fn connection_fault(address: &str) -> Option<String> {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(connected) => connected.err().map(|error| error.to_string()),
        Err(_elapsed) => Some("timed out".to_owned()),
    }
}
