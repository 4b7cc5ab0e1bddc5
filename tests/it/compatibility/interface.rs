//! The commands, flags, routes, JSON fields and metrics of the last release still exist.
//!
//! An interface is a list of subjects, each with the names that it offers. `interface.txt` has one
//! `subject: names` per line.

use super::contents::append;
use super::deployment::{Binary, Deployment, Layout, release_dir};
use crate::harness::eventually;
use clap::CommandFactory as _;
use regex_lite::Regex;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

type Interface = BTreeMap<String, BTreeSet<String>>;

/// The last release.
const RELEASE: &str = "23a17fc2";
/// The depth to which the fields of nested schemas are listed.
const SCHEMA_DEPTH_MAX: usize = 8;
/// The names that were removed on purpose, each with an upgrade step in the changelog.
const REMOVED: &[&str] = &[];
/// The commands whose JSON output is compared.
const OUTPUTS: &[&str] = &[
    "topic create other",
    "topic add-partitions other -p 2",
    "topic alter other --set flush.messages=7",
    "topic list",
    "topic describe t",
    "consume t --no-follow",
    "consume t --group g --num 1",
    "group list",
    "group describe g",
    "group reset g --to earliest",
    "queue create q -t t",
    "queue receive q --wait 5m",
    "queue list",
    "queue describe q",
    "transaction list",
    "search t v",
    "cluster health",
    "cluster info",
    "cluster safe-to-stop 1",
    "broker list",
    "config list",
    "version",
];

#[tokio::test(flavor = "multi_thread")]
async fn everything_that_the_last_release_offered_still_exists() {
    let mut current = runtime_interface(&Binary::current()).await;
    let mut command = ottla::Cli::command();
    command.build();
    parsed_commands(&command, "ottla", &mut current);
    let text = std::fs::read_to_string(release_dir(RELEASE).join("interface.txt")).unwrap();
    for kind in ["command", "output", "route", "request", "response", "metric", "settings"] {
        assert!(text.lines().any(|line| line.starts_with(kind)), "{RELEASE} lists no {kind}");
    }
    let mut missing = Vec::new();
    for line in text.lines() {
        let (subject, names) = line.split_once(':').unwrap();
        let Some(current_names) = current.get(subject) else {
            missing.push(subject.to_owned());
            continue;
        };
        let removed = names.split_whitespace().filter(|name| !current_names.contains(*name));
        missing.extend(removed.map(|name| format!("{subject}: {name}")));
    }
    missing.retain(|name| !REMOVED.contains(&name.as_str()));
    assert!(missing.is_empty(), "these no longer exist:\n{}", missing.join("\n"));
}

/// Returns the text of `interface.txt` for a binary.
pub async fn capture(binary: &Binary) -> String {
    let mut interface = runtime_interface(binary).await;
    documented_commands(binary, &[], &BTreeSet::new(), &mut interface);
    let line = |(subject, names): (String, BTreeSet<String>)| {
        names.iter().fold(format!("{subject}:"), |line, name| format!("{line} {name}")) + "\n"
    };
    interface.into_iter().map(line).collect()
}

/// Lists the subcommands, flags, flag values and variables in a command's help, without those that
/// it inherits.
fn documented_commands(
    binary: &Binary,
    args: &[&str],
    inherited: &BTreeSet<String>,
    interface: &mut Interface,
) {
    let flag = Regex::new(r"^(?:  (-\w), |      )(--[\w-]+)").unwrap();
    let annotation = Regex::new(r"\[(env|alias|aliases|possible values): ([^\]=]+)").unwrap();
    let help = binary.help(args);
    let mut names = BTreeSet::new();
    let mut subcommands = Vec::new();
    let mut section = "";
    let mut last_flag = "";
    for line in help.lines() {
        if !line.is_empty() && !line.starts_with(' ') {
            section = line;
            last_flag = "";
        } else if section.to_lowercase().ends_with("commands:")
            && line.starts_with("  ")
            && !line.starts_with("   ")
        {
            subcommands.extend(line.split_whitespace().next().filter(|name| *name != "help"));
        } else if let Some(captures) = flag.captures(line) {
            last_flag = captures.get(2).unwrap().as_str();
            names.extend(captures.iter().skip(1).flatten().map(|name| name.as_str().to_owned()));
        } else if let Some(value) =
            line.strip_prefix("          - ").filter(|_| !last_flag.is_empty())
        {
            names.insert(format!("{last_flag}={}", value.split(':').next().unwrap()));
        }
        for captures in annotation.captures_iter(line) {
            let values = captures[2].split(',').map(str::trim).filter(|value| !value.is_empty());
            names.extend(values.map(|value| match &captures[1] {
                "possible values" => format!("{last_flag}={value}"),
                _ => value.to_owned(),
            }));
        }
    }
    let all = &names | inherited;
    let subject = [&["command", "ottla"], args].concat().join(" ");
    interface.insert(subject, &names - inherited);
    for subcommand in subcommands {
        documented_commands(binary, &[args, &[subcommand]].concat(), &all, interface);
    }
}

/// Lists what the parser of this build accepts, hidden aliases included.
fn parsed_commands(command: &clap::Command, path: &str, interface: &mut Interface) {
    let mut names = BTreeSet::new();
    for argument in command.get_arguments() {
        let longs =
            argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
        let mut longs: Vec<String> = longs.map(|long| format!("--{long}")).collect();
        let shorts = argument
            .get_short()
            .into_iter()
            .chain(argument.get_all_short_aliases().unwrap_or_default());
        names.extend(shorts.map(|short| format!("-{short}")).chain(longs.clone()));
        names.extend(argument.get_env().map(|name| name.to_str().unwrap().to_owned()));
        longs.extend(argument.is_positional().then(String::new));
        for value in argument.get_possible_values() {
            for value in value.get_name_and_aliases() {
                names.extend(longs.iter().map(|long| format!("{long}={value}")));
            }
        }
    }
    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            names.insert(name.to_owned());
            parsed_commands(subcommand, &format!("{path} {name}"), interface);
        }
    }
    interface.insert(format!("command {path}"), names);
}

