//! The text output of `ottla demo` and its subcommands.

use super::plan::{self, default_addresses};
use super::state::{DemoStatus, NodeStatus, State};
use crate::security::export_line;
use cli::program;
use cli::table::Table;
use server_core::security::folder::{ADMIN_PASSWORD, AUTHORITY};

/// Returns the addresses of a demo that has started, and example commands.
pub(super) fn started(demo: &DemoStatus) -> String {
    let mut table =
        Table::new(["NODE", "HTTP", "KAFKA", "PEERS", "PID", "LOG"]).right_align([0, 4]);
    for node in &demo.nodes {
        table.row([
            node.plan.id.to_string(),
            demo.url(&node.plan.http),
            node.plan.kafka.clone(),
            node.plan.peer.clone(),
            pid(node),
            node.log.display().to_string(),
        ]);
    }
    let examples = if demo.secure { secured_next_steps(demo) } else { next_steps(demo) };
    format!("{}\n\n{}\n\n{examples}", table.render(), urls(demo))
}

/// Returns the output of `ottla demo status`.
pub(super) fn status(demo: &DemoStatus) -> String {
    let mut table = Table::new(["NODE", "STATE", "HTTP", "KAFKA", "PID"]).right_align([0, 4]);
    for node in &demo.nodes {
        table.row([
            node.plan.id.to_string(),
            node.condition().to_owned(),
            demo.url(&node.plan.http),
            node.plan.kafka.clone(),
            pid(node),
        ]);
    }
    format!("{}\n\n{}\nData and logs: {}", table.render(), urls(demo), demo.data.display())
}

/// Returns a line for each of the nodes `ids` that an action changed, or their states if it changed
/// none.
pub(super) fn changes(before: &[NodeStatus], after: &[NodeStatus], ids: &[u64]) -> String {
    let nodes = || before.iter().zip(after).filter(|(node, _)| ids.contains(&node.plan.id));
    let mut lines: Vec<String> = nodes()
        .filter_map(|(old, new)| Some(format!("{} node {}", change(old, new)?, new.plan.id)))
        .collect();
    if lines.is_empty() {
        lines.extend(nodes().map(|(_, node)| {
            let condition = if node.pid.is_some() { node.condition() } else { "down" };
            format!("node {} is already {condition}", node.plan.id)
        }));
    }
    lines.join("\n")
}

fn change(old: &NodeStatus, new: &NodeStatus) -> Option<&'static str> {
    Some(match (old.pid, new.pid) {
        (None, Some(_)) => "started",
        (Some(_), None) => new.condition(),
        _ if old.pid != new.pid => "restarted",
        _ if old.state != new.state && new.state == State::Paused => "paused",
        _ if old.state != new.state && old.isolated => "resumed and reconnected",
        _ if old.state != new.state => "resumed",
        _ if old.isolated == new.isolated => return None,
        _ if new.isolated => "isolated",
        _ => "reconnected",
    })
}

fn pid(node: &NodeStatus) -> String {
    node.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string())
}

fn urls(demo: &DemoStatus) -> String {
    let url = demo.url(&demo.http);
    format!("Any available node: {url}\nConsole: {url}/\nSchema registry: {url}")
}

fn kafka_addresses(demo: &DemoStatus) -> String {
    demo.nodes.iter().map(|node| node.plan.kafka.as_str()).collect::<Vec<_>>().join(",")
}

/// Returns commands that inject a fault, if the cluster is large enough to survive one.
fn fault_examples(demo: &DemoStatus) -> String {
    if demo.nodes.len() < 3 {
        return String::new();
    }
    let ottla = program::name();
    format!(
        "  {ottla} demo kill --leader greetings-0   # or pause, isolate; the commands above still work
  {ottla} demo status
  {ottla} demo heal

"
    )
}

/// Returns example commands to run in another terminal.
fn next_steps(demo: &DemoStatus) -> String {
    let ottla = program::name();
    let (http, kafka, faults) = (&demo.http, kafka_addresses(demo), fault_examples(demo));
    let is_default = demo.has_address(&default_addresses(1).http);
    let export = if is_default { String::new() } else { format!("  export OTTLA_SERVER={http}\n") };
    format!(
        "\
The cluster is healthy. In another terminal:

{export}  {ottla} topic create greetings -p 6
  echo 'hello' | {ottla} produce greetings -k me
  {ottla} consume greetings -f '%p/%o %k: %v\\n'

  curl http://{http}/v1/cluster/health
  curl http://{http}/v1/topics/greetings/records \\
    -H 'Content-Type: application/json' -d '{{\"records\":[{{\"key\":\"me\",\"value\":\"hi\"}}]}}'

  kcat -b {kafka} -C -t greetings -e   # any Kafka client

{faults}Ctrl-C stops the cluster and keeps its data."
    )
}

/// Returns example commands for a secured cluster, to run in another terminal.
fn secured_next_steps(demo: &DemoStatus) -> String {
    let ottla = program::name();
    let (http, kafka, faults) = (&demo.http, kafka_addresses(demo), fault_examples(demo));
    let security = &plan::security_dir(&demo.data);
    let ca = security.join(AUTHORITY);
    let ca = ca.display();
    let password = security.join(ADMIN_PASSWORD);
    let password = password.display();
    format!(
        "\
The cluster is healthy and requires authentication. In another terminal:

{}
  {ottla} topic create greetings -p 6
  echo 'hello' | {ottla} produce greetings -k me
  {ottla} user create alice
  {ottla} acl allow alice read --topic greetings

  curl --cacert {ca} -u \"$(cat {password})\" https://{http}/v1/cluster/health
  kcat -b {kafka} -X security.protocol=SASL_SSL -X ssl.ca.location={ca} -X sasl.mechanism=SCRAM-SHA-512 \\
    -X sasl.username=admin -X sasl.password=\"$(cut -d: -f2 {password})\" -C -t greetings -e

{faults}Ctrl-C stops the cluster and keeps its data.",
        export_line(security, &format!("https://{http}")),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn killing_a_node_is_suggested_only_if_a_majority_remains() {
        for (count, secure) in [(1, false), (2, true), (3, false), (3, true)] {
            let nodes = (1..=count).map(|id| NodeStatus::example(id, State::Running, false));
            let http = plan::STABLE_HTTP.to_owned();
            let demo =
                DemoStatus { data: "d".into(), http, pid: 7, secure, nodes: nodes.collect() };
            let text = started(&demo);
            assert_eq!(text.contains("demo kill"), count == 3, "{text}");
            assert!(text.contains(&format!("Console: {}/", demo.url("127.0.0.1:7080"))), "{text}");
        }
    }
}
