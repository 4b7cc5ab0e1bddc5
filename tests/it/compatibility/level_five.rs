//! What feature levels 4 and 5 add to a fixture: scheduled jobs, schemas, packs and tiered objects.

use super::contents::{append, create_retained_topic};
use super::deployment::{Deployment, TIER_DIR};
use super::unfinished::{receive, seal_segments};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::harness::records::now_ms;
use crate::kafka::transactions::session::{COMMITTED, Session, UNCOMMITTED};
use reqwest::Method;
use serde_json::{Value, json};

pub const YEAR_MS: i64 = 365 * 24 * 3_600_000;
/// The topics whose transactions are repacked. The second is then tiered.
const REPACKED: [&str; 2] = ["packed", "tiered"];
/// The value of each transaction in these topics.
const TRANSACTIONS: [&str; 6] = ["a", "b", ABORTED, "c", "d", "e"];
const ABORTED: &str = "aborted";
const VERSIONS: &str = "/subjects/typed-value/versions";

/// Leaves a job that its queue has found to be due in a year, and returns that time.
pub async fn schedule_jobs(deployment: &Deployment) -> i64 {
    create_retained_topic(deployment, "reminders", json!({ "segment.bytes": "65536" })).await;
    let due_ms = now_ms() + YEAR_MS;
    let jobs = json!([{ "value": "next year", "deliver_at": due_ms }, { "value": "now" }]);
    append(deployment, "reminders/records", jobs).await;
    deployment.call(Method::PUT, "/v1/queues/calendar", &json!({ "topics": ["reminders"] })).await;
    let job = receive(deployment, "calendar").await;
    assert_eq!(job["value"], "now");
    let receipts = json!({ "receipts": [job["receipt"]] });
    deployment.call(Method::POST, "/v1/queues/calendar/ack", &receipts).await;
    seal_segments(deployment, "reminders").await;
    due_ms
}

/// Checks that the scheduled job still waits, or is delivered if the fixture is a year old.
pub async fn check_schedule(deployment: &Deployment, due_ms: i64) {
    eventually("the job waits or is delivered", async || {
        let request = json!({ "max": 10 });
        let response = deployment.call(Method::POST, "/v1/queues/calendar/receive", &request).await;
        if response["records"].as_array()?.iter().any(|job| job["value"] == "next year") {
            assert!(now_ms() >= due_ms, "the job is delivered early");
            return Some(());
        }
        let counts = deployment.get("/v1/queues/calendar").await["counts"].take();
        (counts["delayed"] == 1 && now_ms() < due_ms).then_some(())
    })
    .await;
}

/// Returns the registration of an Avro record with these fields, which all have defaults.
pub fn avro_schema(fields: &[&str]) -> Value {
    let field = |name| json!({ "name": name, "type": "int", "default": 0 });
    let fields: Vec<Value> = fields.iter().map(field).collect();
    json!({ "schema": json!({ "type": "record", "name": "Order", "fields": fields }).to_string() })
}

/// Registers two versions, deletes the first, and writes a record with the second. Returns the
/// registry's description of that version.
pub async fn register_schemas(deployment: &Deployment) -> Value {
    deployment.call(Method::POST, VERSIONS, &avro_schema(&[])).await;
    deployment.call(Method::POST, VERSIONS, &avro_schema(&["cents"])).await;
    deployment.send(deployment.request(Method::DELETE, &format!("{VERSIONS}/1"))).await;
    deployment.call(Method::PUT, "/config/typed-value", &json!({ "compatibility": "FULL" })).await;
    let validated = json!({ "confluent.value.schema.validation": "true" });
    create_retained_topic(deployment, "typed", validated).await;
    append(deployment, "typed/records", json!([{ "value": "\0\0\0\0\u{2}\u{e}" }])).await;
    deployment.get(&format!("{VERSIONS}/2")).await
}

