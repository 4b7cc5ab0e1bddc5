//! A position in a deleted topic does not apply to the next topic of that name.

use crate::harness::embedded::events::{EVENTS, EventBlock, EventReader};
use crate::harness::embedded::{Client, DEADLINE, eventually, header, start_one_node};
use crate::harness::http::{Poller, send, values};
use client::Consumer;
use client::consumer::StartPosition;
use serde_json::{Value, json};

const PARTITION: &str = "/v1/topics/t/partitions/0/records";
const GROUP_STREAM: &str = "/v1/groups/g/records?topics=t";
const RESETS: &str = "auto_offset_reset=earliest";

/// Replaces the topic by one with `count` records, whose values start at 100.
async fn recreate(client: &Client, count: u64) {
    client.call("DELETE /v1/topics/t?accept_loss=true", &Value::Null).await;
    client.create_topic("t", json!({ "partitions": 1 })).await;
    client.produce_numbers("t", 1, 100..100 + count).await;
}

/// Returns the event of the `count`th record after the event with `id`.
async fn read_after(client: &Client, path: &str, id: &str, count: usize) -> (String, Value) {
    let mut events = EventReader::open(client.get(path).header("last-event-id", id)).await;
    let mut records = Vec::new();
    while records.len() < count {
        if let EventBlock { event: None, data: Some(data), full_id, .. } =
            events.next().await.unwrap()
        {
            records.push((full_id.unwrap(), data["value"].clone()));
        }
    }
    records.pop().unwrap()
}

