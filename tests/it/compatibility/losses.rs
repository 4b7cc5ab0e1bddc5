//! A finalized cluster with discards, a difference that is not repaired, and a deleted registry.
//!
//! Each topic has one partition on three nodes with the `segment` engine:
//!
//! | topic | state |
//! |---|---|
//! | `sealed` | A batch in a sealed segment was damaged on every node, and is discarded |
//! | `active` | The same in the active segment |
//! | `differing` | Node 3 lacks that batch, with valid checksums. `cluster compare` has found that |

use super::capture::{archive, capture_target};
use super::contents::{append, create_retained_topic};
use super::data::unpack;
use super::deployment::{Binary, Deployment, Layout, release_dir};
use super::level_five::{avro_schema, connect};
use super::unfinished::seal_segments;
use crate::harness::eventually;
use crate::kafka::transactions::session::COMMITTED;
use crate::logs::comparison::tamper::{await_difference, offsets_under_leader, remove_records};
use crate::tiering::files_in;
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const ARCHIVE: &str = "losses.tar.zst";
const DISCARDED: [&str; 2] = ["sealed", "active"];
const DIFFERING: &str = "differing";
/// Each topic starts with this many records, in batches of two.
const RECORDS: u64 = 6;
/// The offsets of the batch that is discarded or missing.
const LOST: [u64; 2] = [2, 3];
const VERSIONS: &str = "/subjects/gone-value/versions";
/// The number of ids that the registry skips at least after a deletion of `_schemas`.
const SKIPPED_IDS_MIN: u64 = 2_000_000;

/// Prepares nodes that compare only on request, so that a known difference must be a stored one.
fn prepare(binary: Binary) -> Deployment {
    let mut deployment = Deployment::prepare(binary, Layout { engine: "segment", nodes: 3 });
    deployment.cluster.options =
        deployment.cluster.options.clone().with_flag("--scrub-every-ms", 0);
    deployment
}

async fn open(release: &str, nodes: &[usize]) -> Deployment {
    let mut deployment = prepare(Binary::current());
    unpack(&deployment, &fs::read(release_dir(release).join(ARCHIVE)).unwrap());
    deployment.start_nodes(nodes).await;
    deployment
}

fn value_at(topic: &str, offset: u64) -> String {
    format!("record {offset} of {topic}")
}

/// Returns the offsets and values that a topic starts with, without those in `lost`.
fn records(topic: &str, lost: &[u64]) -> Vec<(u64, String)> {
    (0..RECORDS)
        .filter(|offset| !lost.contains(offset))
        .map(|offset| (offset, value_at(topic, offset)))
        .collect()
}

/// Reads the records that a topic starts with.
async fn read_records(deployment: &Deployment, topic: &str) -> Vec<(u64, String)> {
    let mut records = deployment.cluster.read_all(0, topic, 0).await;
    records.retain(|(offset, _)| *offset < RECORDS);
    records
}

/// Discards the lost batch, which is safe to repeat, and checks the offsets in the result.
async fn discard(deployment: &Deployment, topic: &str) {
    let offset = LOST[0].to_string();
    let result: Value = eventually("the batch is discarded", async || {
        let output = deployment
            .run(&["topic", "discard", topic, "-p", "0", "--offset", &offset, "--yes"])
            .await;
        eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        output.status.success().then(|| serde_json::from_slice(&output.stdout).unwrap())
    })
    .await;
    assert_eq!(result["offsets"], json!([{ "first_offset": LOST[0], "last_offset": LOST[1] }]));
}

fn differences() -> Value {
    let sides = json!([{ "brokers": [1, 2], "records": 2 }, { "brokers": [3], "records": 0 }]);
    json!([{ "first_offset": LOST[0], "last_offset": LOST[1], "sides": sides }])
}

async fn a_discard_keeps_its_offsets_and_the_records_around_it(release: &str) {
    let deployment = open(release, &[0, 1, 2]).await;
    let mut session = connect(&deployment).await;
    for (topic, end) in DISCARDED.into_iter().zip([RECORDS + 4, RECORDS]) {
        let intact = records(topic, &LOST);
        assert_eq!(read_records(&deployment, topic).await, intact);
        let mut values = session.read(topic, COMMITTED).await;
        values.retain(|value| value.ends_with(topic));
        assert_eq!(values, intact.into_iter().map(|(_, value)| value).collect::<Vec<_>>());
        discard(&deployment, topic).await;
        let appended =
            append(&deployment, &format!("{topic}/records"), json!([{ "value": "new" }])).await;
        assert_eq!(appended["offsets"][0]["offset"], end);
        assert_eq!(deployment.compare(&["--topic", topic]).await["differing"], 0);
    }
}

