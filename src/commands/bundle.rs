//! `ottla doctor --bundle`: collects diagnostic data into one file that is safe to share.
//!
//! The bundle contains only broker responses that describe the cluster. The command reads no files of a node, and does
//! not query records, users or tokens.

use client::{Call, Client};
use futures::future::join_all;
use serde_json::{Map, Value, json};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

/// The version of the bundle format.
const VERSION: u32 = 1;
/// The timeout of each request. A cluster that is being diagnosed may have brokers that hang.
const PATIENCE: Duration = Duration::from_secs(10);
/// The paths that are requested once, from any broker.
const OF_CLUSTER: &[&str] = &[
    "/v1/cluster/config",
    "/v1/topics",
    "/v1/groups",
    "/v1/moves",
    "/v1/activity",
    "/v1/events?since_ms=0&limit=10000",
];
/// The paths that are requested from every broker, because their responses may differ.
const OF_EACH: &[&str] = &["/v1/cluster", "/v1/cluster/health", "/readyz", "/metrics"];

/// Writes the bundle to a new file that only its owner can read.
pub(crate) async fn write(path: &Path, findings: Value, client: &Client) -> io::Result<()> {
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

/// Requests each path, and returns the response as JSON, as a list of lines if it is not JSON, or as an error object.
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
