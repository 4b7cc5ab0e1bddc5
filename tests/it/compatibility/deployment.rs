//! A cluster that runs a given `ottla` binary: an earlier release or the current build.

use crate::harness::cli::output_of;
use crate::harness::transactions::TransactionalProducer;
use crate::harness::{Cluster, Options, eventually};
use crate::kafka::Connection;
use reqwest::{Method, RequestBuilder};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

/// The cluster secret of every fixture, so that no real one ends up in the repository.
const SECRET: &str = "the secret of the test fixtures";

/// The location of tiered storage, beside the data directories.
pub const TIER_DIR: &str = "tier";

/// An `ottla` binary and the features that it has.
#[derive(Clone)]
pub struct Binary {
    path: PathBuf,
    server_help: String,
}

impl Binary {
    pub fn at(path: &Path) -> Self {
        let mut binary = Self { path: path.to_owned(), server_help: String::new() };
        binary.server_help = binary.help(&["server"]);
        binary
    }

    pub fn current() -> Self {
        Self::at(Path::new(env!("CARGO_BIN_EXE_ottla")))
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.stdin(Stdio::null());
        command
    }

    /// Returns the long help of a command.
    pub fn help(&self, args: &[&str]) -> String {
        let output = self.command().args(args).arg("--help").output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns whether `ottla server` has this flag.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.server_help.contains(&format!("  {flag} "))
    }
}

/// The shape of one stored cluster.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    pub engine: &'static str,
    /// One node is stopped cleanly and has checkpoints. Three nodes are killed and replay their
    /// logs.
    pub nodes: usize,
}

impl Layout {
    pub const ALL: [Self; 4] = [
        Self { engine: "segment", nodes: 1 },
        Self { engine: "segment", nodes: 3 },
        Self { engine: "sled", nodes: 1 },
        Self { engine: "sled", nodes: 3 },
    ];

    /// Returns the path of a fixture file of this layout.
    pub fn file(self, release: &str, extension: &str) -> PathBuf {
        release_dir(release).join(format!("{}-{}.{extension}", self.engine, self.nodes))
    }
}

/// Returns the directory with the fixtures of a release.
pub fn release_dir(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(release)
}

pub struct Deployment {
    pub cluster: Cluster,
    pub binary: Binary,
    /// Holds the secret, the certificates and password files, none of which are part of a fixture.
    pub files: TempDir,
    is_secure: bool,
}

impl Deployment {
    /// Chooses addresses and data directories, and starts nothing.
    pub fn prepare(binary: Binary, Layout { engine, nodes }: Layout) -> Self {
        // Small segments produce checkpoints. Large ones keep the journal from being reused during
        // a capture.
        let segment_bytes = if nodes == 1 { 64 << 10 } else { 4 << 20 };
        let options = Options { nodes, engine, flags: Vec::new() }
            .with_flag("--segment-bytes", segment_bytes)
            .with_flag("--coordinators", 2)
            .with_flag("--retention-check-ms", 200);
        let files = tempfile::tempdir().unwrap();
        std::fs::write(files.path().join("secret"), SECRET).unwrap();
        Self { cluster: Cluster::prepare(options), binary, files, is_secure: false }
    }

    /// Creates certificates, for the existing cluster `id` if one is given. The nodes then accept
    /// both TLS and plaintext.
    pub fn secure(&mut self, id: Option<&str>) {
        let mut init = self.binary.command();
        init.args(["security", "init"]).arg(self.file("security"));
        for node in &self.cluster.nodes {
            init.arg(format!("--node={}={}", node.id, node.http.split_once(':').unwrap().0));
        }
        let output = init.args(id.map(|id| format!("--cluster={id}"))).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        self.is_secure = true;
    }

    pub fn is_secure(&self) -> bool {
        self.is_secure
    }

    pub fn file(&self, name: &str) -> String {
        self.files.path().join(name).to_str().unwrap().to_owned()
    }

    /// Returns the directory that contains the data directories of all nodes.
    pub fn data(&self) -> &Path {
        self.cluster.nodes[0].data.parent().unwrap()
    }

    /// Starts all nodes, and waits until they are ready and the cluster is healthy.
    pub async fn start(&mut self) {
        let nodes: Vec<usize> = (0..self.cluster.nodes.len()).collect();
        self.start_nodes(&nodes).await;
        self.cluster.wait_until_healthy().await;
    }

