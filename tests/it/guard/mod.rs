//! The guard of changes that destroy data, through every interface.

mod compatible;
mod inventory;
mod previews;
mod refusals;
mod uncommitted;

use crate::copies::site::Site;
use crate::harness::DEADLINE;
use crate::queues::worker::Worker;
use serde_json::{Value, json};

/// Starts a node whose topic `t` has ten records. The queue `q` has finished three of them, and the
/// group `g` has read four.
async fn start_with_readers() -> Site {
    let site = Site::start(1, &[]).await;
    let worker = Worker(site.cluster.http(0));
    worker.create(json!({})).await;
    site.produce("t", 0, "a=0 b=1 c=2 d=3 e=4 f=5 g=6 h=7 i=8 j=9").await;
    worker.settle("ack", &worker.receive(3).await).await;
    worker.wait_for_counts(json!({ "acknowledged_total": 3, "ready": 7 })).await;
    site.commit("g", "t", 0, 4).await;
    site
}

fn rust_client(site: &Site) -> client::Client {
    client::Client::new(&[site.address().to_owned()], DEADLINE)
}

/// Returns the impact of a request such as `DELETE /v1/topics/t`.
async fn dry_run(site: &Site, line: &str, body: Value) -> Value {
    site.call(&format!("{line}?dry_run=true"), body).await["impact"].take()
}

/// Returns the kind, the reader and the count of each loss.
fn losses(impact: &Value) -> Value {
    let losses = impact["losses"].as_array().unwrap_or_else(|| panic!("no losses: {impact}"));
    losses.iter().map(|loss| json!([loss["kind"], loss["reader"], loss["count"]])).collect()
}

/// Returns the request that confirms a dry run.
fn confirming(line: &str, impact: &Value) -> String {
    format!("{line}?confirm={}", impact["confirm"].as_str().unwrap())
}

/// Asserts that the guard refuses a request with a message that contains `reason`.
async fn assert_refused(site: &Site, line: &str, body: Value, reason: &str) {
    let (status, error) = site.send(line, body).await;
    assert_eq!(status, 409, "{line}: {error}");
    assert_eq!(error["error_code"], 40909, "{line}: {error}");
    assert_eq!(error["cause"], "loss_not_accepted", "{line}: {error}");
    assert!(error["message"].as_str().unwrap().contains(reason), "{line}: {error}");
}
