//! Caches cannot serve authenticated or outdated responses, and links keep the client on TLS.

use super::node::{Node, RECORDS};
use crate::harness::embedded::{Cluster, header};
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn no_authenticated_response_may_be_stored() {
    let node = Node::start(&[]).await;
    for value in ["a", "b", "c"] {
        node.produce_as_admin(value).await;
    }
    let id = node.send_as_admin("GET /v1/cluster", Value::Null).await["cluster_id"].take();
    let openapi = node.send_as_admin("GET /openapi.json", Value::Null).await;
    let mut paths = vec![format!("{RECORDS}?offset=0&max_records=1")];
    for (route, methods) in openapi["paths"].as_object().unwrap() {
        let route = route.replace("{cluster}", id.as_str().unwrap()).replace("{topic}", "t");
        let segments =
            route.split('/').map(|segment| if segment.starts_with('{') { "0" } else { segment });
        paths.extend(methods.get("get").map(|_| segments.collect::<Vec<_>>().join("/")));
    }
    assert!(paths.len() > 50, "{paths:?}");
    for client in [&node.cluster.client, &node.with_certificate(&node.issue_certificate("admin"))] {
        for path in paths.iter().filter(|path| *path != "/") {
            let response = client.get(node.url(path)).send().await.unwrap();
            assert_eq!(header(&response, "cache-control"), "no-store", "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_page_is_invalid_once_its_topic_is_trimmed_or_recreated() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    let page_url = format!("{RECORDS}?offset=0&max_records=1");
    let revalidate = async |etag: &str| {
        client.get(&page_url).header("if-none-match", etag).send().await.unwrap().status().as_u16()
    };
    let create = async || {
        client.create_topic("t", json!({})).await;
        client.produce("t", &["a", "b"]).await;
        let response = client.get(&page_url).send().await.unwrap();
        assert_eq!(header(&response, "cache-control"), "private, no-cache");
        header(&response, "etag")
    };
    let first = create().await;
    client.produce("t", &["c"]).await;
    assert_eq!(revalidate(&first).await, 304);
    client
        .request(Method::DELETE, "/v1/topics/t")
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap();
    let second = create().await;
    assert_eq!(revalidate(&first).await, 200);
    let trim =
        client.request(Method::POST, "/v1/topics/t/partitions/0/trim").json(&json!({"offset": 1}));
    trim.send().await.unwrap().error_for_status().unwrap();
    assert_eq!(revalidate(&second).await, 416);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn links_have_the_scheme_of_the_connection() {
    let node = Node::start(&["--allow-plaintext"]).await;
    let admin = &node.cluster.client;
    for scheme in ["https", "http"] {
        let base = format!("{scheme}://{}", node.cluster.nodes[0].http);
        let created = admin.post(format!("{base}/consumers/g")).json(&json!({})).send().await;
        let created: Value = created.unwrap().json().await.unwrap();
        let clusters = admin.get(format!("{base}/v3/clusters")).send().await.unwrap();
        let clusters: Value = clusters.json().await.unwrap();
        for link in [&created["base_uri"], &clusters["data"][0]["metadata"]["self"]] {
            assert!(link.as_str().unwrap().starts_with(&base), "{link}");
        }
        let page = admin.get(format!("{base}{RECORDS}")).send().await.unwrap();
        assert_eq!(header(&page, "leader"), format!("1; url=\"{base}\""));
    }
}
