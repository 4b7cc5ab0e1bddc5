//! Responses that are lost on their way to the client.

use crate::harness::embedded::{header, start_one_node};
use crate::harness::http::offsets;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread")]
async fn following_next_repeats_a_lost_delivery_and_confirms_a_received_one() {
    let (cluster, client) = start_one_node("t", 1).await;
    let joined = client
        .call(
            "POST /v1/groups/g/members",
            &json!({ "topics": ["t"], "member_id": "m", "auto_offset_reset": "earliest" }),
        )
        .await;
    client
        .call("POST /consumers/v2", &json!({ "name": "m", "auto.offset.reset": "earliest" }))
        .await;
    client.call("POST /consumers/v2/instances/m/subscription", &json!({ "topics": ["t"] })).await;
    let mut targets = [
        format!("{}&wait_ms=30000", joined["next"].as_str().unwrap()),
        "/consumers/v2/instances/m/records?timeout=30000&delivery=0".to_owned(),
    ];
    for offset in 0..3 {
        client.produce("t", &["v"]).await;
        for target in &mut targets {
            let lost = client.json(target).await;
            let response = client.get(target).send().await.unwrap();
            let link = header(&response, "link");
            let page: Value = response.json().await.unwrap();
            assert_eq!([offsets(&lost), offsets(&page)], [[offset]; 2], "{target}");
            *target = link[1..].strip_suffix(">; rel=\"next\"").unwrap().to_owned();
            assert!(page.is_array() || page["next"] == *target);
        }
    }

    client.produce("t", &["lost"]).await;
    for (target, group) in targets.iter().zip(["g", "v2"]) {
        client.json(target).await;
        let (member, _) = target.split_once("/records").unwrap();
        let delivery = target.rsplit('&').next().unwrap();
        client.call(&format!("POST {member}/offsets?{delivery}"), &Value::Null).await;
        assert_eq!(
            client.json(&format!("/v1/groups/{group}/offsets")).await["offsets"][0]["offset"],
            3
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raw_read_reports_the_headers_that_a_proxy_could_not_pass() {
    let (cluster, client) = start_one_node("t", 1).await;
    let large = "x".repeat(6000);
    let mut headers = vec![json!({ "name": "large", "value": large })];
    headers.extend((0..150).map(|number| json!({ "name": format!("h{number}"), "value": "v" })));
    client.produce_records("t", &[json!({ "key": large, "value": "v", "headers": headers })]).await;
    let read = client
        .get("/v1/topics/t/partitions/0/records")
        .header("accept", "application/octet-stream");
    let response = read.send().await.unwrap();
    let names = ["record-key-left-out", "record-headers-left-out", "record-header-h63"];
    assert_eq!(names.map(|name| header(&response, name)), ["true", "87", "v"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_refusal_reaches_a_client_that_asked_for_an_upgrade() {
    let (cluster, _) = start_one_node("t", 1).await;
    let mut socket = TcpStream::connect(cluster.address(0)).await.unwrap();
    let head = "POST /v1/topics/t/records HTTP/1.1\r\nHost: localhost\r\n\
                Connection: Upgrade\r\nUpgrade: h2c\r\n\
                Content-Type: application/octet-stream\r\nContent-Length: 70000000\r\n\r\n";
    socket.write_all(head.as_bytes()).await.unwrap();
    let chunk = vec![0; 100_000];
    for _ in 0..700 {
        socket.write_all(&chunk).await.expect("the connection is not reset");
    }
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    drop(socket);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_the_sending_side_ends_a_long_poll_without_a_response() {
    let (cluster, _) = start_one_node("t", 1).await;
    let mut socket = TcpStream::connect(cluster.address(0)).await.unwrap();
    let head = "GET /v1/topics/t/partitions/0/records?offset=0&wait_ms=30000 HTTP/1.1\r\n\
                Host: localhost\r\n\r\n";
    socket.write_all(head.as_bytes()).await.unwrap();
    socket.shutdown().await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert_eq!(response, "");
    cluster.stop().await;
}