/// Checks the versions and their identifiers, which records carry, and that no id is reused.
pub async fn check_schemas(deployment: &Deployment, version: &Value, is_taken_over: bool) {
    assert_eq!(deployment.get(VERSIONS).await, json!([2]));
    assert_eq!(deployment.get("/config/typed-value").await["compatibilityLevel"], "FULL");
    let guid = version["guid"].as_str().unwrap();
    for path in [format!("/schemas/ids/{}", version["id"]), format!("/schemas/guids/{guid}")] {
        assert_eq!(deployment.get(&path).await["schema"], version["schema"], "{path}");
    }
    let page = deployment.get("/v1/topics/typed/partitions/0/records?offset=0&decode=schema").await;
    assert_eq!(page["records"][0]["value_schema"]["decoded"], json!({ "cents": 7 }));
    let third = deployment.call(Method::POST, VERSIONS, &avro_schema(&["cents", "items"])).await;
    // A takeover of the tier location skips the ids that the other cluster may have given out.
    let ids = if is_taken_over { 4..u64::MAX } else { 3..4 };
    assert!(ids.contains(&third["id"].as_u64().unwrap()), "{third}");
}

/// Writes transactions that a queue causes to be repacked, and uploads the packs of one topic.
pub async fn repack_transactions(deployment: &Deployment) {
    let mut producer = deployment.transactional_producer("packer").await;
    // Each batch gets its own segment, so a repack frees more than it writes.
    let config = json!({
        "segment.ms": "1", "segment.bytes": "65536", "message.timestamp.type": "LogAppendTime",
    });
    for topic in REPACKED {
        create_retained_topic(deployment, topic, config.clone()).await;
        for value in TRANSACTIONS {
            producer.produce(topic, 0, &[value]).await;
            if value == ABORTED { producer.abort().await } else { producer.commit().await }
        }
    }
    deployment.call(Method::PUT, "/v1/queues/packer", &json!({ "topics": REPACKED })).await;
    let mut session = connect(deployment).await;
    for topic in REPACKED {
        eventually("the aborted record is repacked away", async || {
            session
                .read(topic, UNCOMMITTED)
                .await
                .iter()
                .all(|value| value != ABORTED)
                .then_some(())
        })
        .await;
    }
    let tiered = json!({ "remote.storage.enable": "true", "local.retention.ms": "1" });
    deployment.call(Method::PATCH, "/v1/topics/tiered/config", &tiered).await;
    eventually("the transaction after the aborted one is evicted", async || {
        let status = deployment.get("/v1/tiering?topic=tiered").await;
        let is_evicted =
            |node: &Value| node["partitions"][0]["local_start_offset"].as_u64() >= Some(8);
        status["nodes"].as_array()?.iter().any(is_evicted).then_some(())
    })
    .await;
}

/// Checks that a Kafka consumer gets every committed record from the packs and the objects.
pub async fn check_repacked(deployment: &Deployment) {
    let mut session = connect(deployment).await;
    let committed: Vec<&str> = TRANSACTIONS.into_iter().filter(|it| *it != ABORTED).collect();
    for topic in REPACKED {
        for bytes_max in [1 << 20, 1] {
            let values = session.read_from(topic, 0, COMMITTED, bytes_max).await;
            assert_eq!(values, committed, "a consumer skips records of {topic}");
        }
    }
}

pub async fn connect(deployment: &Deployment) -> Session {
    let nodes = deployment.cluster.nodes.iter();
    Session::connect(&nodes.map(|node| node.kafka.clone()).collect::<Vec<_>>()).await
}

/// Checks that a location without manifests gets them, so that it restores its topics alone.
pub async fn check_restorable(deployment: &Deployment) {
    let location = deployment.data().join(TIER_DIR);
    let target = Site::start(1, &["--tier-location", &deployment.file("second-tier")]).await;
    let restore = format!("backup restore {}", location.display());
    eventually("the location describes its objects", async || {
        (target.run(&format!("{restore} --dry-run")).await.code == 0).then_some(())
    })
    .await;
    let restored = target.run_ok(&restore).await;
    let topics = target.get("/v1/topics").await;
    assert!(!topics["topics"].as_array().unwrap().is_empty(), "{restored:?}");
}
