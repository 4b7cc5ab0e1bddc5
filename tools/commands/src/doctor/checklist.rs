//! Checks the items of the production checklist that a cluster's API shows.
//!
//! The findings are notes, because each of these choices is reasonable on a development cluster.

use super::{Finding, Level};
use cli::size::pluralize;
use client::Client;
use copy::text::first_names;
use protocol::api::{ClusterView, Inventory, InventoryTopic};
use raft::Acks;
use server_core::metadata::Settings;
use storage::FlushPolicy;

/// The subject of all findings.
const CHECKLIST: &str = "checklist";
/// The number of brokers and replicas that survives the loss of one.
const REPLICAS_MIN: u32 = 3;

/// Returns a finding for each item that the cluster does not meet.
pub(super) async fn check(client: &Client, view: &ClusterView) -> Vec<Finding> {
    let mut findings = match client.inventory().await {
        Ok(inventory) => check_inventory(&inventory),
        Err(error) => vec![note(format!("not checked: {error}"), "run ottla cluster health")],
    };
    findings.extend(check_racks(view));
    if findings.is_empty() {
        findings
            .push(Finding::new(CHECKLIST, "secured, and all topics are replicated and flushed"));
    }
    findings
}

fn note(found: String, advice: &str) -> Finding {
    Finding::new(CHECKLIST, found).with_advice(Level::Note, advice)
}

fn check_inventory(inventory: &Inventory) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut note_topics = |is_affected: fn(&InventoryTopic) -> bool, fault: &str, advice: &str| {
        let affected = inventory.topics.iter().filter(|topic| is_affected(topic));
        let names: Vec<String> = affected.map(|topic| topic.name.clone()).collect();
        if !names.is_empty() {
            let topics = pluralize(names.len(), "topic");
            findings.push(note(format!("{topics} with {fault}: {}", first_names(&names)), advice));
        }
    };
    let has_enough_brokers = inventory.brokers >= REPLICAS_MIN;
    if has_enough_brokers {
        note_topics(
            |topic| topic.replication_factor < REPLICAS_MIN,
            "fewer than three replicas",
            "one broker's failure makes them unavailable: ottla topic alter TOPIC --replication-factor 3",
        );
    }
    note_topics(
        |topic| {
            let settings = topic.config.clone().map(Settings::of);
            settings.is_some_and(|settings| settings.flush() != FlushPolicy::Always)
        },
        "a relaxed flush.policy",
        "a power loss of most replicas loses acknowledged records: set flush.policy=always",
    );
    note_topics(
        |topic| {
            let settings = topic.config.clone().map(Settings::of);
            settings.is_some_and(|settings| settings.acks_one() != Acks::Quorum)
        },
        "acks.one.policy=leader",
        "a change of leader loses records of Kafka producers with acks=1: set acks.one.policy=quorum",
    );
    if !has_enough_brokers {
        let found = format!("the cluster has {}", pluralize(inventory.brokers, "broker"));
        findings.push(note(found, "production needs three, so that one may fail"));
    }
    if inventory.user.is_none() {
        let found = "clients need no login".to_owned();
        findings.push(note(found, "secure a production cluster: ottla security init"));
    }
    findings
}

/// Placement can spread replicas over zones only if every broker names its own.
fn check_racks(view: &ClusterView) -> Option<Finding> {
    let without = view.brokers.iter().filter(|broker| broker.rack.is_none());
    let ids: Vec<String> = without.map(|broker| broker.id.to_string()).collect();
    (!ids.is_empty() && ids.len() < view.brokers.len()).then(|| {
        let found = format!("only some brokers have a rack; without one: {}", first_names(&ids));
        note(found, "start every broker with --rack")
    })
}
