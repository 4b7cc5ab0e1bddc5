//! Polled records count as received only once the response has reached the client. If the response
//! is lost, the records are redelivered, and their offsets are not committed.

use crate::harness::broker::{
    Member, committed, coordinator, create_topic, deadline, group, join_request, polled_values,
    produce, topic_partition, topics,
};
use crate::harness::embedded::late::LateCall;
use crate::harness::embedded::{Cluster, eventually, header};
use reqwest::{Method, RequestBuilder, Response};
use serde_json::{Value, json};
use server_broker::{Freshness, JoinGroup};
use server_core::error::ErrorKind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use testbed::{Fault, Link};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The wait time of a long poll.
const LONG_POLL_WAIT: Duration = Duration::from_secs(3);

/// Returns a partition of `t` whose leader is not node `excluded`, and the index of that leader.
async fn partition_led_elsewhere(cluster: &Cluster, excluded: usize) -> (u32, usize) {
    eventually("a partition is led elsewhere", async || {
        for partition in 0..6 {
            let candidate = topic_partition("t", partition);
            let tail = cluster
                .broker(0)
                .replicas()
                .tail(&candidate.topic, candidate.partition, Freshness::Leader)
                .await;
            let leader = usize::try_from(tail.ok()?.leader.0).ok()? - 1;
            if leader != excluded {
                return Some((partition, leader));
            }
        }
        None
    })
    .await
}