async fn a_stored_difference_is_named_until_it_is_repaired(release: &str) {
    // Without node 3, no comparison can find the difference again.
    let mut deployment = open(release, &[0, 1]).await;
    let listed = await_difference(&deployment.cluster, DIFFERING).await;
    assert_eq!(listed["differences"], differences());

    deployment.start_nodes(&[2]).await;
    let report = deployment.compare(&["--topic", DIFFERING]).await;
    assert_eq!(report["logs"][0]["differences"], differences());
    assert_eq!(read_records(&deployment, DIFFERING).await, records(DIFFERING, &[]));

    let report = deployment.compare(&["--topic", DIFFERING, "--repair-from", "1"]).await;
    assert_eq!(report["differing"], 0);
    deployment.cluster.wait_until_healthy().await;
    deployment.run_json(&format!("partition move {DIFFERING}-0 --to 3,1,2 --wait")).await;
    let offsets = offsets_under_leader(&deployment.cluster, DIFFERING, true).await;
    assert_eq!(offsets, (0..RECORDS).collect::<Vec<_>>());
}

async fn the_ids_of_a_deleted_registry_are_not_reused(release: &str) {
    let deployment = open(release, &[0, 1, 2]).await;
    let schema = deployment.call(Method::POST, VERSIONS, &avro_schema(&["cents"])).await;
    assert!(schema["id"].as_u64() > Some(SKIPPED_IDS_MIN), "{schema}");
}

macro_rules! written_by {
    ($module:ident, $release:literal: $($test:ident),+) => {
        mod $module {
            $(
                #[tokio::test(flavor = "multi_thread")]
                async fn $test() {
                    super::$test($release).await;
                }
            )+
        }
    };
    ($module:ident, $release:literal) => {
        written_by!($module, $release:
            a_discard_keeps_its_offsets_and_the_records_around_it,
            a_stored_difference_is_named_until_it_is_repaired,
            the_ids_of_a_deleted_registry_are_not_reused
        );
    };
}

written_by!(written_by_5a6de9b2, "5a6de9b2");
written_by!(written_by_23a17fc2, "23a17fc2");

/// Overwrites `text` in the one segment of a stopped node that has it.
pub fn damage(data: &Path, text: &str) {
    let mut damaged = 0;
    for path in files_in(&data.join("segments")) {
        let bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) {
            let file = fs::File::options().write(true).open(&path).unwrap();
            file.write_all_at(&vec![0xa5; text.len()], at.try_into().unwrap()).unwrap();
            damaged += 1;
        }
    }
    assert_eq!(damaged, 1, "the number of segments with `{text}`");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes a fixture: tests/releases/capture runs it"]
async fn write_release_losses() {
    let (release, binary) = capture_target();
    let mut deployment = prepare(binary);
    deployment.start().await;
    deployment.run_json("cluster finalize").await;
    deployment.call(Method::POST, VERSIONS, &avro_schema(&[])).await;
    deployment.run_json("topic alter _schemas -c schema.registry.builtin=false --yes").await;
    deployment.send(deployment.request(Method::DELETE, "/v1/topics/_schemas")).await;
    for topic in DISCARDED.into_iter().chain([DIFFERING]) {
        create_retained_topic(&deployment, topic, json!({ "segment.bytes": "65536" })).await;
        for batch in records(topic, &[]).chunks(2) {
            let batch = batch.iter().map(|(_, value)| json!({ "value": value })).collect();
            append(&deployment, &format!("{topic}/records?compression=none"), batch).await;
        }
    }
    seal_segments(&deployment, "sealed").await;
    assert_eq!(deployment.compare(&[]).await["differing"], 0);

    deployment.stop().await;
    remove_records(&deployment.cluster, 2, DIFFERING, 2..4).await;
    for node in &deployment.cluster.nodes {
        for topic in DISCARDED {
            damage(&node.data, &value_at(topic, LOST[0]));
        }
    }
    // A node with a damaged replica does not become ready.
    for node in 0..3 {
        deployment.cluster.start_node_with(node, deployment.server_command(node));
    }
    for topic in DISCARDED {
        let path = format!("/v1/topics/{topic}/partitions/0/records?offset={}", LOST[0]);
        eventually("the loss is named", async || {
            let response = deployment.request(Method::GET, &path).send().await.ok()?;
            response.text().await.ok()?.contains("no copy is left").then_some(())
        })
        .await;
        discard(&deployment, topic).await;
        assert_eq!(deployment.compare(&["--topic", topic]).await["differing"], 0);
        assert_eq!(read_records(&deployment, topic).await, records(topic, &LOST));
    }
    let report = deployment.compare(&["--topic", DIFFERING]).await;
    assert_eq!(report["logs"][0]["differences"], differences());
    deployment.stop().await;
    fs::write(release_dir(&release).join(ARCHIVE), archive(&deployment, None)).unwrap();
}
