//! Copies a partition to another topic, as restores and mirrors do, and kills the destination's
//! leader midway.
//!
//! Each chunk is sent twice concurrently, as happens when a response is lost. The destination is
//! then claimed, and must reject other writers. Measured effect: records copied.

use std::collections::BTreeMap;
use std::time::Duration;

use ::client::{Acks, AppendRequest, Client, Error, FetchRequest, PartitionId, TopicName};
use protocol::api::{Claim, ClaimTarget, CopyHeartbeat, CopyKind};
use protocol::batch::{BatchError, Compression, Record, RecordBatch};
use tokio::time::{Instant, sleep};

use super::injection::RECOVERY_TIMEOUT;
use super::{Effect, FaultInjection, InjectionError};
use crate::history::{Guarantee, Key};
use crate::timeouts::{ScaledDeadline, scaled_by_load};

/// The only partition of the destination topic.
const TARGET_PARTITION: PartitionId = PartitionId(0);
/// The chunk size, which is small so that there are many chunks.
const CHUNK_BYTES: u64 = 4 << 10;
/// The maximum number of chunks to copy, because the source log keeps growing.
const CHUNKS_MAX: u32 = 400;
/// The maximum decompressed size of a batch from the workload.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The records of a log, by offset.
type RecordsByOffset = BTreeMap<u64, Record>;

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let (key, _, _) = fault.pick_partition().await?;
    let all = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&all).await?;
    fault.record_start(&all, &[key]);
    let cluster = fault.cluster();
    let fatal =
        |reason: String| InjectionError::Lasting(format!("copy of partition {}: {reason}", key.0));
    let addresses: Vec<String> =
        cluster.nodes.iter().map(|node| node.site.http.to_string()).collect();
    let client = Client::secured(&addresses, scaled_by_load(RECOVERY_TIMEOUT), &cluster.security);
    let client = client.map_err(|error| fatal(error.to_string()))?;
    let copy = format!("copy-{}", fault.id);
    cluster.admin.create_topic(&copy, 1, all.len().min(3)).await.map_err(fatal)?;
    let topic = |name: &str| TopicName::new(name).map_err(|error| fatal(error.message));
    let source = topic(&cluster.product.topic)?;
    let partition = PartitionId(key.0);
    let target = topic(&copy)?;
    let mut original = RecordsByOffset::new();
    let mut next = 0;
    let end =
        client.offset_range(&source, partition).await.map_err(|error| fatal(error.to_string()))?;
    for chunk in 0..CHUNKS_MAX {
        if next >= end.high_watermark {
            break;
        }
        if chunk == 3 {
            let leaders = cluster.view_of(&copy).await;
            let leader = leaders.get(&Key(0)).and_then(|view| u8::try_from(view.leader?).ok());
            if let Some(leader) = leader {
                cluster.kill(leader).await?;
                cluster.start(leader).await?;
            }
        }
        let (bytes, after) =
            read(&client, &source, partition, next.max(end.log_start)).await.map_err(fatal)?;
        next = after;
        original.append(&mut decode_records(&bytes).map_err(|error| fatal(error.to_string()))?);
        // The later of the two requests either fails or finds its records already present.
        let both = tokio::join!(
            client.copy(&target, TARGET_PARTITION, bytes.clone()),
            client.copy(&target, TARGET_PARTITION, bytes)
        );
        let (Err(first), Err(_other)) = both else { continue };
        if !is_conflict(&first) {
            return Err(fatal(first.to_string()));
        }
        fault.add_violation(Guarantee::CopiesAreTheSame, first.to_string());
        break;
    }
    let mut copied = RecordsByOffset::new();
    let mut at = 0;
    while at < next {
        let (bytes, after) = read(&client, &target, TARGET_PARTITION, at).await.map_err(fatal)?;
        copied.append(&mut decode_records(&bytes).map_err(|error| fatal(error.to_string()))?);
        at = after;
    }
    let effect = Effect::default().with("records_copied", u64::try_from(copied.len()).unwrap_or(0));
    if let Some(offset) = first_difference(&original, &copied) {
        let detail = format!("the copy of partition {} differs at offset {offset}", key.0);
        fault.add_violation(Guarantee::CopiesAreTheSame, detail);
    }
    if accepts_other_writer(&client, &target).await.map_err(|error| fatal(error.to_string()))? {
        fault.add_violation(
            Guarantee::CopiesAreTheSame,
            format!("claimed topic {copy} accepted a write"),
        );
    }
    fault.cluster().admin.delete_topic(&copy).await.map_err(|reason| {
        InjectionError::Lasting(format!("topic {copy} cannot be deleted: {reason}"))
    })?;
    fault.wait_in_sync().await?;
    Ok(effect)
}

