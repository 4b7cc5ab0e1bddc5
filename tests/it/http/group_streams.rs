//! Group streams, where an HTTP connection is a group member for as long as it is open.

use crate::harness::embedded::events::EventReader;
use crate::harness::embedded::{Client, Cluster, HttpServer, eventually, header, start_one_node};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use server_http::Limits;
use std::collections::BTreeSet;
use std::time::Duration;

const STREAM: &str = "/v1/groups/g/records?topics=t&auto_offset_reset=earliest";

async fn members(client: &Client) -> Vec<Value> {
    let response = client.get("/v1/groups/g").send().await.unwrap();
    if response.status() == StatusCode::NOT_FOUND {
        return Vec::new();
    }
    let group: Value = response.json().await.unwrap();
    group["members"].as_array().unwrap().clone()
}

async fn wait_for_empty_group(client: &Client) {
    eventually("the connections' members are gone", async || {
        members(client).await.is_empty().then_some(())
    })
    .await;
}

/// Returns the member ID from the stream's `member` event.
async fn read_member_id(events: &mut EventReader) -> String {
    loop {
        let block = events.next().await.unwrap();
        if block.event.as_deref() == Some("member") {
            return block.data.unwrap()["member_id"].as_str().unwrap().to_owned();
        }
    }
}

