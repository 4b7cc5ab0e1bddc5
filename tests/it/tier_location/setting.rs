//! The validation of the setting, and a node whose bucket does not respond.

use crate::harness::cli::{code_and_stderr, ottla, stdout_at};
use crate::harness::{Cluster, Options, eventually};
use futures::FutureExt;
use serde_json::json;
use std::fs;
use std::process::Command;
use tokio::net::TcpListener;

fn use_endpoint(command: &mut Command, endpoint: &TcpListener) {
    command
        .env("AWS_ENDPOINT_URL_S3", format!("http://{}", endpoint.local_addr().unwrap()))
        .env_remove("AWS_PROFILE")
        .envs([
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
        ]);
}

#[tokio::test]
async fn the_flag_the_variable_and_the_file_are_checked() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(dir.path(), dir.path().join("link")).unwrap();
    for (location, problem) in [
        ("s3://b/p", ""),
        ("data-tier", ""),
        ("s3:/b", "s3://BUCKET/PREFIX"),
        ("s3://key:hunter2@b/p", "s3://BUCKET/PREFIX"),
        ("s3://b/../p", "the prefix"),
        ("data", "inside the data directory"),
        ("link/absent/../data/tier", "inside the data directory"),
    ] {
        fs::write(dir.path().join("node.toml"), format!("tier-location = {location:?}")).unwrap();
        for source in ["flag", "variable", "file"] {
            let mut command = ottla();
            use_endpoint(&mut command, &silent);
            command.current_dir(dir.path()).args(["server", "--check", "--data", "data"]);
            match source {
                "flag" => command.args(["--tier-location", location]),
                "variable" => command.env("OTTLA_TIER_LOCATION", location),
                _ => command.args(["--config", "node.toml"]),
            };
            let (code, stderr) = code_and_stderr(command.output().unwrap());
            assert_eq!(
                code,
                if problem.is_empty() { 0 } else { 2 },
                "{source} {location}: {stderr}"
            );
            assert!(stderr.contains(problem) && !stderr.contains("hunter2"), "{stderr}");
        }
    }
    assert!(!dir.path().join("data-tier").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_and_stops_while_its_bucket_hangs() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut cluster =
        Cluster::prepare(Options::with_nodes(1).with_flag("--retention-check-ms", 100));
    let start = |cluster: &mut Cluster, location: &str| {
        let mut command = cluster.command(0);
        use_endpoint(command.args(["--tier-location", location]), &silent);
        cluster.start_node_with(0, command);
    };
    start(&mut cluster, dir.path().to_str().unwrap());
    cluster.wait_until_healthy().await;
    stdout_at(
        &cluster.nodes[0].http,
        &["topic", "create", "t", "-c", "remote.storage.enable=true"],
    )
    .await;
    cluster.terminate(0).await;

    start(&mut cluster, "s3://b/p");
    eventually("the node is ready", async || cluster.get(0, "/readyz").await).await;
    cluster.produce_until_accepted(0, "t", &[json!({"value": "a"})]).await;
    let _request =
        eventually("the node sends a request", async || silent.accept().now_or_never()).await;
    cluster.terminate(0).await;
}
