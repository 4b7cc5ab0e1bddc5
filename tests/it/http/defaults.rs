//! The shortest program loses nothing: it gets its records again, or an error.

use crate::harness::embedded::events::{EVENTS, EventReader};
use crate::harness::embedded::{Client, eventually, start_one_node};
use crate::harness::http::{offsets, send, values};
use crate::harness::records::now_ms;
use serde_json::{Value, json};
use server_core::error::ErrorKind;

const MEMBER: &str = "/v1/groups/g/members/m";

/// Joins with the default options and `extra`, and returns the URL of the first poll.
async fn join(client: &Client, mut extra: Value) -> String {
    extra["topics"] = json!(["t"]);
    extra["member_id"] = json!("m");
    client.call("POST /v1/groups/g/members", &extra).await["next"].as_str().unwrap().to_owned()
}

/// Follows `next` until a poll has records, and returns their offsets.
async fn poll(client: &Client, next: &mut String) -> Vec<u64> {
    eventually("a poll has records", async || {
        let page = client.json(next).await;
        page["next"].as_str().unwrap().clone_into(next);
        Some(offsets(&page)).filter(|found| !found.is_empty())
    })
    .await
}

async fn committed(client: &Client) -> Vec<Value> {
    let stored = client.json("/v1/groups/g/offsets").await;
    stored["offsets"].as_array().unwrap().iter().map(|commit| commit["offset"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_or_commit_that_confirms_nothing_is_refused_with_the_url_to_use() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce("t", &["a", "b"]).await;
    let mut first = join(&client, json!({})).await;
    let bare = format!("{MEMBER}/records");
    assert_eq!(offsets(&client.json(&format!("{bare}?wait_ms=30000")).await), [0, 1]);
    let commit = client.line(&format!("POST {MEMBER}/offsets"), &Value::Null);
    for (request, path) in [(client.get(&bare), "records"), (commit, "offsets")] {
        let (status, error) = send(request).await;
        assert_eq!(
            (status, &error["error_code"]),
            (400, &json!(ErrorKind::Unconfirmed.row().code))
        );
        let url = format!("{MEMBER}/{path}?");
        assert!(error["message"].as_str().unwrap().contains(&url), "{error}");
    }
    assert_eq!(poll(&client, &mut first).await, [0, 1], "the refused poll has confirmed records");
    client.call(&format!("DELETE {MEMBER}"), &Value::Null).await;
    let mut next = join(&client, json!({})).await;
    assert_eq!(poll(&client, &mut next).await, [0, 1], "leaving has committed records");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_may_choose_to_get_records_at_most_once() {
    let (cluster, client) = start_one_node("t", 1).await;
    let contradictory = json!({ "topics": ["t"], "at_most_once": true, "auto_commit": false });
    assert_eq!(send(client.line("POST /v1/groups/g/members", &contradictory)).await.0, 400);
    join(&client, json!({ "at_most_once": true })).await;
    for offset in 0..3 {
        client.produce("t", &["v"]).await;
        assert_eq!(
            offsets(&client.json(&format!("{MEMBER}/records?wait_ms=30000")).await),
            [offset]
        );
        assert_eq!(committed(&client).await, [offset + 1]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_told_once_about_records_that_were_removed_before_it_read_them() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce("t", &["a"]).await;
    let mut next = join(&client, json!({})).await;
    assert_eq!(poll(&client, &mut next).await, [0]);
    client.produce("t", &["b", "c", "d"]).await;
    client
        .call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", &json!({ "offset": 3 }))
        .await;
    let (status, error) = send(client.get(&next)).await;
    assert_eq!((status, &error["error_code"]), (416, &json!(41601)), "{error}");
    assert!(error["message"].as_str().unwrap().contains("offsets 1 to 2 of t-0"), "{error}");
    assert_eq!(poll(&client, &mut next).await, [3]);

    // A program that exits at the error and joins again also continues after the gap.
    client.call(&format!("DELETE {MEMBER}"), &Value::Null).await;
    let mut next = join(&client, json!({})).await;
    assert_eq!(poll(&client, &mut next).await, [3]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_starts_at_the_first_record_in_a_stream_too() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce("t", &["a"]).await;
    let request = client.get("/v1/groups/g/records?topics=t").header("accept", EVENTS);
    let mut events = EventReader::open(request).await;
    while events.next().await.unwrap().data.is_none_or(|data| data["value"] != "a") {}
    drop(events);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_partitions_get_offset_zero_for_the_groups_that_read_the_topic() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce("t", &["a"]).await;
    let stored = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 1 }] });
    client.call("PUT /v1/groups/g/offsets", &stored).await;
    client.call("PATCH /v1/topics/t", &json!({ "partitions": 3 })).await;
    assert_eq!(committed(&client).await, [1, 0, 0]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_an_invalid_record_stores_nothing() {
    let (cluster, client) = start_one_node("t", 4).await;
    let mut records: Vec<Value> = (0..10).map(|key| json!({ "key": key, "value": "v" })).collect();
    records[7]["timestamp"] = json!(now_ms() + 2 * 3_600_000);
    let request = client.line("POST /v1/topics/t/records", &json!({ "records": records }));
    let (status, error) = send(request).await;
    assert!((400..500).contains(&status) && error["outcome"] == "not_appended", "{error}");
    assert_eq!(values(&client.json("/v1/topics/t/records?read=linearizable").await).len(), 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_v2_record_gives_an_error_status() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.call("PATCH /v1/topics/t/config", &json!({ "min.insync.replicas": "2" })).await;
    let request = client.line("POST /topics/t", &json!({ "records": [{ "value": "v" }] }));
    let (status, error) = send(request).await;
    assert_eq!(status, ErrorKind::NotEnoughReplicas.row().status, "{error}");
    assert!(error["offsets"][0]["error"].is_string(), "{error}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_json_keys_meet_in_one_partition() {
    let (cluster, client) = start_one_node("t", 16).await;
    for number in 0..8 {
        let keys = [format!(r#"{{"a":{number},"b":2}}"#), format!(r#"{{"b":2, "a":{number}}}"#)];
        let records = keys.map(|key| format!(r#"{{"key":{key}}}"#)).join(",");
        let body = format!(r#"{{"records":[{records}]}}"#);
        let (_, stored) = send(client.post("/v1/topics/t/records", "application/json", body)).await;
        let partitions =
            [0, 1].map(|index| stored["offsets"][index]["partition"].as_u64().unwrap());
        let body = format!(r#"{{"records":[{{"key":{{"b":2,"a":{number}}},"value":1}}]}}"#);
        let (_, v2) = send(client.post("/topics/t", "application/json", body)).await;
        assert_eq!(partitions, [v2["offsets"][0]["partition"].as_u64().unwrap(); 2]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn max_bytes_bounds_a_v2_poll_within_one_stored_batch() {
    let (cluster, client) = start_one_node("t", 1).await;
    let records = vec![json!({ "value": "x".repeat(100) }); 500];
    client.call("POST /topics/t", &json!({ "records": records })).await;
    let instance = json!({ "name": "m", "format": "json", "auto.offset.reset": "earliest" });
    client.call("POST /consumers/g", &instance).await;
    client.call("POST /consumers/g/instances/m/subscription", &json!({ "topics": ["t"] })).await;
    let mut received = Vec::new();
    while received.len() < 500 {
        let page = client.json("/consumers/g/instances/m/records?max_bytes=5000").await;
        assert!(offsets(&page).len() <= 50, "{}", offsets(&page).len());
        received.extend(offsets(&page));
    }
    assert_eq!(received, (0..500).collect::<Vec<_>>());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_a_commit_is_told_about_removed_records_too() {
    let (cluster, client) = start_one_node("t", 2).await;
    client.produce_numbers("t", 1, 0..2).await;
    let mut next = join(&client, json!({})).await;
    assert_eq!(poll(&client, &mut next).await, [0, 1]);
    client.call(&format!("DELETE {MEMBER}"), &Value::Null).await;
    assert_eq!(committed(&client).await, [0, 0]);
    client.produce_numbers("t", 2, 0..4).await;
    client
        .call("POST /v1/topics/t/partitions/1/trim?accept_loss=true", &json!({ "offset": 1 }))
        .await;
    let next = join(&client, json!({})).await;
    let (_, error) = send(client.get(&format!("{next}&wait_ms=30000"))).await;
    assert!(error.to_string().contains("offsets 0 to 0 of t-1"), "{error}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_committed_offset_follows_a_position_that_moves_back() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce_numbers("t", 1, 0..5).await;
    let mut next = join(&client, json!({})).await;
    poll(&client, &mut next).await;
    // A position beyond the end is reset to the first record.
    for (offset, first) in [(5, None), (2, Some(2)), (800, Some(0))] {
        let positions =
            json!({ "positions": [{ "topic": "t", "partition": 0, "offset": offset }] });
        client.call(&format!("POST {MEMBER}/positions"), &positions).await;
        assert_eq!(offsets(&client.json(&next).await).first().copied(), first);
        client.call(&format!("DELETE {MEMBER}"), &Value::Null).await;
        assert_eq!(committed(&client).await, [first.unwrap_or(offset)]);
        next = join(&client, json!({})).await;
        eventually("the member has the partition", async || {
            client.json(&next).await;
            client.json(MEMBER).await["assigned"].get(0).map(drop)
        })
        .await;
    }
    cluster.stop().await;
}
