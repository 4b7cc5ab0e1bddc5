//! Consumer groups in the native HTTP API, through any node.

use crate::harness::embedded::{Client, Cluster, eventually, header, start_one_node};
use crate::harness::http;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A group member, which can use a different node for each request.
struct Member {
    path: String,
    id: String,
    poller: http::Poller,
}

impl Member {
    async fn join(client: &Client, group: &str, settings: Value) -> Self {
        let path = format!("/v1/groups/{group}/members");
        let response = client.request(Method::POST, &path).json(&settings).send().await.unwrap();
        let status = response.status();
        let location = response.headers().get("location").cloned();
        let body: Value = response.json().await.unwrap();
        assert_eq!(status, StatusCode::CREATED, "{body}");
        let id = body["member_id"].as_str().unwrap().to_owned();
        let path = location.unwrap().to_str().unwrap().to_owned();
        assert_eq!(path, format!("/v1/groups/{group}/members/{id}"));
        Self { poller: http::Poller::new(&path), path, id }
    }

    async fn poll(&self, client: &Client, query: &str) -> Value {
        self.poller.poll(client, query).await
    }

    /// Polls until it has received `count` records, and returns them as (partition, value).
    async fn read(&self, client: &Client, count: usize) -> Vec<(u64, String)> {
        let mut received = Vec::new();
        while received.len() < count {
            received.extend(partitions_and_values(&self.poll(client, "wait_ms=5000").await));
        }
        received
    }

    async fn leave(&self, client: &Client) {
        let response = client.request(Method::DELETE, &self.path).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::NO_CONTENT);
    }

    async fn assigned(&self, client: &Client) -> Vec<u64> {
        let view = client.json(&self.path).await;
        let assigned = view["assigned"].as_array().unwrap();
        assigned.iter().map(|entry| entry["partition"].as_u64().unwrap()).collect()
    }
}

fn partitions_and_values(page: &Value) -> Vec<(u64, String)> {
    let records = page["records"].as_array().unwrap();
    let pair = |record: &Value| {
        (record["partition"].as_u64().unwrap(), record["value"].as_str().unwrap().to_owned())
    };
    records.iter().map(pair).collect()
}

async fn send_json(client: &Client, method: Method, path: &str, body: Value) -> (u16, Value) {
    http::send(client.request(method, path).json(&body)).await
}

