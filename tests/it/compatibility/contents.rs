//! Fills a cluster with everything that its release can store, and reads it back.

use super::deployment::Deployment;
use super::unfinished::{self, UNSETTLED};
use crate::harness::eventually;
use reqwest::{Method, RequestBuilder};
use serde_json::{Map, Value, json};

/// The password of the user `alice`.
pub const PASSWORD: &str = "the password of a fixture";
/// The longest session. Every group keeps a member, because a group without members expires as the
/// fixture ages.
pub const SESSION_MS: u32 = 3_600_000;

/// Creates topics, records, groups, settings and users. Returns the generated values that a client
/// would keep.
pub async fn fill(deployment: &Deployment) -> Value {
    create_topics(deployment).await;
    let producer = deployment.call(Method::POST, "/v1/producers", &json!({})).await;
    let mut client_state = json!({ "producer_id": producer["producer_id"] });
    for request in idempotent_requests(deployment, &client_state) {
        deployment.send(request).await;
    }
    produce_samples(deployment).await;
    join_groups(deployment).await;
    if has_queues(deployment).await {
        client_state["receipt"] = unfinished::leave_work(deployment).await;
    }
    if deployment.is_secure() {
        client_state["token"] = create_admin_state(deployment).await;
    }
    client_state
}

/// Returns whether the cluster's feature level includes transactions and queues.
async fn has_queues(deployment: &Deployment) -> bool {
    let level = deployment.get("/v1/cluster").await["feature_level"].as_u64();
    level >= Some(3)
}

/// Returns two requests that must be stored once, however often they are sent.
pub fn idempotent_requests(deployment: &Deployment, client_state: &Value) -> [RequestBuilder; 2] {
    let request = |topic: &str, value: &str| {
        let path = format!("/v1/topics/{topic}/partitions/0/records");
        deployment.request(Method::POST, &path).json(&json!({ "records": [{ "value": value }] }))
    };
    // The first record is trimmed later, so its producer's state survives only in a checkpoint or a
    // trim entry.
    let sequenced = request("trimmed", "numbered")
        .header("producer-id", client_state["producer_id"].to_string())
        .header("producer-seq", 0);
    [sequenced, request("orders", "named").header("idempotency-key", "order-17")]
}

pub async fn append(deployment: &Deployment, target: &str, records: Value) -> Value {
    let path = format!("/v1/topics/{target}");
    deployment.call(Method::POST, &path, &json!({ "records": records })).await
}

/// Returns the settings of a topic that is compacted whenever a segment is sealed, and keeps its
/// tombstones.
pub fn compacted_config() -> Value {
    json!({
        "cleanup.policy": "compact", "segment.bytes": "65536", "min.cleanable.dirty.ratio": "0",
        "delete.retention.ms": "3000000000000",
    })
}

/// Creates a topic with one partition, whose records do not expire as the fixture ages.
pub async fn create_retained_topic(deployment: &Deployment, name: &str, mut config: Value) {
    config["retention.ms"] = json!("-1");
    let factor = deployment.cluster.nodes.len();
    let topic = json!({ "partitions": 1, "replication_factor": factor, "config": config });
    deployment.call(Method::PUT, &format!("/v1/topics/{name}"), &topic).await;
}

/// Returns one record, two of which fill a segment.
pub fn large_record(number: u32) -> Value {
    json!([{ "key": format!("large-{number}"), "value": "x".repeat(40_000) }])
}

/// Waits until compaction has removed the records with the value `old`.
pub async fn await_compaction(deployment: &Deployment, topic: &str) {
    eventually("the overwritten records are compacted away", async || {
        let records = read_partition(deployment, topic, 0).await;
        records.iter().all(|record| record["value"] != "old").then_some(())
    })
    .await;
}

async fn create_topics(deployment: &Deployment) {
    let log_append_time =
        json!({ "message.timestamp.type": "LogAppendTime", "compression.type": "zstd" });
    let topics = [
        ("orders", json!({ "max.message.bytes": "500000" })),
        ("compacted", compacted_config()),
        ("trimmed", json!({ "segment.bytes": "65536" })),
        ("stamped", log_append_time),
        ("deleted", json!({})),
    ];
    for (name, config) in topics {
        create_retained_topic(deployment, name, config).await;
    }
    deployment.call(Method::PATCH, "/v1/topics/orders", &json!({ "partitions": 2 })).await;
    deployment.run_json("topic alter orders --set flush.messages=77").await;
    deployment.send(deployment.request(Method::DELETE, "/v1/topics/deleted")).await;
}

