//! The audit lines of a node that stops.

use crate::security::secured::{start_secured, start_secured_node};
use futures::future::join_all;
use reqwest::Method;

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_writes_its_audit_lines_or_logs_their_number() {
    const REQUESTS: usize = 20;
    let (mut cluster, path) = start_secured(1).await;
    let dir = tempfile::tempdir().unwrap();
    let file = format!("--audit-file={}", dir.path().join("audit.log").display());
    cluster.terminate(0).await;
    start_secured_node(&mut cluster, 0, &path, &["--audit-topic=audit", &file]);
    cluster.wait_until_healthy().await;
    dir.close().unwrap();

    // The first line has to create the topic, so the others are still queued at the signal.
    let http = cluster.http(0);
    let requests = (0..REQUESTS).map(|_| http.request(Method::DELETE, "/v1/topics/absent").send());
    for response in join_all(requests).await {
        assert_eq!(response.unwrap().status(), 404);
    }
    cluster.terminate(0).await;

    let log = cluster.log_text(0);
    let report = format!("the audit file may lack the last lines of this node left_out={REQUESTS}");
    assert!(log.contains(&report), "{log}");
    start_secured_node(&mut cluster, 0, &path, &[]);
    cluster.wait_until_healthy().await;
    // A stalled machine can exceed the time limit, which the node must then report.
    if !log.contains("the audit topic may lack") {
        let lines = cluster.read_all(0, "audit", 0).await;
        assert_eq!(lines.iter().filter(|(_, line)| line.contains("absent")).count(), REQUESTS);
    }
}
