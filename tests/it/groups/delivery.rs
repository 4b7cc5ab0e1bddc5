//! Polled records count as received only once the response has reached the client. If the response is lost, the records
//! are redelivered, and their offsets are not committed.

use crate::consumers::{
    Member, at, committed, create, deadline, group, joining, produce, topics, values,
};
use crate::http::cluster::deaf::Ways;
use crate::http::cluster::{Cluster, eventually, header};
use reqwest::{Method, RequestBuilder, Response};
use serde_json::{Value, json};
use server::broker::{Freshness, JoinGroup};
use server::error::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The wait time of a long poll.
const LONG: Duration = Duration::from_secs(3);

/// Returns the index of the node that coordinates the group.
async fn coordinator(cluster: &Cluster, name: &str) -> usize {
    let view = cluster.broker(0).groups().describe(&group(name)).await.unwrap();
    usize::try_from(view.coordinator).unwrap() - 1
}

/// Returns a partition of `t` whose leader is not node `than`, and the index of that leader.
async fn led_elsewhere(cluster: &Cluster, than: usize) -> (u32, usize) {
    eventually("a partition is led elsewhere", async || {
        for partition in 0..6 {
            let at = at("t", partition);
            let tail =
                cluster.broker(0).replicas().tail(&at.topic, at.partition, Freshness::Leader).await;
            let leader = usize::try_from(tail.ok()?.leader.0).ok()? - 1;
            if leader != than {
                return Some((partition, leader));
            }
        }
        None
    })
    .await
}

