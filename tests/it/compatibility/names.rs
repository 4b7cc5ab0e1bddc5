//! The log targets and `OpenAPI` names of the last release still exist.
//!
//! Neither shows in a request or a response, but log pipelines match the former, and generated
//! clients name their types and functions after the latter. `names.txt` has one name per line.

use super::deployment::{Binary, Deployment, Layout, release_dir};
use crate::harness::{Cluster, Options};
use crate::repo::sources::{Source, crate_directories, root, sources_below};
use regex_lite::Regex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

#[test]
fn released_log_targets_and_openapi_names_still_exist() {
    let current = names(root(), &serde_json::to_value(server::http::description()).unwrap());
    let released = std::fs::read_to_string(release_dir("1acc75d7").join("names.txt")).unwrap();
    for kind in ["target ", "schema ", "operation ", "type "] {
        assert!(released.lines().any(|line| line.starts_with(kind)), "no {kind}is listed");
    }
    let missing: Vec<&str> = released.lines().filter(|line| !current.contains(*line)).collect();
    assert!(
        missing.is_empty(),
        "these no longer exist; keep a name with `target: \"…\"` or `#[schema(as = …)]`:\n{}",
        missing.join("\n")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_json_log_line_has_both_released_paths_of_its_module() {
    let flags = vec!["--log-format=json".to_owned()];
    let mut cluster = Cluster::start(Options { flags, ..Options::with_nodes(1) }).await;
    cluster.terminate(0).await;
    let mut crates = BTreeSet::new();
    for line in cluster.log_text(0).lines() {
        let event: Value = serde_json::from_str(line).unwrap();
        let target = event["target"].as_str().unwrap();
        let module = target.replace("server_core", "server").replace("server_", "server::");
        assert_eq!(event["module"], module, "{line}");
        crates.extend(target.split("::").next().map(str::to_owned));
    }
    assert!(crates.contains("server_broker") && crates.contains("ottla"), "{crates:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by tests/releases/capture"]
async fn write_release_names() {
    let variable = |name| std::env::var(name).unwrap();
    let binary = Binary::at(Path::new(&variable("RELEASE_BINARY")));
    let mut node = Deployment::prepare(binary, Layout::ALL[0]);
    node.start().await;
    let names = names(Path::new(&variable("RELEASE_SOURCES")), &node.get("/openapi.json").await);
    let file = release_dir(&variable("RELEASE_NAME")).join("names.txt");
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(file, Vec::from_iter(names).join("\n") + "\n").unwrap();
}

fn names(workspace: &Path, api: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for dir in crate_directories(workspace) {
        let manifest = std::fs::read_to_string(dir.join("Cargo.toml")).unwrap();
        let manifest: toml::Table = toml::from_str(&manifest).unwrap();
        let name = manifest["package"]["name"].as_str().unwrap().replace('-', "_");
        add_log_targets(&name, &sources_below(&dir.join("src"), &[""]), &mut names);
    }
    for (name, schema) in api["components"]["schemas"].as_object().unwrap() {
        names.insert(format!("schema {name}"));
        add_types(name, schema, &mut names);
    }
    for item in api["paths"].as_object().unwrap().values() {
        for operation in item.as_object().unwrap().values() {
            let id = operation["operationId"].as_str().unwrap();
            names.insert(format!("operation {id}"));
            for part in ["parameters", "requestBody", "responses"] {
                add_types(&format!("{id} {part}"), &operation[part], &mut names);
            }
        }
    }
    names
}

/// Adds the target of each event in a crate, which is its module unless it names another.
fn add_log_targets(crate_name: &str, sources: &[Source], names: &mut BTreeSet<String>) {
    let event =
        Regex::new(r#"^(?:error|warn|info|debug|trace)!\(\s*(?:target: "([^"]+)")?"#).unwrap();
    for source in sources {
        let module = [vec![crate_name.to_owned()], source.module()].concat().join("::");
        let code: String = source.code().map(|(_, line)| line).collect();
        for captures in code.split("tracing::").filter_map(|rest| event.captures(rest)) {
            let target = captures.get(1).map_or(module.as_str(), |named| named.as_str());
            names.insert(format!("target {target}"));
        }
    }
}

/// Adds the named schemas that `value` refers to, each with the field that has it as its type.
fn add_types(place: &str, value: &Value, names: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        add_types(place, item, names);
    }
    for (key, inner) in value.as_object().into_iter().flatten() {
        if let Some(name) =
            inner.as_str().and_then(|text| text.strip_prefix("#/components/schemas/"))
        {
            names.insert(format!("type {place}: {name}"));
        } else if key == "properties" {
            for (field, schema) in inner.as_object().into_iter().flatten() {
                add_types(&format!("{place}.{field}"), schema, names);
            }
        } else {
            add_types(place, inner, names);
        }
    }
}