/// Returns the event ID and value of the next record, skipping other events.
async fn next_record(events: &mut EventReader) -> (String, String) {
    loop {
        let block = events.next().await.expect("a record arrives");
        if let (None, Some(data)) = (&block.event, &block.data) {
            return (block.id.unwrap(), data["value"].as_str().unwrap().to_owned());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_share_a_group_and_leave_it_when_they_are_closed() {
    let (cluster, client) = start_one_node("t", 2).await;
    let mut one = EventReader::open(client.get(STREAM)).await;
    let mut two = EventReader::open(client.get(STREAM)).await;
    let first = read_member_id(&mut one).await;
    let second = read_member_id(&mut two).await;
    assert_ne!(first, second);
    eventually("each member has one partition", async || {
        let members = members(&client).await;
        let is_balanced =
            members.iter().all(|member| member["assigned"].as_array().unwrap().len() == 1);
        (members.len() == 2 && is_balanced).then_some(())
    })
    .await;
    client.produce_numbers("t", 2, 0..2).await;
    let seen = BTreeSet::from([next_record(&mut one).await.1, next_record(&mut two).await.1]);
    assert_eq!(seen, BTreeSet::from(["0".to_owned(), "1".to_owned()]));

    // The client can commit with the stream's member ID, if it names the offsets.
    let member = format!("/v1/groups/g/members/{second}");
    let unnamed = client.request(Method::POST, &format!("{member}/offsets"));
    assert_eq!(unnamed.send().await.unwrap().status(), StatusCode::BAD_REQUEST);
    let partition = client.json(&member).await["assigned"][0]["partition"].take();
    let offsets = json!({ "offsets": [{ "topic": "t", "partition": partition, "offset": 1 }] });
    client.call(&format!("POST {member}/offsets"), &offsets).await;
    drop(one);
    eventually("the closed connection's member has left", async || {
        let members = members(&client).await;
        let is_alone = members.len() == 1 && members[0]["member_id"] == second;
        (is_alone && members[0]["assigned"].as_array().unwrap().len() == 2).then_some(())
    })
    .await;
    // The unacknowledged record of the departed member is redelivered.
    assert!(seen.contains(&next_record(&mut two).await.1));
    drop(two);
    wait_for_empty_group(&client).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_with_no_confirmed_delivery_survives_coordinator_failure() {
    let mut cluster = Cluster::start(3).await;
    cluster.client(0).create_topic("t", json!({ "partitions": 1, "replication_factor": 3 })).await;
    // Join a member, so that the group has a coordinator.
    let path = "/v1/groups/g/members";
    let joined =
        cluster.client(0).request(Method::POST, path).json(&json!({})).send().await.unwrap();
    assert_eq!(joined.status(), StatusCode::CREATED);
    let group = cluster.client(0).json("/v1/groups/g").await;
    let coordinator = usize::try_from(group["coordinator"].as_u64().unwrap()).unwrap() - 1;
    let client = cluster.client((coordinator + 1) % 3);
    let mut events = EventReader::open(client.get(STREAM)).await;
    client.produce_numbers("t", 1, 0..3).await;
    for value in ["0", "1", "2"] {
        assert_eq!(next_record(&mut events).await.1, value);
    }
    cluster.stop_node(coordinator).await;
    eventually("writes are accepted again", async || {
        let records = json!({ "records": [{ "partition": 0, "value": "3" }] });
        let request = client.request(Method::POST, "/v1/topics/t/records").json(&records);
        (request.send().await.ok()?.status() == StatusCode::OK).then_some(())
    })
    .await;
    assert_eq!(next_record(&mut events).await.1, "3");
    drop(events);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnecting_with_a_last_event_id_acknowledges_the_records_up_to_it() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce_numbers("t", 1, 0..6).await;
    let mut events = EventReader::open(client.get(STREAM)).await;
    let mut last_id = String::new();
    for expected in 0..3 {
        let (id, value) = next_record(&mut events).await;
        assert_eq!((id.as_str(), value), (&*format!("t/0:{expected}"), expected.to_string()));
        last_id = id;
    }
    drop(events);
    wait_for_empty_group(&client).await;
    let committed = async || {
        let offsets = client.json("/v1/groups/g/offsets?partitions=t:0").await;
        offsets["offsets"][0]["offset"].clone()
    };
    assert_eq!(committed().await, 0, "sent records are not committed");

    let resumed = client.get(STREAM).header("last-event-id", last_id.as_str());
    let mut events = EventReader::open(resumed).await;
    assert_eq!(events.next().await.unwrap().id.as_deref(), Some("t/0:2"));
    assert_eq!(next_record(&mut events).await, ("t/0:3".to_owned(), "3".to_owned()));
    assert_eq!(committed().await, 3);
    drop(events);
    wait_for_empty_group(&client).await;

    // An older event ID does not rewind the group.
    let stale = client.get(&format!("{STREAM}&last_event_id=t/0:0"));
    let mut events = EventReader::open(stale).await;
    assert_eq!(next_record(&mut events).await.1, "3");
    assert_eq!(committed().await, 3);
    drop(events);
    wait_for_empty_group(&client).await;

    // An event ID beyond the end of the log is ignored.
    let out_of_range = client.get(&format!("{STREAM}&last_event_id=t/0:99"));
    let mut events = EventReader::open(out_of_range).await;
    assert_eq!(next_record(&mut events).await.1, "3");
    assert_eq!(committed().await, 3);
    for invalid_id in ["t", "t/0", "0:1", "t/x:1", "t/0:1,t/0:2"] {
        let response = client.get(STREAM).header("last-event-id", invalid_id).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::BAD_REQUEST, "{invalid_id}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_can_auto_commit_records_written_to_the_connection() {
    let (cluster, client) = start_one_node("t", 2).await;
    client.produce_numbers("t", 2, 0..10).await;
    let request = client.get(&format!("{STREAM}&auto_commit=true&client_id=tail"));
    let response = request.header("accept", "application/x-ndjson").send().await.unwrap();
    assert!(header(&response, "member-id").starts_with("tail-"));
    eventually("all records are committed", async || {
        let offsets = client.json("/v1/groups/g/offsets?partitions=t:0,t:1").await;
        let offsets = offsets["offsets"].as_array().unwrap();
        offsets.iter().all(|row| row["offset"] == 5).then_some(())
    })
    .await;
    drop(response);
    wait_for_empty_group(&client).await;
    let limits = Limits { heartbeat: Duration::from_millis(50), ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let mut events = EventReader::open(server.client().get(STREAM)).await;
    let mut comments = 0;
    while comments < 3 {
        let block = events.next().await.unwrap();
        assert!(block.id.is_none(), "no new record is expected: {block:?}");
        comments += u32::from(block.comment.is_some());
    }
    // A node that shuts down sends an end event and removes its members first.
    server.shutdown.cancel();
    let mut last = None;
    while let Some(block) = events.next().await {
        last = Some(block);
    }
    assert_eq!(last.unwrap().data, Some(json!({ "reason": "shutting_down" })));
    server.stop().await;
    wait_for_empty_group(&client).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_stream_continues_after_the_coordinator_node_fails() {
    let mut cluster = Cluster::start(3).await;
    let clients: Vec<Client> = (0..3).map(|index| cluster.client(index)).collect();
    clients[0].create_topic("t", json!({ "partitions": 2, "replication_factor": 3 })).await;
    clients[0].produce_numbers("t", 2, 0..2).await;
    let request = |client: &Client| client.get(STREAM);
    let mut events = EventReader::open(request(&clients[0])).await;
    let mut seen =
        BTreeSet::from([next_record(&mut events).await.1, next_record(&mut events).await.1]);
    let group = clients[0].json("/v1/groups/g").await;
    let coordinator = usize::try_from(group["coordinator"].as_u64().unwrap()).unwrap() - 1;
    let other = (0..3).find(|index| *index != coordinator).unwrap();
    drop(events);
    wait_for_empty_group(&clients[other]).await;

    let mut events = EventReader::open(request(&clients[other])).await;
    seen.insert(next_record(&mut events).await.1);
    cluster.stop_node(coordinator).await;
    eventually("the topic can be written again", async || {
        let body = json!({ "records": [
            { "partition": 0, "value": "2" }, { "partition": 1, "value": "3" }
        ] });
        let request = clients[other].request(Method::POST, "/v1/topics/t/records").json(&body);
        (request.send().await.unwrap().status() == StatusCode::OK).then_some(())
    })
    .await;
    while seen.len() < 4 {
        seen.insert(next_record(&mut events).await.1);
    }
    cluster.stop().await;
}