/// Starts three nodes whose responses to each other can be dropped, and creates the topic `t`.
async fn cluster() -> (Cluster, Ways) {
    let mut cluster = Cluster::prepare(3, |config| {
        // Use long election timeouts so that a busy machine causes no coordinator failover, which would redeliver
        // uncommitted records.
        config.election_min = Duration::from_secs(3);
        config.election_max = Duration::from_secs(5);
    });
    let ways = Ways::between(&mut cluster).await;
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    cluster.until_ready().await;
    create(cluster.broker(0), "t", 6).await;
    (cluster, ways)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_with_unconfirmed_delivery_does_not_advance_the_position() {
    let (cluster, ways) = cluster().await;
    let session_timeout = Some(Duration::from_mins(2));
    let join = JoinGroup { session_timeout, ..joining("g", topics(&["t"])) };
    let mut member = Member::join(cluster.broker(0), join).await;
    member.poll_until("all partitions are assigned", |has| has.len() == 6).await;
    let coordinator = coordinator(&cluster, "g").await;
    let (partition, leader) = led_elsewhere(&cluster, coordinator).await;
    let other = (0..3).find(|node| *node != coordinator && *node != leader).unwrap();
    member.broker = cluster.broker(other).clone();
    // Send no delivery number, like a REST Proxy v2 client, which cannot send one.
    member.received = None;
    let mut waiting = member.clone();
    let poll = tokio::spawn(async move { waiting.try_poll(LONG).await });
    let at_leader = cluster.broker(leader);
    eventually("the fetch waits", async || (at_leader.metrics().fetches > 0).then_some(())).await;
    ways.lose_answers_of(coordinator);
    produce(cluster.broker(leader), &at("t", partition), &["a"]).await;
    let error = poll.await.unwrap().unwrap_err();
    assert!(error.row().retriable, "{error}");
    ways.heal(coordinator);

    let again = eventually("the record is redelivered", async || {
        member.received = None;
        let given = member.try_poll(Duration::from_secs(1)).await.ok()?;
        (!given.is_empty()).then_some(given)
    })
    .await;
    assert_eq!(values(&again), ["a"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_takes_effect_even_if_its_response_is_lost() {
    let (cluster, ways) = cluster().await;
    Member::join(cluster.broker(0), joining("g", topics(&["t"]))).await.leave().await;
    let coordinator = coordinator(&cluster, "g").await;
    let other = cluster.broker((coordinator + 1) % 3).clone();
    ways.lose_answers_of(coordinator);
    let deleting =
        tokio::spawn(async move { other.groups().delete(&group("g"), deadline()).await });
    let there = cluster.broker(coordinator).groups();
    eventually("the group is gone", async || {
        let error = there.describe(&group("g")).await.err()?;
        (error.kind == ErrorKind::UnknownGroup).then_some(())
    })
    .await;
    ways.heal(coordinator);
    deleting.await.unwrap().unwrap();
    cluster.stop().await;
}

/// A group member that uses either the native HTTP API or REST Proxy v2.
struct Http<'a> {
    cluster: &'a Cluster,
    path: String,
    /// The member's path in the native API.
    native: String,
    accept: &'static str,
    /// The query parameter that makes a poll wait for records.
    wait: &'static str,
}

impl<'a> Http<'a> {
    async fn native(cluster: &'a Cluster, name: &str) -> Self {
        let wanted = json!({ "topics": ["t"], "member_id": "m", "auto_offset_reset": "earliest" });
        let path = format!("/v1/groups/{name}/members");
        // Status 409 means that an earlier attempt created the member, but its response was lost.
        done(&[201, 409], || cluster.client(0).ask(Method::POST, &path).json(&wanted)).await;
        let path = format!("{path}/m");
        let native = path.clone();
        Self { cluster, path, native, accept: "application/json", wait: "wait_ms=30000" }
    }

    async fn v2(cluster: &'a Cluster, name: &str) -> Self {
        const V2: &str = "application/vnd.kafka.v2+json";
        let wanted = json!({ "name": "i", "format": "json", "auto.offset.reset": "earliest" });
        let post = |path: &str, body: &Value| cluster.client(0).post(path, V2, body.to_string());
        done(&[200, 409], || post(&format!("/consumers/{name}"), &wanted)).await;
        let path = format!("/consumers/{name}/instances/i");
        let topics = json!({ "topics": ["t"] });
        done(&[204], || post(&format!("{path}/subscription"), &topics)).await;
        let native = format!("/v1/groups/{name}/members/i");
        let accept = "application/vnd.kafka.json.v2+json";
        Self { cluster, path, native, accept, wait: "timeout=30000" }
    }

    /// Polls through `node` on a new connection, and returns the record values, or `None` if the poll failed.
    async fn poll(&self, node: usize) -> Option<Vec<Value>> {
        let path = format!("{}/records", self.path);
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
        let records = body.as_array().or_else(|| body["records"].as_array()).unwrap();
        Some(records.iter().map(|record| record["value"].clone()).collect())
    }

    /// Polls until records arrive, and returns their values.
    async fn next(&self, node: usize) -> Vec<Value> {
        eventually("records arrive", async || {
            self.poll(node).await.filter(|values| !values.is_empty())
        })
        .await
    }

    /// Polls, reads only the beginning of the response, and closes the connection.
    async fn poll_half(&self, node: usize) {
        let mut stream = TcpStream::connect(self.cluster.address(node)).await.unwrap();
        let request = format!(
            "GET {}/records?{} HTTP/1.1\r\nHost: localhost\r\nAccept: {}\r\n\r\n",
            self.path, self.wait, self.accept
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut beginning = [0; 1000];
        stream.read_exact(&mut beginning).await.unwrap();
        let beginning = String::from_utf8_lossy(&beginning);
        assert!(beginning.starts_with("HTTP/1.1 200") && beginning.contains("xxxx"), "{beginning}");
    }

    async fn leave(&self, node: usize) {
        done(&[204, 404], || self.cluster.client(node).ask(Method::DELETE, &self.path)).await;
    }

    /// Returns the coordinator's Raft term, which is encoded in delivery numbers. This polls, so call it only when no
    /// records are pending.
    async fn term(&self) -> u64 {
        let path = format!("{}/records", self.native);
        let response = done(&[200], || self.cluster.client(0).get(&path)).await;
        header(&response, "delivery").parse::<u64>().unwrap() >> 32
    }
}

/// Repeats a request until the response has one of the `expected` statuses.
async fn done(expected: &[u16], ask: impl Fn() -> RequestBuilder) -> Response {
    eventually("the request has an expected status", async || {
        let response = ask().send().await.unwrap();
        let status = response.status().as_u16();
        assert!(expected.contains(&status) || status >= 500, "{status}");
        expected.contains(&status).then_some(response)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partially_read_response_is_redelivered() {
    let (cluster, _ways) = cluster().await;
    let native = Http::native(&cluster, "native").await;
    let v2 = Http::v2(&cluster, "v2").await;
    for (name, member) in [("native", &native), ("v2", &v2)] {
        eventually("all partitions are assigned", async || {
            let view = cluster.client(0).json(&format!("/v1/groups/{name}")).await;
            member.poll(1).await;
            (view["members"][0]["assigned"].as_array()?.len() == 6).then_some(())
        })
        .await;
    }
    let long = "x".repeat(800 << 10);
    produce(cluster.broker(0), &at("t", 0), &[&json!(long).to_string()]).await;
    for (name, member) in [("native", &native), ("v2", &v2)] {
        // Poll both through the node that sent the previous response and through another node, which has to query it.
        for node in [1, 2, 1] {
            member.poll_half(node).await;
        }
        assert_eq!(member.next(2).await.len(), 1);
        assert_eq!(member.poll(1).await, Some(Vec::new()), "received records are not redelivered");
        assert_eq!(committed(cluster.broker(0), name).await[&("t".to_owned(), 0)], Some(1));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaving_member_commits_only_fully_delivered_records() {
    let (cluster, _ways) = cluster().await;
    let long = json!("x".repeat(800 << 10)).to_string();
    produce(cluster.broker(0), &at("t", 3), &[&long]).await;
    for (name, node, arrives) in [("a", 0, true), ("b", 0, false), ("c", 1, true), ("d", 1, false)]
    {
        let member = Http::v2(&cluster, name).await;
        if arrives {
            member.next(1).await;
        } else {
            // The partition must be in the target assignment first. The member acquires it with its next poll.
            eventually("the target assignment has all partitions", async || {
                let view = cluster.client(0).json(&format!("/v1/groups/{name}")).await;
                let target = view["members"][0]["target"].as_array()?.len();
                (target == 6).then_some(())
            })
            .await;
            member.poll_half(1).await;
        }
        member.leave(node).await;
        let stored = committed(cluster.broker(0), name).await;
        let expected = arrives.then_some(Some(1));
        assert_eq!(stored.get(&("t".to_owned(), 3)).copied(), expected, "{name}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_delivered_once_whichever_node_is_polled() {
    let (cluster, _ways) = cluster().await;
    let members = [Http::v2(&cluster, "v2").await, Http::native(&cluster, "native").await];
    let terms = [members[0].term().await, members[1].term().await];
    for (member, term) in members.iter().zip(terms) {
        let place = at("t", 0);
        let first =
            cluster.broker(0).replicas().tail(&place.topic, place.partition, Freshness::Leader);
        let first = first.await.unwrap().high_watermark;
        let mut given: Vec<Value> = Vec::new();
        let mut expected: Vec<u64> = (0..first).collect();
        for number in first..first + 30 {
            produce(cluster.broker(0), &at("t", 0), &[&number.to_string()]).await;
            expected.push(number);
            let node = usize::try_from(number % 3).unwrap();
            while given.last().map(number_of) != Some(number) {
                // A poll that fails delivers no records.
                given.extend(member.poll(node).await.unwrap_or_default());
            }
        }
        let mut given: Vec<u64> = given.iter().map(number_of).collect();
        if member.term().await != term {
            // A new coordinator redelivers uncommitted records, so drop the duplicates.
            let mut last = None;
            given.retain(|number| {
                let is_new = last.is_none_or(|last| *number > last);
                last = if is_new { Some(*number) } else { last };
                is_new
            });
        }
        assert_eq!(given, expected);
    }
    cluster.stop().await;
}

/// Parses a record value as a number. The native API returns the value as a string.
fn number_of(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| value.as_str().unwrap().parse().unwrap())
}