fn offsets_by_partition(offsets: &Value) -> BTreeMap<u64, u64> {
    let rows = offsets["offsets"].as_array().unwrap().iter();
    rows.filter_map(|row| Some((row["partition"].as_u64().unwrap(), row["offset"].as_u64()?)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_share_partitions_through_any_node_and_take_over_when_one_leaves() {
    let cluster = Cluster::start(3).await;
    let clients: Vec<Client> = (0..3).map(|index| cluster.client(index)).collect();
    clients[0].create_topic("t", json!({ "partitions": 6, "replication_factor": 3 })).await;
    clients[0].produce_numbers("t", 6, 0..60).await;
    let settings = json!({ "topics": ["t"], "auto_offset_reset": "earliest", "client_id": "w" });
    let one = Member::join(&clients[0], "g", settings.clone()).await;
    let two = Member::join(&clients[1], "g", settings.clone()).await;
    assert!(one.id.starts_with("w-") && one.id != two.id);
    let assignments = eventually("each member has half of the partitions", async || {
        for (member, client) in [(&one, &clients[1]), (&two, &clients[2])] {
            member.poll(client, "max_records=1&max_bytes=1").await;
        }
        let halves = [one.assigned(&clients[2]).await, two.assigned(&clients[0]).await];
        halves.iter().all(|half| half.len() == 3).then_some(halves)
    })
    .await;
    let all: BTreeSet<u64> = assignments.concat().into_iter().collect();
    assert_eq!(all.len(), 6, "each partition has exactly one owner: {assignments:?}");

    // When a member leaves, the other one receives its unprocessed records.
    one.leave(&clients[1]).await;
    let mut seen = BTreeSet::new();
    let final_lag = eventually("everything was read", async || {
        let page = two.poll(&clients[2], "wait_ms=1000").await;
        seen.extend(partitions_and_values(&page).into_iter().map(|(_, value)| value));
        let lag = clients[0].json("/v1/groups/g/lag").await;
        (lag["lag"] == 0).then_some(lag)
    })
    .await;
    assert_eq!(final_lag["partitions"].as_array().unwrap().len(), 6);
    assert_eq!(two.assigned(&clients[1]).await.len(), 6);

    // Another group receives all records independently.
    let other = Member::join(&clients[2], "h", settings).await;
    let received = other.read(&clients[0], 60).await;
    let values: BTreeSet<&String> = received.iter().map(|(_, value)| value).collect();
    assert_eq!((received.len(), values.len()), (60, 60));

    let groups = clients[1].json("/v1/groups").await;
    let names: Vec<&Value> =
        groups["groups"].as_array().unwrap().iter().map(|group| &group["group"]).collect();
    assert_eq!(names, ["g", "h"]);
    let view = clients[0].json("/v1/groups/g").await;
    assert_eq!((&view["state"], &view["assignor"]), (&json!("stable"), &json!("sticky")));
    assert_eq!(view["members"][0]["member_id"], two.id);

    // A group can be deleted only when it has no members.
    let (status, body) = send_json(&clients[0], Method::DELETE, "/v1/groups/g", json!({})).await;
    assert_eq!((status, &body["error_code"]), (409, &json!(40908)));
    two.leave(&clients[0]).await;
    let (status, _) = send_json(&clients[2], Method::DELETE, "/v1/groups/g", json!({})).await;
    assert_eq!(status, 204);
    assert_eq!(clients[1].get("/v1/groups/g").send().await.unwrap().status(), 404);
    cluster.stop().await;
}

fn earliest_settings() -> Value {
    json!({ "topics": ["t"], "auto_offset_reset": "earliest" })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_lost_in_transit_is_redelivered() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce_numbers("t", 1, 0..10).await;
    let member = Member::join(&client, "g", earliest_settings()).await;
    let first = member.poll(&client, "wait_ms=5000&max_records=4").await;
    assert_eq!(partitions_and_values(&first).len(), 4);
    let delivery = |page: &Value| page["delivery"].as_u64().unwrap();
    let after_first = member.poller.next("max_records=9");
    let second = member.poll(&client, "max_records=3").await;
    assert_eq!(partitions_and_values(&second)[0].1, "4");
    assert_eq!(second["partitions"][0]["next_offset"], 7);
    // Simulate a lost response: the client acknowledges only the first delivery.
    let redelivered = client.json(&after_first).await;
    assert_eq!(partitions_and_values(&redelivered)[0].1, "4");
    assert_eq!(partitions_and_values(&redelivered).len(), 6);
    assert!(delivery(&redelivered) > delivery(&second));

    // Check the other response formats and the response headers.
    for (accept, expected) in [
        ("application/x-ndjson", "\"topic\":\"t\""),
        ("application/vnd.kafka.json.v2+json", "\"value\":0"),
        ("application/vnd.kafka.binary.v2+json", "\"value\":\"MA==\""),
    ] {
        let rewind =
            json!({ "positions": [{ "topic": "t", "partition": 0, "offset": "earliest" }] });
        let (status, _) =
            send_json(&client, Method::POST, &format!("{}/positions", member.path), rewind).await;
        assert_eq!(status, 204);
        let request = client.get(&member.poller.next("max_records=1"));
        let response = request.header("accept", accept).send().await.unwrap();
        assert_eq!(header(&response, "content-type"), accept);
        assert_eq!(header(&response, "cache-control"), "no-store");
        assert!(header(&response, "delivery").parse::<u64>().unwrap() > delivery(&redelivered));
        assert_eq!(header(&response, "generation"), first["generation"].to_string());
        let text = response.text().await.unwrap();
        assert!(text.contains(expected), "{accept}: {text}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_committed_by_members_or_by_clients_of_an_empty_group() {
    let (cluster, client) = start_one_node("t", 2).await;
    client.produce_numbers("t", 2, 0..20).await;
    let manual_commit =
        json!({ "topics": ["t"], "auto_offset_reset": "earliest", "auto_commit": false });
    let member = Member::join(&client, "g", manual_commit.clone()).await;
    assert_eq!(member.read(&client, 20).await.len(), 20);
    member.poll(&client, "").await;
    let offsets = client.json("/v1/groups/g/offsets").await;
    assert_eq!(offsets_by_partition(&offsets), BTreeMap::from([(0, 0), (1, 0)]), "only the starts");

    // An empty body commits the records up to a delivery.
    let path = format!("{}/offsets?delivery={}", member.path, member.poller.delivery());
    let response = client.request(Method::POST, &path).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::NO_CONTENT);
    let offsets = client.json("/v1/groups/g/offsets").await;
    assert_eq!(offsets_by_partition(&offsets), BTreeMap::from([(0, 10), (1, 10)]));

    // A member can commit a lower offset, with metadata.
    let row = json!({ "topic": "t", "partition": 1, "offset": 3, "metadata": "back" });
    let (status, _) = send_json(&client, Method::POST, &path, json!({ "offsets": [row] })).await;
    assert_eq!(status, 204);
    let offsets = client.json("/v1/groups/g/offsets?partitions=t:1,t:0").await;
    assert_eq!(offsets["offsets"][0]["offset"], 3);
    assert_eq!(offsets["offsets"][0]["metadata"], "back");
    assert!(offsets["offsets"][0]["committed_at_ms"].as_i64().unwrap() > 1_700_000_000_000);

    // Neither a commit without a member ID nor one from an unknown member can change an assigned
    // partition.
    let put = |body: Value| send_json(&client, Method::PUT, "/v1/groups/g/offsets", body);
    let (status, body) = put(json!({ "offsets": [row] })).await;
    assert_eq!((status, &body["error_code"]), (409, &json!(40907)));
    let (status, body) = put(json!({ "offsets": [row], "member_id": "nobody" })).await;
    assert_eq!((status, &body["error_code"]), (404, &json!(40403)));
    let (status, body) =
        put(json!({ "offsets": [row], "member_id": member.id, "generation": 99 })).await;
    assert_eq!((status, &body["error_code"]), (409, &json!(40905)));
    let (status, body) =
        put(json!({ "offsets": [{ "topic": "t", "partition": 2, "offset": 0 }] })).await;
    assert_eq!((status, &body["error_code"]), (404, &json!(40402)));

    // In a group without members, a client can commit without joining.
    member.leave(&client).await;
    assert_eq!(
        put(json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 7 }] })).await.0,
        204
    );
    assert_eq!(put(json!({ "offsets": [] })).await.0, 400);
    let offsets = client.json("/v1/groups/g/offsets").await;
    assert_eq!(offsets_by_partition(&offsets), BTreeMap::from([(0, 7), (1, 3)]));
    let (status, _) = send_json(
        &client,
        Method::DELETE,
        "/v1/groups/g/offsets?partitions=t:0&accept_loss=true",
        json!({}),
    )
    .await;
    assert_eq!(status, 204);
    let offsets = client.json("/v1/groups/g/offsets?partitions=t:0,t:1").await;
    assert_eq!(offsets_by_partition(&offsets), BTreeMap::from([(1, 3)]));
    assert_eq!(
        send_json(&client, Method::DELETE, "/v1/groups/g/offsets?accept_loss=true", json!({}))
            .await
            .0,
        204
    );
    assert_eq!(offsets_by_partition(&client.json("/v1/groups/g/offsets").await), BTreeMap::new());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_offsets_can_be_reset_and_the_reset_previewed() {
    let (cluster, client) = start_one_node("t", 1).await;
    let records: Vec<Value> = (0..10)
        .map(|index| json!({ "value": index.to_string(), "timestamp": index * 1000 }))
        .collect();
    let request =
        client.request(Method::POST, "/v1/topics/t/records").json(&json!({ "records": records }));
    assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
    let reset = |body: Value| send_json(&client, Method::POST, "/v1/groups/g/reset", body);
    let rows = [
        (json!("latest"), 10),
        (json!("earliest"), 0),
        (json!({ "offset": 4 }), 4),
        (json!({ "shift": 3 }), 7),
        (json!({ "shift": -100 }), 0),
        (json!({ "offset": 1000 }), 10),
        (json!({ "timestamp": "1970-01-01T00:00:04.5Z" }), 5),
        (json!({ "timestamp": "1970-01-01T00:00:08Z" }), 8),
        (json!({ "duration": "PT1H" }), 10),
    ];
    let mut previous = Value::Null;
    for (to, expected) in rows {
        for dry_run in [true, false] {
            let path = format!("/v1/groups/g/reset?accept_loss={}", !dry_run);
            let request = json!({ "to": to, "topics": ["t"], "dry_run": dry_run });
            let (status, mut body) = send_json(&client, Method::POST, &path, request).await;
            let row = json!({ "topic": "t", "partition": 0, "from": previous, "to": expected });
            assert_eq!(status, 200, "{to}: {body}");
            assert_eq!(body.as_object_mut().unwrap().remove("impact").is_some(), dry_run, "{to}");
            assert_eq!(body, json!({ "dry_run": dry_run, "offsets": [row] }), "{to}");
        }
        previous = json!(expected);
    }
    let member = Member::join(&client, "g", earliest_settings()).await;
    let (status, body) = reset(json!({ "to": "earliest" })).await;
    assert_eq!((status, &body["error_code"]), (409, &json!(40908)), "the group is not empty");
    member.leave(&client).await;
    for invalid in [json!({}), json!({ "to": "newest" }), json!({ "to": { "duration": "P1M" } })] {
        assert_eq!(reset(invalid.clone()).await.0, 400, "{invalid}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_client_delivery_rebalances_by_acknowledging_generations() {
    let (cluster, client) = start_one_node("t", 4).await;
    let settings = json!({ "topics": ["t"], "delivery": "client", "session_timeout_ms": 60000 });
    let one = Member::join(&client, "g", settings.clone()).await;
    let heartbeat = async |member: &Member, generation: Value| {
        let path = format!("{}/heartbeat", member.path);
        send_json(&client, Method::POST, &path, json!({ "generation": generation, "wait_ms": 100 }))
            .await
    };
    let wait_for_assignment = async |member: &Member, count: usize| {
        let mut last_generation = Value::Null;
        eventually("the member has its assignment", async || {
            let (status, assignment) = heartbeat(member, last_generation.clone()).await;
            assert_eq!(status, 200, "{assignment}");
            last_generation = assignment["generation"].clone();
            (assignment["assigned"].as_array().unwrap().len() == count
                && assignment["revoke"].as_array().unwrap().is_empty())
            .then_some(assignment)
        })
        .await
    };
    let initial = wait_for_assignment(&one, 4).await;
    let two = Member::join(&client, "g", settings).await;
    // A member can still commit a partition that is being revoked, until it acknowledges the new
    // generation.
    let revoking = eventually("two partitions are being revoked", async || {
        let (_, assignment) = heartbeat(&one, initial["generation"].clone()).await;
        (assignment["revoke"].as_array().unwrap().len() == 2).then_some(assignment)
    })
    .await;
    let revoked = revoking["revoke"][0]["partition"].clone();
    let row = json!({ "topic": "t", "partition": revoked, "offset": 0 });
    let commit = |generation: &Value| {
        let body =
            json!({ "offsets": [row.clone()], "member_id": one.id, "generation": generation });
        send_json(&client, Method::PUT, "/v1/groups/g/offsets", body)
    };
    assert_eq!(commit(&initial["generation"]).await.0, 204);
    let (_, acknowledged) = heartbeat(&one, revoking["generation"].clone()).await;
    assert_eq!(acknowledged["assigned"].as_array().unwrap().len(), 2);
    let (status, body) = commit(&initial["generation"]).await;
    assert_eq!((status, &body["error_code"]), (409, &json!(40905)), "fenced: {body}");
    let second_assignment = wait_for_assignment(&two, 2).await;
    assert_eq!(second_assignment["generation"], revoking["generation"]);
    let (status, body) = heartbeat(&one, initial["generation"].clone()).await;
    assert_eq!((status, &body["error_code"]), (409, &json!(40905)));
    // A member that fetches records itself cannot poll.
    let (status, _) =
        send_json(&client, Method::GET, &format!("{}/records", one.path), json!({})).await;
    assert_eq!(status, 400);

    // Changing the subscription changes the assignment.
    client.create_topic("u", json!({ "partitions": 1 })).await;
    let (status, view) =
        send_json(&client, Method::PATCH, &one.path, json!({ "topic_pattern": "u.*" })).await;
    assert_eq!((status, &view["topic_pattern"]), (200, &json!("u.*")));
    wait_for_assignment(&one, 1).await;
    wait_for_assignment(&two, 4).await;
    assert_eq!(send_json(&client, Method::PATCH, &one.path, json!({})).await.0, 400);

    // The exclude pattern applies to both existing and later topics.
    client.create_topic("u-test", json!({ "partitions": 5 })).await;
    let settings = json!({ "topic_pattern": "u.*", "exclude_pattern": ".*-test" });
    let (status, view) = send_json(&client, Method::PATCH, &one.path, settings).await;
    let patterns = (&view["topic_pattern"], &view["exclude_pattern"]);
    assert_eq!((status, patterns), (200, (&json!("u.*"), &json!(".*-test"))));
    client.create_topic("u-more", json!({ "partitions": 2 })).await;
    wait_for_assignment(&one, 3).await;
    let invalid = json!({ "topics": ["u"], "exclude_pattern": "u" });
    assert_eq!(send_json(&client, Method::PATCH, &one.path, invalid).await.0, 400);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejoining_static_member_keeps_its_assignment_and_fences_the_old_instance() {
    let (cluster, client) = start_one_node("t", 2).await;
    client.produce_numbers("t", 2, 0..4).await;
    let settings =
        json!({ "topics": ["t"], "auto_offset_reset": "earliest", "instance_id": "pod-0" });
    let old_instance = Member::join(&client, "g", settings.clone()).await;
    assert_eq!(old_instance.read(&client, 4).await.len(), 4);
    old_instance.poll(&client, "").await;
    let generation = client.json("/v1/groups/g").await["generation"].clone();
    let new_instance = Member::join(&client, "g", settings).await;
    assert_eq!(new_instance.assigned(&client).await.len(), 2);
    assert_eq!(client.json("/v1/groups/g").await["generation"], generation, "no rebalance");
    let fenced = client.get(&format!("{}/records", old_instance.path)).send().await.unwrap();
    let body: Value = fenced.json().await.unwrap();
    assert_eq!(body["error_code"], 40906, "{body}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_seek_to_any_offset_in_its_assigned_partitions() {
    let (cluster, client) = start_one_node("t", 1).await;
    let input: Vec<Value> = (0..10)
        .map(|index| json!({ "value": index.to_string(), "timestamp": index * 1000 }))
        .collect();
    let request =
        client.request(Method::POST, "/v1/topics/t/records").json(&json!({ "records": input }));
    assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
    let member = Member::join(&client, "g", earliest_settings()).await;
    assert_eq!(member.read(&client, 10).await.len(), 10);
    let path = format!("{}/positions", member.path);
    for (to, expected) in [
        (json!(4), Some("4")),
        (json!("@1970-01-01T00:00:06.5Z"), Some("7")),
        (json!("earliest"), Some("0")),
        (json!("latest"), None),
    ] {
        let body = json!({ "positions": [{ "topic": "t", "partition": 0, "offset": to }] });
        assert_eq!(send_json(&client, Method::POST, &path, body).await.0, 204);
        let page = member.poll(&client, "max_records=1").await;
        assert_eq!(
            partitions_and_values(&page).first().map(|(_, value)| value.as_str()),
            expected,
            "{to}"
        );
    }
    let positions = client.json(&path).await;
    assert_eq!(positions["positions"], json!([{ "topic": "t", "partition": 0, "offset": 10 }]));
    let unassigned = json!({ "positions": [{ "topic": "u", "partition": 0, "offset": 0 }] });
    let (status, body) = send_json(&client, Method::POST, &path, unassigned).await;
    assert_eq!((status, &body["error_code"]), (409, &json!(40907)));
    let relative = json!({ "positions": [{ "topic": "t", "partition": 0, "offset": "-3" }] });
    assert_eq!(send_json(&client, Method::POST, &path, relative).await.0, 400);
    cluster.stop().await;
}
