//! `ottla doctor --bundle`: collects diagnostic data into one file that is safe to share.
//!
//! The bundle contains only broker responses that describe the cluster. The command reads no files
//! of a node, and does not query records, users or tokens.

use client::{Call, Client};
use serde_json::{Map, Value, json};
use server_core::fan_out::join_all;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

/// The version of the bundle format.
const VERSION: u32 = 1;
/// The timeout of each request. A cluster that is being diagnosed may have brokers that hang.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The paths that are requested once, from any broker.
const CLUSTER_PATHS: &[&str] = &[
    "/v1/cluster/config",
    "/v1/topics",
    "/v1/groups",
    "/v1/moves",
    "/v1/activity",
    "/v1/events?since_ms=0&limit=10000",
];
/// The paths that are requested from every broker, because their responses may differ.
const BROKER_PATHS: &[&str] = &["/v1/cluster", "/v1/cluster/health", "/readyz", "/metrics"];

/// Writes the bundle to a new file that only its owner can read.
pub(crate) async fn write(path: &Path, findings: Value, client: &Client) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let brokers = client.cluster().await.map_or_default(|view| view.brokers);
    let per_broker = brokers.into_iter().map(async |broker| {
        let responses =
            fetch_paths(&client.at_broker(&broker.http, REQUEST_TIMEOUT), BROKER_PATHS).await;
        json!({ "id": broker.id, "answers": responses })
    });
    let (cluster, brokers) = tokio::join!(fetch_paths(client, CLUSTER_PATHS), join_all(per_broker));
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

/// Requests each path, and returns the response as JSON, as a list of lines if it is not JSON, or
/// as an error object.
async fn fetch_paths(client: &Client, paths: &[&str]) -> Map<String, Value> {
    let requests = paths.iter().map(async |path| {
        let response =
            match client.call_within(&Call::get(*path).accept("*/*"), REQUEST_TIMEOUT).await {
                Ok(response) => response
                    .json()
                    .unwrap_or_else(|_| String::from_utf8_lossy(response.body()).lines().collect()),
                Err(error) => json!({ "error": error.to_string() }),
            };
        ((*path).to_owned(), response)
    });
    join_all(requests).await.into_iter().collect()
}