/// Starts three nodes whose responses to each other can be dropped, and creates the topic `t`.
async fn start_with_proxies() -> (Cluster, Vec<Link>) {
    let mut cluster = Cluster::prepare(3, |config| {
        // Use long election timeouts so that a busy machine causes no coordinator failover, which
        // would redeliver uncommitted records.
        config.election_min = Duration::from_secs(3);
        config.election_max = Duration::from_secs(5);
    });
    let proxies = cluster.link_peers();
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    cluster.wait_until_ready().await;
    create_topic(cluster.broker(0), "t", 6).await;
    (cluster, proxies)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_with_unconfirmed_delivery_does_not_advance_the_position() {
    let (cluster, proxies) = start_with_proxies().await;
    let session_timeout = Some(Duration::from_mins(2));
    let join = JoinGroup { session_timeout, ..join_request("g", topics(&["t"])) };
    let mut member = Member::join(cluster.broker(0), join).await;
    member.poll_until("all partitions are assigned", |assigned| assigned.len() == 6).await;
    let coordinator = coordinator(&cluster, 0, "g").await;
    let (partition, leader) = partition_led_elsewhere(&cluster, coordinator).await;
    let other = (0..3).find(|node| *node != coordinator && *node != leader).unwrap();
    member.broker = cluster.broker(other).clone();
    // Send no delivery number, like a REST Proxy v2 client, which cannot send one.
    member.received = None;
    let mut poller = member.clone();
    let poll = tokio::spawn(async move { poller.try_poll(LONG_POLL_WAIT).await });
    let leader_broker = cluster.broker(leader);
    eventually("the fetch waits", async || (leader_broker.metrics().fetches > 0).then_some(()))
        .await;
    proxies[coordinator].set(Fault::LoseResponses);
    produce(cluster.broker(leader), &topic_partition("t", partition), &["a"]).await;
    let error = poll.await.unwrap().unwrap_err();
    assert!(error.row().retriable, "{error}");
    proxies[coordinator].set(Fault::None);

    let redelivered = eventually("the record is redelivered", async || {
        member.received = None;
        let records = member.try_poll(Duration::from_secs(1)).await.ok()?;
        (!records.is_empty()).then_some(records)
    })
    .await;
    assert_eq!(polled_values(&redelivered), ["a"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_takes_effect_even_if_its_response_is_lost() {
    const DELETE_GROUP_KIND: u8 = 39;
    let (cluster, late) = LateCall::start_cluster().await;
    create_topic(cluster.broker(0), "t", 1).await;
    Member::join(cluster.broker(0), join_request("g", topics(&["t"]))).await.leave().await;
    let groups = cluster.broker((coordinator(&cluster, 0, "g").await + 1) % 3).groups();
    groups.describe(&group("g")).await.unwrap();

    // A message's header has its kind, followed by its Raft group.
    let id = cluster.broker(0).cluster().metadata().coordinator_of("g").unwrap().1.group;
    late.lose_response(&[&[DELETE_GROUP_KIND][..], &id.get().to_le_bytes()].concat());
    groups.delete(&group("g"), deadline()).await.unwrap();
    late.await_response().await;
    assert_eq!(groups.describe(&group("g")).await.unwrap_err().kind, ErrorKind::UnknownGroup);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_arrives_after_its_retry_was_refused_has_no_effect() {
    const MARKER: &str = "the late commit";
    let (cluster, late) = LateCall::start_cluster().await;
    create_topic(cluster.broker(0), "t", 1).await;
    let session_timeout = Some(Duration::from_mins(2));
    let join = JoinGroup { session_timeout, ..join_request("g", topics(&["t"])) };
    let mut member = Member::join(cluster.broker(0), join).await;
    member.poll_until("the partition is assigned", |assigned| assigned.len() == 1).await;
    let coordinator = coordinator(&cluster, 0, "g").await;
    member.broker = cluster.broker(coordinator).clone();
    let other = cluster.client((coordinator + 1) % 3);
    let body =
        json!({"offsets": [{"topic": "t", "partition": 0, "offset": 0, "metadata": MARKER}]});
    let commit = || other.request(Method::PUT, "/v1/groups/g/offsets").json(&body);
    send_until_status(&[409], commit).await;

    late.hold(MARKER.as_bytes());
    let status = commit().send().await.unwrap().status();
    member.leave().await;
    late.deliver();
    late.await_response().await;
    let view = cluster.client(coordinator).json("/v1/groups/g/offsets").await;
    assert_ne!(view["offsets"][0]["metadata"], MARKER);
    assert_eq!(status, 409);
    cluster.stop().await;
}

/// A group member that uses either the native HTTP API or REST Proxy v2.
struct HttpMember<'a> {
    cluster: &'a Cluster,
    path: String,
    accept: &'static str,
    /// The query parameter that makes a poll wait for records.
    wait_query: &'static str,
    /// The number of the last delivery that the client has received. REST Proxy v2 sends none.
    delivery: Option<AtomicU64>,
}

impl<'a> HttpMember<'a> {
    async fn native(cluster: &'a Cluster, name: &str) -> Self {
        let body = json!({ "topics": ["t"], "member_id": "m", "auto_offset_reset": "earliest" });
        let path = format!("/v1/groups/{name}/members");
        // Status 409 means that an earlier attempt created the member, but its response was lost.
        send_until_status(&[201, 409], || {
            cluster.client(0).request(Method::POST, &path).json(&body)
        })
        .await;
        let path = format!("{path}/m");
        Self {
            cluster,
            path,
            accept: "application/json",
            wait_query: "wait_ms=30000",
            delivery: Some(0.into()),
        }
    }

    async fn v2(cluster: &'a Cluster, name: &str) -> Self {
        const V2: &str = "application/vnd.kafka.v2+json";
        let settings = json!({ "name": "i", "format": "json", "auto.offset.reset": "earliest" });
        let post = |path: &str, body: &Value| cluster.client(0).post(path, V2, body.to_string());
        send_until_status(&[200, 409], || post(&format!("/consumers/{name}"), &settings)).await;
        let path = format!("/consumers/{name}/instances/i");
        let topics = json!({ "topics": ["t"] });
        send_until_status(&[204], || post(&format!("{path}/subscription"), &topics)).await;
        let accept = "application/vnd.kafka.json.v2+json";
        Self { cluster, path, accept, wait_query: "timeout=30000", delivery: None }
    }

    fn confirmation(&self) -> String {
        let number = self.delivery.as_ref().map(|it| it.load(Ordering::Relaxed));
        number.map_or_default(|it| format!("delivery={it}"))
    }

    /// Polls through `node` on a new connection, and returns the record values, or `None` if the
    /// poll failed.
    async fn poll(&self, node: usize) -> Option<Vec<Value>> {
        let path = format!("{}/records?{}", self.path, self.confirmation());
        let response = self
            .cluster
            .client(node)
            .get(&path)
            .header("accept", self.accept)
            .header("connection", "close")
            .send()
            .await
            .unwrap();
        if response.status() != 200 {
            return None;
        }
        let body: Value = response.json().await.ok()?;
        if let Some(delivery) = &self.delivery {
            delivery.store(body["delivery"].as_u64().unwrap(), Ordering::Relaxed);
        }
        let records = body.as_array().or_else(|| body["records"].as_array()).unwrap();
        Some(records.iter().map(|record| record["value"].clone()).collect())
    }

    /// Polls until records arrive, and returns their values.
    async fn next_records(&self, node: usize) -> Vec<Value> {
        eventually("records arrive", async || {
            self.poll(node).await.filter(|values| !values.is_empty())
        })
        .await
    }

    /// Polls, reads only the beginning of the response, and closes the connection.
    async fn poll_and_disconnect(&self, node: usize) {
        let mut stream = TcpStream::connect(self.cluster.address(node)).await.unwrap();
        let request = format!(
            "GET {}/records?{}&{} HTTP/1.1\r\nHost: localhost\r\nAccept: {}\r\n\r\n",
            self.path,
            self.wait_query,
            self.confirmation(),
            self.accept
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut prefix = [0; 1000];
        stream.read_exact(&mut prefix).await.unwrap();
        let prefix = String::from_utf8_lossy(&prefix);
        assert!(prefix.starts_with("HTTP/1.1 200") && prefix.contains("xxxx"), "{prefix}");
    }

    async fn leave(&self, node: usize) {
        send_until_status(&[204, 404], || {
            self.cluster.client(node).request(Method::DELETE, &self.path)
        })
        .await;
    }

    /// Returns the coordinator's Raft term, which is encoded in delivery numbers. This polls, so
    /// call it only when no records are pending.
    async fn term(&self) -> u64 {
        let path = format!("{}/records?{}", self.path, self.confirmation());
        let poll = || self.cluster.client(0).get(&path).header("accept", self.accept);
        let response = send_until_status(&[200], poll).await;
        header(&response, "delivery").parse::<u64>().unwrap() >> 32
    }
}

/// Repeats a request until the response has one of the `expected` statuses.
async fn send_until_status(expected: &[u16], request: impl Fn() -> RequestBuilder) -> Response {
    eventually("the request has an expected status", async || {
        let response = request().send().await.unwrap();
        let status = response.status().as_u16();
        assert!(expected.contains(&status) || status >= 500, "{status}");
        expected.contains(&status).then_some(response)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partially_read_response_is_redelivered() {
    let (cluster, _proxies) = start_with_proxies().await;
    let native = HttpMember::native(&cluster, "native").await;
    let v2 = HttpMember::v2(&cluster, "v2").await;
    for (name, member) in [("native", &native), ("v2", &v2)] {
        eventually("all partitions are assigned", async || {
            let view = cluster.client(0).json(&format!("/v1/groups/{name}")).await;
            member.poll(1).await;
            (view["members"][0]["assigned"].as_array()?.len() == 6).then_some(())
        })
        .await;
    }
    let large_value = "x".repeat(800 << 10);
    produce(cluster.broker(0), &topic_partition("t", 0), &[&json!(large_value).to_string()]).await;
    for (name, member) in [("native", &native), ("v2", &v2)] {
        // Poll both through the node that sent the previous response and through another node,
        // which has to query it.
        for node in [1, 2, 1] {
            member.poll_and_disconnect(node).await;
        }
        assert_eq!(member.next_records(2).await.len(), 1);
        assert_eq!(member.poll(1).await, Some(Vec::new()), "received records are not redelivered");
        assert_eq!(committed(cluster.broker(0), name).await[&("t".to_owned(), 0)], Some(1));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaving_member_commits_only_fully_delivered_records() {
    let (cluster, _proxies) = start_with_proxies().await;
    let large_value = json!("x".repeat(800 << 10)).to_string();
    produce(cluster.broker(0), &topic_partition("t", 3), &[&large_value]).await;
    for (name, node, is_delivered) in
        [("a", 0, true), ("b", 0, false), ("c", 1, true), ("d", 1, false)]
    {
        let member = HttpMember::v2(&cluster, name).await;
        if is_delivered {
            member.next_records(1).await;
        } else {
            // The partition must be in the target assignment first. The member acquires it with its
            // next poll.
            eventually("the target assignment has all partitions", async || {
                let view = cluster.client(0).json(&format!("/v1/groups/{name}")).await;
                let target = view["members"][0]["target"].as_array()?.len();
                (target == 6).then_some(())
            })
            .await;
            member.poll_and_disconnect(1).await;
        }
        member.leave(node).await;
        let stored = committed(cluster.broker(0), name).await;
        assert_eq!(stored[&("t".to_owned(), 3)], Some(is_delivered.into()), "{name}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_delivered_once_whichever_node_is_polled() {
    let (cluster, _proxies) = start_with_proxies().await;
    let members =
        [HttpMember::v2(&cluster, "v2").await, HttpMember::native(&cluster, "native").await];
    let terms = [members[0].term().await, members[1].term().await];
    for (member, term) in members.iter().zip(terms) {
        let partition = topic_partition("t", 0);
        let first = cluster.broker(0).replicas().tail(
            &partition.topic,
            partition.partition,
            Freshness::Leader,
        );
        let first = first.await.unwrap().high_watermark;
        let mut received: Vec<Value> = Vec::new();
        let mut expected: Vec<u64> = (0..first).collect();
        for number in first..first + 30 {
            produce(cluster.broker(0), &topic_partition("t", 0), &[&number.to_string()]).await;
            expected.push(number);
            let node = usize::try_from(number % 3).unwrap();
            while received.last().map(parse_number) != Some(number) {
                // A poll that fails delivers no records.
                received.extend(member.poll(node).await.unwrap_or_default());
            }
        }
        let mut received: Vec<u64> = received.iter().map(parse_number).collect();
        if member.term().await != term {
            // A new coordinator redelivers uncommitted records, so drop the duplicates.
            let mut last = None;
            received.retain(|number| {
                let is_new = last.is_none_or(|last| *number > last);
                last = if is_new { Some(*number) } else { last };
                is_new
            });
        }
        assert_eq!(received, expected);
    }
    cluster.stop().await;
}

/// Parses a record value as a number. The native API returns the value as a string.
fn parse_number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| value.as_str().unwrap().parse().unwrap())
}