/// Claims a topic as a mirror does, and returns whether a write succeeds while the session sends
/// heartbeats.
async fn accepts_other_writer(client: &Client, target: &TopicName) -> Result<bool, Error> {
    // The topic id is unique, so it also serves as the session id and the source ids.
    let id = client.describe(target).await?.id;
    let claim = Claim {
        session: id,
        session_timeout_ms: 60_000,
        kind: CopyKind::Mirror,
        source_cluster_id: id,
        source_topic_id: id,
        epochs: BTreeMap::new(),
        target: ClaimTarget::Existing(id),
        requires: Vec::new(),
        validate_only: false,
    };
    client.claim(target, &claim).await?;
    let heartbeats = async {
        loop {
            drop(client.renew_session(id, &CopyHeartbeat::default()).await);
            sleep(Duration::from_millis(200)).await;
        }
    };
    let batch = RecordBatch::build(&[Record::default()], Compression::None).into_bytes();
    let append = AppendRequest {
        topic: target,
        partition: TARGET_PARTITION,
        acks: Acks::Quorum,
        leader: None,
        after: None,
    };
    tokio::select! {
        written = client.append(append, batch, Instant::now() + client.timeout()) => Ok(written.is_ok()),
        never = heartbeats => never,
    }
}

/// Returns whether a chunk was rejected because it conflicts with the destination's log.
fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Refused { status: 412, .. })
}

/// Fetches complete batches starting at `offset`, and returns them with the next offset.
async fn read(
    client: &Client,
    topic: &TopicName,
    partition: PartitionId,
    offset: u64,
) -> Result<(bytes::Bytes, u64), String> {
    let mut retry = ScaledDeadline::after(RECOVERY_TIMEOUT);
    let read = retry.until(async || {
        let wait = Duration::ZERO;
        let at =
            FetchRequest { topic, partition, offset, bytes_max: CHUNK_BYTES, wait, leader: None };
        let deadline = Instant::now() + scaled_by_load(Duration::from_secs(5));
        let fetched = client.fetch(at, deadline).await.map_err(|error| error.to_string())?;
        if fetched.next > offset { Ok(fetched) } else { Err("no records fetched".to_owned()) }
    });
    let read = read.await?;
    Ok((read.batches, read.next))
}

fn decode_records(bytes: &bytes::Bytes) -> Result<RecordsByOffset, BatchError> {
    let mut records = RecordsByOffset::new();
    for batch in RecordBatch::split_stored(bytes.clone())? {
        for record in &batch.decode(DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            records.insert(u64::try_from(record.offset).unwrap_or(0), record.to_record());
        }
    }
    Ok(records)
}

/// Returns the first offset at which two logs differ, including an offset that only one of them
/// has.
fn first_difference(left: &RecordsByOffset, right: &RecordsByOffset) -> Option<u64> {
    let mut offsets: Vec<u64> = left.keys().chain(right.keys()).copied().collect();
    offsets.sort_unstable();
    offsets.into_iter().find(|offset| left.get(offset) != right.get(offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_only_one_log_has_is_a_difference() {
        let records = |offsets: &[u64]| {
            offsets.iter().map(|offset| (*offset, Record::default())).collect::<RecordsByOffset>()
        };
        assert_eq!(first_difference(&records(&[1, 2, 5]), &records(&[1, 2, 5])), None);
        assert_eq!(first_difference(&records(&[1, 2]), &records(&[1, 2, 5])), Some(5));
        assert_eq!(first_difference(&records(&[1, 3]), &records(&[1, 4])), Some(3));
    }
}