async fn produce_samples(deployment: &Deployment) {
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let headers = json!([
            { "name": "codec", "value": codec }, { "name": "codec" },
            { "name": "bytes", "value": "/w==", "encoding": "base64" },
        ]);
        let records = json!([
            { "key": codec, "value": "grüße", "timestamp": 1_700_000_000_000_u64, "headers": headers },
            { "key": "null", "value": null },
        ]);
        append(deployment, &format!("orders/partitions/1/records?compression={codec}"), records)
            .await;
    }
    append(deployment, "stamped/records", json!([{ "value": { "n": 1 } }])).await;

    let large = large_record;
    let first = json!([
        { "key": "changed", "value": "old" }, { "key": "deleted", "value": "old" }, { "key": "kept", "value": "only" },
    ]);
    let second = json!([{ "key": "changed", "value": "new" }, { "key": "deleted", "value": null }]);
    for records in [first, second, large(1), large(2), large(3), large(4)] {
        append(deployment, "compacted/records", records).await;
    }
    await_compaction(deployment, "compacted").await;

    for records in [large(1), large(2), large(3), json!([{ "value": "cut" }, { "value": "kept" }])]
    {
        append(deployment, "trimmed/records", records).await;
    }
    let path = "/v1/topics/trimmed/partitions/0/trim";
    deployment.call(Method::POST, path, &json!({ "offset": 5 })).await;
}

async fn join_groups(deployment: &Deployment) {
    let offsets = json!({ "offsets": [
        { "topic": "orders", "partition": 0, "offset": 1 },
        { "topic": "orders", "partition": 1, "offset": 4, "metadata": "a note" },
    ]});
    deployment.call(Method::PUT, "/v1/groups/billing/offsets", &offsets).await;
    join_group(deployment, "billing", "orders", 2).await;
    if deployment.binary.has_flag("--kafka") {
        join_classic_group(deployment).await;
    }
}

/// Adds the member `m1` to a group, and waits until it owns all partitions of the topic.
pub async fn join_group(deployment: &Deployment, group: &str, topic: &str, partitions: usize) {
    let member = json!({
        "member_id": "m1", "instance_id": "host-1", "topics": [topic], "session_timeout_ms": SESSION_MS,
        "auto_commit": false,
    });
    deployment.call(Method::POST, &format!("/v1/groups/{group}/members"), &member).await;
    let path = &format!("/v1/groups/{group}/members/m1/heartbeat");
    eventually("the member owns its partitions", async || {
        let generation = deployment.call(Method::POST, path, &json!({})).await["generation"].take();
        let acknowledgement = json!({ "generation": generation });
        let assignment = deployment.call(Method::POST, path, &acknowledgement).await;
        (assignment["assigned"].as_array()?.len() == partitions).then_some(())
    })
    .await;
}

/// Leaves a static member of the classic protocol and its offsets behind.
async fn join_classic_group(deployment: &Deployment) {
    let mut kcat = std::process::Command::new("kcat");
    kcat.args(["-b", &deployment.cluster.nodes[0].kafka, "-G", "classic", "-e"]);
    for setting in [
        "auto.offset.reset=earliest",
        "group.instance.id=host-2",
        "session.timeout.ms=1800000",
        "max.poll.interval.ms=1800000",
    ] {
        kcat.args(["-X", setting]);
    }
    let output = tokio::task::spawn_blocking(move || kcat.arg("orders").output()).await.unwrap();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "kcat: {output:?}");
}

/// Creates users, ACLs, quotas and a cluster setting. Returns the result of creating a token.
async fn create_admin_state(deployment: &Deployment) -> Value {
    let password = deployment.file("password");
    std::fs::write(&password, PASSWORD).unwrap();
    for line in [
        &format!("user create alice --password-file {password} --roles support"),
        "user create bob --admin",
        "user create carol",
        "user delete carol",
        "acl allow role:support read --topic order*",
        "acl allow alice read --group billing",
        "acl deny * write --topic orders --host 10.1.0.0/16",
        "quota set --user alice --produce 2000000 --fetch 3000000",
        "quota set --ip * --connection-creation-rate 500",
        "config set move-bytes-per-second 1000000",
    ] {
        deployment.run_json(line).await;
    }
    deployment.run_json("token create alice import").await
}

/// Writes enough commands to seal a segment of the metadata and of both coordinators, so that they
/// take checkpoints.
pub async fn force_checkpoints(deployment: &Deployment) {
    let topic = "c".repeat(249);
    let path = format!("/v1/topics/{topic}");
    deployment.call(Method::PUT, &path, &json!({ "partitions": 1 })).await;
    for round in 0..400 {
        let change = json!({ "flush.messages": (round % 2 + 1).to_string() });
        deployment.call(Method::PATCH, &format!("{path}/config"), &change).await;
    }
    let offset =
        json!({ "topic": topic, "partition": 0, "offset": 0, "metadata": "m".repeat(4000) });
    for group in ["a", "b", "c", "d"] {
        for _ in 0..36 {
            let path = format!("/v1/groups/{group}/offsets");
            deployment.call(Method::PUT, &path, &json!({ "offsets": [offset] })).await;
        }
        deployment.send(deployment.request(Method::DELETE, &format!("/v1/groups/{group}"))).await;
    }
    deployment.send(deployment.request(Method::DELETE, &path)).await;
}

