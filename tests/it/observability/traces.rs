//! Request traces, as an OpenTelemetry collector receives them.

use crate::harness::{Cluster, Options, eventually};
use axum::Router;
use axum::extract::State;
use axum::routing::post;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER_SPAN_ID: &str = "00f067aa0ba902b7";

/// The request bodies that the collector has received.
type Received = Arc<Mutex<Vec<Value>>>;

async fn collect_export(State(received): State<Received>, body: String) -> &'static str {
    received.lock().unwrap().push(serde_json::from_str(&body).unwrap());
    "{}"
}

/// Returns the spans of the trace that have been received so far, each with its node.
fn spans(received: &Received) -> Vec<(String, Value)> {
    let mut found = Vec::new();
    for body in &*received.lock().unwrap() {
        for resource in body["resourceSpans"].as_array().unwrap() {
            let attributes = resource["resource"]["attributes"].as_array().unwrap();
            let node = attributes.iter().find(|it| it["key"] == "service.instance.id").unwrap();
            let node = node["value"]["stringValue"].as_str().unwrap();
            let spans = resource["scopeSpans"][0]["spans"].as_array().unwrap();
            let spans = spans.iter().filter(|span| span["traceId"] == TRACE_ID);
            found.extend(spans.map(|span| (node.to_owned(), span.clone())));
        }
    }
    found
}

/// Starts a cluster that exports traces to a mock collector. Returns the cluster and the
/// collector's received bodies.
async fn start_traced(nodes: usize) -> (Cluster, Received) {
    let received = Received::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().route("/v1/traces", post(collect_export));
    let router = router.with_state(Arc::clone(&received));
    tokio::spawn(async move { axum::serve(listener, router).await });

    let mut options = Options { nodes, ..Options::three("segment") }.with_flag("--trace-every", 0);
    options.flags.extend(["--trace-url".to_owned(), url]);
    (Cluster::start(options).await, received)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_trace_spans_the_receiving_node_the_leader_and_both_followers() {
    let (cluster, received) = start_traced(3).await;
    cluster.create_topic("orders", 1, json!({})).await;
    let path = "/v1/topics/orders/partitions/0/records";
    let produce = async |index: usize, parent: &str| {
        let request = cluster.client.post(cluster.url(index, path)).header("traceparent", parent);
        let request = request.json(&json!({ "records": [{ "value": index }] }));
        let body: Value = request.send().await.ok()?.json().await.ok()?;
        body["offsets"][0]["offset"].as_u64()
    };
    let parent = format!("00-{TRACE_ID}-{CALLER_SPAN_ID}-01");
    // Whichever node is the leader, the other two forward the write.
    let forwarded_trace = async || {
        for index in 0..cluster.nodes.len() {
            produce(index, &parent).await?;
        }
        let spans = spans(&received);
        let parent_of = |(_, child): &(String, Value)| {
            spans.iter().find(|(_, span)| span["spanId"] == child["parentSpanId"])
        };
        let child_nodes = |name: &str, parent_of: &Value| {
            let child =
                spans.iter().filter(|(_, span)| span["parentSpanId"] == parent_of["spanId"]);
            let named = child.filter(|(_, span)| span["name"] == name);
            named.map(|(node, _)| node.clone()).collect::<BTreeSet<String>>()
        };
        let logs = spans.iter().filter(|(_, span)| span["name"] == "log");
        let mut chains = logs.filter_map(|log| {
            let serve = parent_of(log)?;
            let forward = parent_of(serve)?;
            // One follower may store the write only after the response was sent.
            let followers = child_nodes("store", &serve.1);
            (followers.len() == 2).then_some((
                [parent_of(forward)?, forward, serve, log].map(Clone::clone),
                followers,
            ))
        });
        chains.next()
    };
    let ([request, forward, serve, log], followers) =
        eventually("a write is forwarded, and stored by both followers", forwarded_trace).await;
    assert!(!followers.contains(&log.0), "{followers:?} follow {}", log.0);
    assert_eq!(request.1["name"], "POST /v1/topics/{topic}/partitions/{partition}/records");
    assert_eq!(request.1["parentSpanId"], CALLER_SPAN_ID);
    assert_eq!((&forward.1["name"], &serve.1["name"]), (&json!("forward"), &json!("serve")));
    assert!(
        request.0 == forward.0 && serve.0 == log.0 && request.0 != log.0,
        "{request:?} {log:?}"
    );

    // Each record carries the trace context to consumers, even if the trace is not sampled.
    let unsampled = format!("00-{}-{CALLER_SPAN_ID}-00", TRACE_ID.replace('4', "5"));
    for parent in [&parent, &unsampled] {
        let offset = eventually("a record is accepted", async || produce(0, parent).await).await;
        let page = cluster.get(0, &format!("{path}?offset={offset}")).await.unwrap();
        let record = &page["records"][0];
        assert!(record["headers"].to_string().contains(parent.as_str()), "{record}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_flushes_its_pending_traces() {
    let (mut cluster, received) = start_traced(1).await;
    let parent = format!("00-{TRACE_ID}-{CALLER_SPAN_ID}-01");
    let request = cluster.client.get(cluster.url(0, "/v1/topics")).header("traceparent", parent);
    assert!(request.send().await.unwrap().status().is_success());
    cluster.terminate(0).await;
    let names: Vec<Value> = spans(&received).iter().map(|(_, span)| span["name"].clone()).collect();
    assert!(names.contains(&json!("GET /v1/topics")), "{names:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_context_never_pushes_a_record_over_the_size_limit() {
    let (cluster, _received) = start_traced(3).await;
    cluster.create_topic("small", 1, json!({ "max.message.bytes": "1024" })).await;
    let parent = format!("00-{TRACE_ID}-{CALLER_SPAN_ID}-01");
    let url = cluster.url(0, "/v1/topics/small/records");
    let produce = async |records: &Value, key: Option<&str>, is_traced: bool| {
        let mut request = cluster.client.post(&url).json(&json!({ "records": records }));
        request = if is_traced { request.header("traceparent", &parent) } else { request };
        request =
            if let Some(key) = key { request.header("idempotency-key", key) } else { request };
        request.send().await.unwrap().status().as_u16()
    };
    // Test a single record, and a batch that cannot be split.
    for (others, key) in [(0, None), (5, Some("k"))] {
        let records = |bytes: usize| {
            let others = (0..others).map(|_| json!({ "value": "other" }));
            others.chain([json!({ "value": "x".repeat(bytes) })]).collect::<Value>()
        };
        let mut largest = 1024;
        while produce(&records(largest), key.map(|_| "plain"), false).await == 413 {
            largest -= 1;
        }
        assert!(largest > 500, "{largest}");
        assert_eq!(produce(&records(largest), key, true).await, 200);
        assert_eq!(produce(&records(largest + 1), key.map(|_| "more"), true).await, 413);
    }
}
