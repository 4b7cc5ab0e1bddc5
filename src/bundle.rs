//! `ottla doctor --bundle`: what helps to find a fault, in one file that can be handed to somebody else.
//!
//! It holds only answers of the brokers that describe the cluster. No file of a node is read, and nothing is asked about
//! records, users or tokens.

use client::{Call, Client};
use futures::future::join_all;
use serde_json::{Map, Value, json};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

/// The version of the file's form.
const VERSION: u32 = 1;
/// How long one answer is waited for: a cluster that needs a bundle has brokers that hang.
const PATIENCE: Duration = Duration::from_secs(10);
/// What any broker is asked.
const OF_CLUSTER: &[&str] = &[
    "/v1/cluster/config",
    "/v1/topics",
    "/v1/groups",
    "/v1/moves",
    "/v1/activity",
    "/v1/events?since_ms=0&limit=10000",
];
/// What each broker is asked: they may disagree.
const OF_EACH: &[&str] = &["/v1/cluster", "/v1/cluster/health", "/readyz", "/metrics"];

/// Writes a new file that only its owner can read.
pub(super) async fn write(path: &Path, findings: Value, client: &Client) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let brokers = client.cluster().await.map(|view| view.brokers).unwrap_or_default();
    let each = brokers.into_iter().map(async |broker| {
        let answers = ask(&client.to(&[broker.http], PATIENCE), OF_EACH).await;
        json!({ "id": broker.id, "answers": answers })
    });
    let (cluster, brokers) = tokio::join!(ask(client, OF_CLUSTER), join_all(each));
    let bundle = json!({
        "bundle": VERSION,
        "made": jiff::Timestamp::now().to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "findings": findings,
        "cluster": cluster,
        "brokers": brokers,
    });
    file.write_all(format!("{bundle:#}\n").as_bytes())
}

/// The answer to each path: its JSON, its lines, or why there is none.
async fn ask(client: &Client, paths: &[&str]) -> Map<String, Value> {
    let asked = paths.iter().map(async |path| {
        let answer = match client.call_within(&Call::get(*path).accept("*/*"), PATIENCE).await {
            Ok(answer) => answer
                .json()
                .unwrap_or_else(|_| String::from_utf8_lossy(answer.body()).lines().collect()),
            Err(error) => json!({ "error": error.to_string() }),
        };
        ((*path).to_owned(), answer)
    });
    join_all(asked).await.into_iter().collect()
}