    /// Returns the command that starts a node.
    pub fn server_command(&self, node: usize) -> Command {
        let mut command = self.binary.command();
        let default_command = self.cluster.command(node);
        let mut args = default_command.get_args();
        while let Some(arg) = args.next() {
            if arg == "--kafka" && !self.binary.has_flag("--kafka") {
                args.next();
            } else {
                command.arg(arg);
            }
        }
        let optional = [
            ("--cluster-secret-file", self.file("secret")),
            ("--disk-reserve-bytes", "4096".to_owned()),
            ("--balance-every-ms", "0".to_owned()),
            ("--tier-location", self.data().join(TIER_DIR).display().to_string()),
        ];
        for (flag, value) in optional.iter().filter(|(flag, _)| self.binary.has_flag(flag)) {
            command.args([flag, value.as_str()]);
        }
        if self.is_secure {
            let folder = self.file(&format!("security/node-{}", node + 1));
            command.args(["--secure", &folder, "--allow-plaintext"]);
        }
        command
    }

    /// Starts some nodes, and waits until they are ready.
    pub async fn start_nodes(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.cluster.start_node_with(node, self.server_command(node));
        }
        self.wait_until_ready(nodes).await;
    }

    /// Waits for the nodes, and finalizes a cluster that is too old to serve otherwise.
    pub async fn wait_until_ready(&self, nodes: &[usize]) {
        for &node in nodes {
            let ready = async || {
                let response =
                    self.cluster.client.get(self.cluster.url(node, "/readyz")).send().await;
                let response = response.ok()?;
                if response.status().is_success() {
                    return Some(());
                }
                if response.text().await.ok()?.contains("run `ottla cluster finalize`") {
                    self.run(&["cluster", "finalize"]).await;
                }
                None
            };
            eventually("the node is ready", ready).await;
        }
    }

    /// Stops all nodes with SIGTERM.
    pub async fn stop(&mut self) {
        for node in 0..self.cluster.nodes.len() {
            self.cluster.terminate(node).await;
        }
    }

    pub async fn transactional_producer(&self, id: &str) -> TransactionalProducer {
        let mut connections = Vec::new();
        for node in &self.cluster.nodes {
            connections.push(Connection::connect(&node.kafka).await);
        }
        TransactionalProducer::over(connections, id).await
    }

    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.cluster.client.request(method, self.cluster.url(0, path))
    }

    /// Sends a request until the response is not a server error, checks that it succeeded, and
    /// returns its JSON body.
    pub async fn send(&self, request: RequestBuilder) -> Value {
        let response = eventually("the cluster serves the request", async || {
            let response = request.try_clone().unwrap().send().await.unwrap();
            (!response.status().is_server_error()).then_some(response)
        });
        let response = response.await;
        let status = response.status();
        let url = response.url().clone();
        let body = response.text().await.unwrap();
        assert!(status.is_success(), "{url}: {status}: {body}");
        serde_json::from_str(&body).unwrap_or_default()
    }

    pub async fn get(&self, path: &str) -> Value {
        self.send(self.request(Method::GET, path)).await
    }

    pub async fn call(&self, method: Method, path: &str, body: &Value) -> Value {
        self.send(self.request(method, path).json(body)).await
    }

    /// Runs a command against the first node, with JSON output.
    pub async fn run(&self, args: &[&str]) -> Output {
        let mut command = self.binary.command();
        command.args(["--server", &self.cluster.nodes[0].http, "--format", "json"]).args(args);
        command.env("HOME", self.files.path());
        output_of(command).await
    }

    /// Runs `cluster compare` until it has reached every replica, and returns its report. On a busy
    /// machine, a replica can be behind.
    pub async fn compare(&self, args: &[&str]) -> Value {
        eventually("every replica is compared", async || {
            let output = self.run(&[&["cluster", "compare"], args].concat()).await;
            let report: Value = serde_json::from_slice(&output.stdout).ok()?;
            let is_complete = |log: &Value| log["error"].is_null() && log["unchecked"][0].is_null();
            report["logs"].as_array()?.iter().all(is_complete).then_some(())?;
            assert_eq!(output.status.code(), Some(if report["differing"] == 0 { 0 } else { 7 }));
            Some(report)
        })
        .await
    }

    /// Runs a command that must succeed, and returns the first JSON value that it prints.
    pub async fn run_json(&self, line: &str) -> Value {
        let output = self.run(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(output.status.success(), "{line}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().next().map_or(Value::Null, |line| serde_json::from_str(line).unwrap())
    }
}
