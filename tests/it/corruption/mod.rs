//! Runs a sample of the [corruption matrix](matrix) on real files and processes.

pub mod matrix;

use crate::harness::cli::ottla;
use crate::harness::{Cluster, DEADLINE, Options};
use crate::tiering::objects_in;
use matrix::case::{Case, Stop, Subject};
use matrix::stage::{Stage, json_output};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use storage::disk::{Disk, RealDisk};
use tempfile::TempDir;

struct Processes {
    cluster: Cluster,
    /// The length of each node's log file at its last start.
    nodes: BTreeMap<u64, usize>,
    tier: TempDir,
}

fn index_of(node: u64) -> usize {
    node as usize - 1
}

impl Stage for Processes {
    const TIMEOUT: Duration = DEADLINE;

    fn nodes(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    async fn send(
        &self,
        node: u64,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String> {
        self.cluster.try_send(index_of(node), line, idempotency_key, body).await
    }

    async fn stop(&mut self, node: u64, stop: Stop) {
        let index = index_of(node);
        if self.cluster.has_exited(index) {
            return;
        }
        if stop == Stop::Clean {
            self.cluster.send_sigterm(index);
            self.cluster.wait_for_exit(index).await;
        } else {
            self.cluster.kill(index);
        }
    }

    async fn start(&mut self, nodes: &[u64]) {
        for node in nodes {
            let index = index_of(*node);
            if !self.cluster.is_running(index) {
                self.nodes.insert(*node, self.cluster.log_text(index).len());
                self.cluster.start_node(index);
            }
        }
    }

    fn exit_message(&mut self, node: u64) -> Option<String> {
        let index = index_of(node);
        let has_exited = self.cluster.has_exited(index);
        has_exited.then(|| self.cluster.log_text(index).split_off(self.nodes[&node]))
    }

    async fn start_successor(&mut self, node: u64) -> u64 {
        assert_ne!(node, 1, "new nodes join through the first");
        self.nodes.remove(&node);
        let successor = self.cluster.add_node() as u64 + 1;
        self.start(&[successor]).await;
        successor
    }

    fn run_offline(&mut self, node: u64, arguments: &[&str]) -> Result<Value, String> {
        let engine = ["--engine", self.cluster.options.engine];
        json_output(ottla().args(arguments).args(engine).arg("--data").arg(self.disk(node).1))
    }

    fn disk(&self, node: u64) -> (&dyn Disk, PathBuf) {
        (&RealDisk, self.cluster.nodes[index_of(node)].data.clone())
    }

    fn objects(&self) -> Vec<(String, Vec<u8>)> {
        let read = |path: PathBuf| (path.display().to_string(), std::fs::read(path).unwrap());
        let objects: BTreeMap<_, _> = objects_in(self.tier.path()).into_iter().map(read).collect();
        objects.into_iter().collect()
    }

    fn replace_object(&self, path: &str, bytes: Option<Vec<u8>>) {
        bytes.map_or_else(|| std::fs::remove_file(path), |it| std::fs::write(path, it)).unwrap();
    }
}

/// Runs a case, and checks the commands that it needs. Damage begins with node 2 of three.
async fn run(name: &str, stop: Stop, commands: &[&str]) {
    let [case] = Case::matching(&[name])[..] else { panic!("{name} is not one case") };
    let seed = (12..24).find(|seed| case.stop(*seed) == stop).unwrap();
    let tier = tempfile::tempdir().unwrap();
    let nodes = case.spread.nodes();
    let mut options = Options { nodes: nodes as usize, ..Options::three(case.engine.name()) }
        .with_flag("--segment-bytes", 64 << 10)
        .with_flag("--coordinators", 1)
        .with_flag("--retention-check-ms", 500);
    if case.subject == Subject::Tiered {
        options.flags.push(format!("--tier-location={}", tier.path().display()));
    }
    let cluster = Cluster::start(options).await;
    let mut stage = Processes { cluster, nodes: (1..=nodes).map(|node| (node, 0)).collect(), tier };
    assert_eq!(Vec::from_iter(matrix::run(&mut stage, case, seed).await), commands, "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_replicas_that_are_damaged_in_different_places_heal() {
    run("segment/plain/sealed/payload/flipped/all-different", Stop::Kill, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_continues_without_exactly_the_damaged_records() {
    run("segment/queue/active/payload/zeroed/single", Stop::Clean, &["topic discard"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn each_kind_of_file_heals() {
    for (name, stop) in [
        ("segment/compacted/sealed/frame-header/zeroed/two", Stop::Running),
        ("segment/transactional/active/anywhere/missing/two", Stop::Clean),
        ("segment/metadata/active/payload/flipped/all-different", Stop::Clean),
        ("segment/tiered/sealed/anywhere/missing/single", Stop::Clean),
        ("segment/tiered/uploaded-object/anywhere/truncated/single", Stop::Kill),
        ("segment/plain/index/anywhere/flipped/single", Stop::Clean),
        ("segment/plain/journal/anywhere/zeroed/single", Stop::Clean),
        ("segment/coordinator/state-db/anywhere/flipped/all-same", Stop::Kill),
        ("sled/queue/entries-db/anywhere/flipped/one", Stop::Clean),
    ] {
        run(name, stop, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn each_command_continues_after_a_loss() {
    for (name, stop, command) in [
        ("segment/transactional/sealed/anywhere/missing/all-same", Stop::Kill, "topic discard"),
        ("sled/tiered/evicted-object/anywhere/flipped/single", Stop::Clean, "topic discard"),
        ("segment/coordinator/active/payload/flipped/single", Stop::Clean, "recover apply"),
        ("segment/metadata/active/payload/zeroed/all-same", Stop::Clean, "recover metadata"),
        ("segment/plain/journal/anywhere/missing/single", Stop::Kill, "recover node"),
        ("segment/plain/state-directory/anywhere/missing/one", Stop::Kill, "broker replace"),
    ] {
        run(name, stop, &[command]).await;
    }
}

#[test]
fn the_manual_counts_the_cases() {
    let manual = include_str!("../../../docs/internals/simulation.md").replace(',', "");
    let count = |part: &str| Case::matching(&[part]).len();
    let mut expected = vec![format!("The matrix has {} cases", count(""))];
    for name in matrix::case::File::ALL.iter().map(|file| file.name()) {
        expected.push(format!("| `{name}` | {} |", count(&format!("/{name}/"))));
    }
    expected.retain(|text| !manual.contains(text));
    assert!(expected.is_empty(), "the manual lacks {expected:#?}");
}