/// Reads everything that the cluster stores, without the values that a restart may change.
pub async fn read_contents(deployment: &Deployment) -> Value {
    let mut topics = Map::new();
    let mut groups = Map::new();
    for topic in elements(&deployment.run_json("topic list").await)
        .filter(|topic| topic["name"] != UNSETTLED)
    {
        let name = topic["name"].as_str().unwrap();
        topics.insert(name.to_owned(), read_topic(deployment, name).await);
    }
    let listed = deployment.get("/v1/groups").await;
    for group in elements(&listed["groups"]).filter(|group| group["group"] != UNSETTLED) {
        let name = group["group"].as_str().unwrap();
        let view = deployment.get(&format!("/v1/groups/{name}")).await;
        let fields = ["member_id", "instance_id", "topics", "assigned", "session_timeout_ms"];
        let members: Vec<Value> =
            elements(&view["members"]).map(|member| pick(member, &fields)).collect();
        let offsets = deployment.get(&format!("/v1/groups/{name}/offsets")).await["offsets"].take();
        groups.insert(name.to_owned(), json!({ "members": members, "offsets": offsets }));
    }
    let id = deployment.get("/v1/cluster").await["cluster_id"].take();
    let mut contents = json!({
        "cluster_id": id,
        "topics": topics.into_iter().collect::<Vec<_>>(),
        "groups": groups.into_iter().collect::<Vec<_>>(),
    });
    if has_queues(deployment).await {
        contents["queues"] = read_queues(deployment).await;
    }
    if deployment.is_secure() {
        for kind in ["user", "token", "acl", "quota"] {
            contents[kind] = deployment.run_json(&format!("{kind} list")).await;
        }
        let settings = deployment.run_json("config list").await;
        let is_set = |it: &&Value| it["name"] == "move-bytes-per-second";
        contents["config"] =
            elements(&settings).filter(is_set).map(|setting| setting["value"].clone()).collect();
    }
    contents
}

async fn read_queues(deployment: &Deployment) -> Value {
    let listed = eventually("every partition of the queues has a leader", async || {
        let listed = deployment.get("/v1/queues").await;
        let is_available =
            elements(&listed["queues"]).all(|queue| queue["unavailable_partitions"] == 0);
        is_available.then_some(listed)
    });
    let stored = |summary: &Value| {
        let mut queue = pick(summary, &["name", "topics", "config"]);
        queue["counts"] = pick(&summary["counts"], &["dead", "dead_total", "acknowledged_total"]);
        queue
    };
    elements(&listed.await["queues"]).map(stored).collect()
}

async fn read_topic(deployment: &Deployment, name: &str) -> Value {
    let view = eventually("every partition has a leader", async || {
        let view = deployment.get(&format!("/v1/topics/{name}")).await;
        let has_leaders =
            elements(&view["partitions"]).all(|partition| partition["leader"].is_u64());
        has_leaders.then_some(view)
    });
    let view = view.await;
    let overrides = elements(&view["config"]).filter(|setting| setting["is_default"] == false);
    let config: Vec<Value> = overrides.map(|it| pick(it, &["name", "value"])).collect();
    let mut partitions = Vec::new();
    for (index, partition) in elements(&view["partitions"]).enumerate() {
        let mut partition = pick(partition, &["replicas", "log_start_offset", "high_watermark"]);
        partition["records"] = read_partition(deployment, name, index).await.into();
        partitions.push(partition);
    }
    json!({ "id": view["id"], "config": config, "partitions": partitions })
}

/// Returns all records of a partition. A long value is replaced by its length and checksum.
pub async fn read_partition(deployment: &Deployment, topic: &str, partition: usize) -> Vec<Value> {
    let mut records = Vec::new();
    let mut from = "earliest".to_owned();
    loop {
        let path = format!("/v1/topics/{topic}/partitions/{partition}/records");
        let page = deployment.get(&format!("{path}?offset={from}&read=linearizable")).await;
        for mut record in elements(&page["records"]).cloned() {
            if let Some(long) = record["value"].as_str().filter(|value| value.len() > 100) {
                record["value"] =
                    json!({ "bytes": long.len(), "crc": crc32c::crc32c(long.as_bytes()) });
            }
            records.push(record);
        }
        if page["next_offset"].as_u64().unwrap() >= page["high_watermark"].as_u64().unwrap() {
            return records;
        }
        from = page["next_offset"].to_string();
    }
}

fn elements(array: &Value) -> std::slice::Iter<'_, Value> {
    array.as_array().unwrap_or_else(|| panic!("not an array: {array}")).iter()
}

fn pick(object: &Value, fields: &[&str]) -> Value {
    fields.iter().filter_map(|field| Some((*field, object.get(field)?.clone()))).collect()
}