/// Starts a node, and lists its routes, its metrics, its topic settings and the output of commands.
async fn runtime_interface(binary: &Binary) -> Interface {
    let mut node = Deployment::prepare(binary.clone(), Layout::ALL[0]);
    node.start().await;
    node.run_json("topic create t").await;
    append(&node, "t/records", json!([{ "key": "k", "value": "v", "headers": { "h": "x" } }]))
        .await;
    // Ignore the status, because a release without transactions rejects this request.
    let transaction = json!({ "records": [{ "topic": "t", "value": "v" }] });
    node.request(Method::POST, "/v1/transactions").json(&transaction).send().await.unwrap();
    let mut interface = Interface::new();
    for line in OUTPUTS {
        let output = node.run(&line.split(' ').collect::<Vec<_>>()).await;
        // Skip commands that this release does not have yet.
        if let Some(Ok(value)) =
            serde_json::Deserializer::from_slice(&output.stdout).into_iter().next()
        {
            value_fields(&value, "", interface.entry(format!("output {line}")).or_default());
        }
    }
    let topic = node.get("/v1/topics/t").await;
    let settings = topic["config"].as_array().unwrap().iter().map(|setting| text(&setting["name"]));
    interface.insert("settings of topics".to_owned(), settings.collect());
    routes(&node.get("/openapi.json").await, &mut interface);
    let error = node.request(Method::GET, "/v1/topics/absent").send().await.unwrap();
    let fields = interface.entry("response of an error".to_owned()).or_default();
    value_fields(&error.json().await.unwrap(), "", fields);
    metrics(&node, &mut interface).await;
    interface
}

async fn metrics(node: &Deployment, interface: &mut Interface) {
    let scrape =
        async |path| node.request(Method::GET, path).send().await.unwrap().text().await.unwrap();
    // Wait for two metrics that appear only after the node's first periodic checks. Only releases
    // with a Kafka listener have them.
    let exposition = eventually("every metric is reported", async || {
        let text = scrape("/metrics").await;
        let periodic = ["\nottla_cluster_healthy ", "\nottla_group_lag_records{"];
        (!node.binary.has_flag("--kafka") || periodic.iter().all(|it| text.contains(it)))
            .then_some(text)
    });
    let exposition = exposition.await + &scrape("/metrics/partitions").await;
    let label = Regex::new(r#"[{,](\w+)=""#).unwrap();
    let mut family = None;
    for line in exposition.lines() {
        if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            interface.entry(format!("metric {name}")).or_default().insert(format!("type={kind}"));
            // Whether a request was slow depends on the machine.
            family = Some(name).filter(|name| *name != "ottla_slow_requests");
        } else if let Some(name) = family.filter(|name| line.starts_with(name)) {
            let labels = label.captures_iter(line).map(|captures| captures[1].to_owned());
            interface.entry(format!("metric {name}")).or_default().extend(labels);
        }
    }
}

/// Lists the parameters, headers, media types and JSON fields of each operation in an `OpenAPI`
/// description.
fn routes(api: &Value, interface: &mut Interface) {
    let path_parameter = Regex::new(r"\{\w+\}").unwrap();
    for (path, item) in entries(&api["paths"]) {
        let path = path_parameter.replace_all(path, "{}").replace(':', "%3A");
        for (method, operation) in entries(item) {
            let route = format!("{} {path}", method.to_uppercase());
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let outside_path =
                parameters.filter(|it| it["in"] != "path").map(|it| text(&it["name"]));
            interface.insert(format!("route {route}"), outside_path.collect());
            let successes =
                entries(&operation["responses"]).filter(|(status, _)| status.starts_with('2'));
            let bodies = successes.map(|(_, response)| ("response", response));
            for (kind, body) in bodies.chain([("request", &operation["requestBody"])]) {
                for (header, _) in entries(&body["headers"]) {
                    interface
                        .entry(format!("{kind} {route}"))
                        .or_default()
                        .insert(header.to_lowercase());
                }
                for (media_type, content) in entries(&body["content"]) {
                    let names = interface.entry(format!("{kind} {route}")).or_default();
                    names.insert(media_type.clone());
                    schema_fields(api, &content["schema"], "", SCHEMA_DEPTH_MAX, names);
                }
            }
        }
    }
}

fn schema_fields(
    api: &Value,
    schema: &Value,
    prefix: &str,
    depth: usize,
    fields: &mut BTreeSet<String>,
) {
    let Some(depth) = depth.checked_sub(1) else { return };
    if let Some(reference) = schema["$ref"].as_str() {
        let target = api.pointer(reference.trim_start_matches('#')).unwrap_or(&Value::Null);
        return schema_fields(api, target, prefix, depth + 1, fields);
    }
    for (name, property) in entries(&schema["properties"]) {
        fields.insert(format!("{prefix}{name}"));
        schema_fields(api, property, &format!("{prefix}{name}."), depth, fields);
    }
    let variants = ["oneOf", "anyOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array());
    for inner in variants.flatten().chain(schema.get("items")) {
        schema_fields(api, inner, prefix, depth, fields);
    }
}

fn value_fields(value: &Value, prefix: &str, fields: &mut BTreeSet<String>) {
    for (name, inner) in entries(value) {
        fields.insert(format!("{prefix}{name}"));
        value_fields(inner, &format!("{prefix}{name}."), fields);
    }
    for item in value.as_array().into_iter().flatten() {
        value_fields(item, prefix, fields);
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}
