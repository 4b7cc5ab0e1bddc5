//! Damage of which no copy is left: the errors that name it, and the discard that accepts it.

mod records;
mod state;

use crate::copies::site::{CommandOutput, Site};
use crate::harness::eventually;
use crate::tiering::files_in;
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use storage::EntryKind;

const FILE_HEADER_BYTES: usize = 4096;
const FRAME_HEADER_BYTES: usize = 64;
/// A part of every value, by which the files of `t-0` are found.
pub const TAG: &str = "precious";

/// An entry in a segment file.
pub struct Frame {
    pub path: PathBuf,
    at: usize,
    pub kind: u8,
    offset: u64,
    payload: Vec<u8>,
}

impl Frame {
    fn is_data_at(&self, offset: u64) -> bool {
        self.kind == EntryKind::Data as u8 && self.offset == offset
    }

    fn file(&self) -> File {
        File::options().write(true).open(&self.path).unwrap()
    }

    fn damage_payload(&self) {
        let end = self.at + FRAME_HEADER_BYTES + self.payload.len();
        self.file().write_all_at(&[0xa5; 3], end as u64 - 3).unwrap();
    }

    /// Flips the lowest bit of one byte of the payload.
    pub fn flip(&self, byte: usize) {
        let at = self.at + FRAME_HEADER_BYTES + byte;
        self.file().write_all_at(&[self.payload[byte] ^ 1], at as u64).unwrap();
    }

    fn destroy(&self) {
        let noise = vec![0xa5; FRAME_HEADER_BYTES + self.payload.len()];
        self.file().write_all_at(&noise, self.at as u64).unwrap();
    }
}

/// Returns the entries of `t-0` on a node.
pub fn frames(site: &Site, node: usize) -> Vec<Frame> {
    let files = files_in(&site.cluster.nodes[node].data.join("segments"));
    let mut frames = Vec::new();
    for path in files.into_iter().filter(|path| path.extension().is_some_and(|it| it == "log")) {
        let bytes = fs::read(&path).unwrap_or_default();
        let mut index: u64 = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        let mut at = FILE_HEADER_BYTES;
        while let Some((header, rest)) =
            bytes.get(at..).and_then(|it| it.split_at_checked(FRAME_HEADER_BYTES))
        {
            let field = |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().unwrap());
            let length = usize::try_from(field(8) & 0xffff_ffff).unwrap();
            let Some(payload) = rest.get(..length).filter(|_| field(16) == index) else { break };
            let (path, payload) = (path.clone(), payload.to_vec());
            frames.push(Frame { path, at, kind: header[56], offset: field(32), payload });
            at += (FRAME_HEADER_BYTES + length).next_multiple_of(8);
            index += 1;
        }
    }
    let tagged = frames.iter().find(|it| String::from_utf8_lossy(&it.payload).contains(TAG));
    let directory = tagged.and_then(|it| Some(it.path.parent()?.to_owned()));
    frames.retain(|it| it.path.parent() == directory.as_deref());
    frames
}

pub fn data_at(frames: &[Frame], offset: u64) -> &Frame {
    frames.iter().find(|it| it.is_data_at(offset)).unwrap()
}

async fn start(nodes: usize, topic_flags: &str) -> Site {
    let site = Site::start(nodes, &["--segment-bytes=65536"]).await;
    site.run_ok(&format!("topic create t -p 1 {topic_flags}")).await;
    site
}

/// Appends batches of two records.
pub async fn produce(site: &Site, batches: usize) {
    for _ in 0..batches {
        site.produce("t", 0, &format!("a={TAG} b={TAG}")).await;
    }
}

/// Appends two records, after which a checkpoint covers the earlier ones. Their segment is too full
/// to be repacked for a queue.
pub async fn seal(site: &Site) {
    site.produce("t", 0, &format!("filler={}", "v".repeat(40_000))).await;
    site.produce("t", 0, &format!("filler={}", "v".repeat(40_000))).await;
}

/// Damages `t-0` on all nodes while they are stopped.
async fn damage(site: &mut Site, edit: impl Fn(&[Frame])) {
    let nodes = 0..site.cluster.nodes.len();
    site.cluster.wait_until_in_sync("t").await;
    for node in nodes.clone() {
        site.cluster.terminate(node).await;
        edit(&frames(site, node));
    }
    nodes.for_each(|node| site.cluster.start_node(node));
}

/// Waits until a read at `offset` names a loss, and returns the command in its message.
pub async fn await_loss(site: &Site, offset: u64, subject: &str) -> String {
    let line = format!("GET /v1/topics/t/partitions/0/records?offset={offset}");
    let body = eventually("the loss is named", async || {
        let (status, body) = site.send(&line, Value::Null).await;
        assert!(!status.is_success(), "{body}");
        body["message"].as_str()?.contains("no copy is left").then_some(body)
    })
    .await;
    let message = body["message"].as_str().unwrap();
    assert!(message.contains(subject), "{message}");
    let named = format!("offsets {} to {}", body["first_lost_offset"], body["last_lost_offset"]);
    let has_both_ends = !message.contains("offsets from") && !message.contains("entries before");
    assert_eq!(message.contains(&named), has_both_ends, "{body}");
    message.split_once("`ottla ").unwrap().1.trim_end_matches('`').to_owned()
}

/// Waits for a loss as [`await_loss`] does, and confirms the command that gives it up.
pub async fn discard_loss(site: &Site, offset: u64, subject: &str) -> CommandOutput {
    site.run_ok(&format!("{} --yes", await_loss(site, offset, subject).await)).await
}

/// Returns a node that has lost offsets 2 and 3 of `t-0`.
pub async fn with_lost_batch() -> Site {
    let mut site = start(1, "").await;
    produce(&site, 3).await;
    damage(&mut site, |frames| data_at(frames, 2).damage_payload()).await;
    await_loss(&site, 2, "offsets 2 to 3").await;
    site
}

pub async fn offsets(site: &Site) -> Vec<u64> {
    let records = site.partition("t", 0).await.records;
    records.iter().map(|it| it["offset"].as_u64().unwrap()).collect()
}

/// Locks the available jobs of the queue `q`, and returns their offsets.
async fn receive(site: &Site, max: u64) -> Vec<u64> {
    let request = serde_json::json!({"max": max, "wait_ms": 10_000});
    crate::harness::http::offsets(&site.call("POST /v1/queues/q/receive", request).await)
}