async fn resume_status(client: &Client, path: &str, id: &str) -> u16 {
    let request = client.get(path).header("accept", EVENTS).header("last-event-id", id);
    request.send().await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_stream_fails_or_starts_again() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce_numbers("t", 1, 0..5).await;
    for path in [&format!("{PARTITION}?offset=0"), "/v1/topics/t/records?offset=0", GROUP_STREAM] {
        let resetting = format!("{path}&{RESETS}");
        let (id, _) = read_after(&client, &resetting, "", 5).await;
        recreate(&client, 8).await;
        assert_eq!(resume_status(&client, path, &id).await, 404, "{path}");
        assert_eq!(read_after(&client, &resetting, &id, 1).await.1, "100", "{path}");
    }

    let (id, _) = read_after(&client, PARTITION, "", 1).await;
    client
        .call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", &json!({ "offset": 4 }))
        .await;
    assert_eq!(resume_status(&client, PARTITION, &id).await, 416);
    let mut events =
        EventReader::open(client.get(&format!("{PARTITION}?{RESETS}&last_event_id={id}"))).await;
    events.next().await;
    let notice = json!({ "reason": "out_of_range", "partition": 0, "from": 1, "to": 4 });
    assert_eq!(events.next().await.unwrap().data, Some(notice));
    assert_eq!(events.next_record().await.1, "104");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_id_is_short_and_covers_partitions_that_are_added_later() {
    let (cluster, client) = start_one_node("t", 20).await;
    client.produce_numbers("t", 20, 0..400).await;
    let (id, _) = read_after(&client, "/v1/topics/t/records", "", 400).await;
    assert!(id.len() < 40, "{id}");
    client.call("PATCH /v1/topics/t", &json!({ "partitions": 21 })).await;
    client.produce_records("t", &[json!({ "partition": 20, "value": "new" })]).await;
    assert_eq!(read_after(&client, "/v1/topics/t/records?offset=latest", &id, 1).await.1, "new");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_event_id_does_not_undo_a_reset() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce_numbers("t", 1, 0..6).await;
    let path = format!("{GROUP_STREAM}&{RESETS}");
    let mut id = String::new();
    for expected in ["0", "1", "2"] {
        let value;
        (id, value) = read_after(&client, &path, &id, 1).await;
        assert_eq!(value, expected);
    }
    // From the second round on, the reset does not even change the committed offset.
    for deletes_group in [false, false, true] {
        let when_empty = async |line: &str, body: Value| {
            eventually("the group is empty", async || {
                let response = client.line(line, &body).send().await.unwrap();
                response.status().is_success().then_some(())
            })
            .await;
        };
        if deletes_group {
            when_empty("DELETE /v1/groups/g?accept_loss=true", Value::Null).await;
        }
        when_empty("POST /v1/groups/g/reset", json!({ "to": "earliest", "topics": ["t"] })).await;
        let value;
        (id, value) = read_after(&client, &path, &id, 1).await;
        assert_eq!(value, "0", "the reset was undone");
    }
    assert_eq!(read_after(&client, &path, &id, 1).await.1, "1");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_with_offsets_of_the_old_topic_are_refused() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce_numbers("t", 1, 0..5).await;
    let head = client.line("HEAD /v1/topics/t/partitions/0", &Value::Null).send().await.unwrap();
    let (etag, id) = (header(&head, "etag"), header(&head, "topic-id"));
    let member = json!({ "topics": ["t"], "member_id": "m", "auto_offset_reset": "earliest" });
    client.call("POST /v1/groups/g/members", &member).await;
    let poller = Poller::new("/v1/groups/g/members/m");
    let poll = async || poller.poll(&client, "wait_ms=30000").await;
    assert_eq!(poll().await["partitions"][0]["topic_id"], id);
    recreate(&client, 5).await;
    client.call("PUT /v1/queues/q", &json!({ "topics": ["t"] })).await;

    let plain = json!([{ "topic": "t", "partition": 0, "offset": 4 }]);
    let bound = json!([{ "topic": "t", "partition": 0, "offset": 4, "topic_id": id }]);
    for (line, body) in [
        (&*format!("GET {PARTITION}?offset=4&topic_id={id}"), Value::Null),
        (&format!("GET /v1/topics/t/records?topic_id={id}"), Value::Null),
        ("POST /v1/topics/t/partitions/0/trim", json!({ "offset": 4, "topic_id": id })),
        ("PUT /v1/groups/other/offsets", json!({ "offsets": bound })),
        ("POST /v1/transactions", json!({ "group": "other", "offsets": bound })),
        ("POST /v1/groups/g/members/m/offsets", json!({ "offsets": plain })),
        ("POST /v1/transactions", json!({ "group": "g", "member_id": "m", "offsets": plain })),
        ("POST /v1/groups/g/members/m/positions", json!({ "positions": bound })),
        ("POST /v1/queues/q/scheduled/cancel", json!({ "jobs": bound })),
    ] {
        let (status, error) = send(client.line(line, &body)).await;
        assert!(status == 404 && error.to_string().contains("recreated"), "{line}: {error}");
    }
    assert_eq!(values(&poll().await)[0], "100");
    for (query, tag, status) in
        [(&*format!("topic_id={id}"), "\"4\"", 404), ("", &etag, 404), ("", "\"4\"", 200)]
    {
        let append = client.post(&format!("{PARTITION}?{query}"), "application/octet-stream", "v");
        assert_eq!(send(append.header("if-match", tag)).await.0, status);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_consumer_neither_reads_nor_commits_in_the_new_topic() {
    let (cluster, client) = start_one_node("t", 1).await;
    for number in 0..5 {
        client.produce_numbers("t", 1, number..number + 1).await;
    }
    // With pages of one batch, the consumer has no fetch in flight while it is not polled.
    let builder = Consumer::builder([cluster.address(0).to_string()]).fetch_bytes(1);
    let mut consumer = builder.group("g").manual_commit().build().unwrap();
    consumer.assign_topic("t", StartPosition::Earliest).await.unwrap();
    let at = consumer.next().await.unwrap().at;
    recreate(&client, 8).await;

    while let Ok(records) = consumer.poll(DEADLINE).await {
        assert!(
            !records.is_empty() && records.iter().all(|it| it.text().len() == 1),
            "{records:?}"
        );
    }
    assert!(consumer.commit().await.unwrap_err().to_string().contains("recreated"));
    consumer.seek(&at, StartPosition::Earliest).unwrap();
    assert_eq!(consumer.next().await.unwrap().text(), "100");
    consumer.commit().await.unwrap();
    cluster.stop().await;
}
