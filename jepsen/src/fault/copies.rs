//! Copies a partition to another topic, as restores and mirrors do, and kills the destination's leader midway.
//!
//! Each chunk is sent twice concurrently, as happens when a response is lost. The destination is then claimed, and must
//! reject other writers. Measured effect: records copied.

use std::collections::BTreeMap;
use std::time::Duration;

use ::client::{Acks, AppendAt, Client, Error, FetchAt, PartitionId, TopicName};
use protocol::api::{Claim, ClaimTarget, CopyHeartbeat, CopyKind};
use protocol::batch::{BatchError, Compression, Record, RecordBatch};
use tokio::time::{Instant, sleep};

use super::injection::RECOVERY_PATIENCE;
use super::{Effect, Strike, Trouble};
use crate::history::{Key, Promise};
use crate::timeouts::{Patience, stretched};

/// The chunk size, which is small so that there are many chunks.
const PIECE_BYTES: u64 = 4 << 10;
/// The maximum number of chunks to copy, because the source log keeps growing.
const PIECES_MAX: u32 = 400;
/// The maximum decompressed size of a batch from the workload.
const INFLATED_BYTES_MAX: usize = 16 << 20;

/// The records of a log, by offset.
type RecordsByOffset = BTreeMap<u64, Record>;

pub(super) async fn strike(stage: &mut Strike) -> Result<Effect, Trouble> {
    let (key, _, _) = stage.a_led_partition().await?;
    let all = stage.shuffled();
    let _claim = stage.claim_alone(&all).await?;
    stage.begins(&all, &[key]);
    let cluster = stage.cluster();
    let lasting = |why: String| Trouble::Lasting(format!("copy of partition {}: {why}", key.0));
    let addresses: Vec<String> =
        cluster.nodes.iter().map(|node| node.site.http.to_string()).collect();
    let client = Client::secured(&addresses, stretched(RECOVERY_PATIENCE), &cluster.security);
    let client = client.map_err(|error| lasting(error.to_string()))?;
    let copy = format!("copy-{}", stage.id);
    cluster.admin.create_topic(&copy, 1, all.len().min(3)).await.map_err(lasting)?;
    let named = |name: &str| TopicName::new(name).map_err(|error| lasting(error.message));
    let from = (named(&cluster.product.topic)?, PartitionId(key.0));
    let to = (named(&copy)?, PartitionId(0));
    let (mut original, mut next) = (RecordsByOffset::new(), 0);
    let end = client.ends(&from.0, from.1).await.map_err(|error| lasting(error.to_string()))?;
    for piece in 0..PIECES_MAX {
        if next >= end.high_watermark {
            break;
        }
        if piece == 3 {
            let leaders = cluster.view_of(&copy).await;
            let leader = leaders.get(&Key(0)).and_then(|view| u8::try_from(view.leader?).ok());
            if let Some(leader) = leader {
                cluster.kill(leader).await?;
                cluster.start(leader).await?;
            }
        }
        let (bytes, begin) =
            read(&client, &from, next.max(end.log_start)).await.map_err(lasting)?;
        next = begin;
        original.append(&mut content(&bytes).map_err(|error| lasting(error.to_string()))?);
        // The later of the two requests either fails or finds its records already present.
        let twice =
            tokio::join!(client.copy(&to.0, to.1, bytes.clone()), client.copy(&to.0, to.1, bytes));
        let (Err(one), Err(_other)) = twice else { continue };
        if !is_no_copy(&one) {
            return Err(lasting(one.to_string()));
        }
        stage.broke(Promise::CopiesAreTheSame, one.to_string());
        break;
    }
    let (mut copied, mut at) = (RecordsByOffset::new(), 0);
    while at < next {
        let (bytes, begin) = read(&client, &to, at).await.map_err(lasting)?;
        copied.append(&mut content(&bytes).map_err(|error| lasting(error.to_string()))?);
        at = begin;
    }
    let effect = Effect::default().with("records_copied", u64::try_from(copied.len()).unwrap_or(0));
    if let Some(offset) = first_difference(&original, &copied) {
        let seen = format!("the copy of partition {} differs at offset {offset}", key.0);
        stage.broke(Promise::CopiesAreTheSame, seen);
    }
    if takes_another_writer(&client, &to).await.map_err(|error| lasting(error.to_string()))? {
        stage.broke(Promise::CopiesAreTheSame, format!("claimed topic {copy} accepted a write"));
    }
    stage
        .cluster()
        .admin
        .delete_topic(&copy)
        .await
        .map_err(|why| Trouble::Lasting(format!("topic {copy} cannot be deleted: {why}")))?;
    stage.until_whole().await?;
    Ok(effect)
}

/// Claims a topic as a mirror does, and returns whether a write succeeds while the session sends heartbeats.
async fn takes_another_writer(
    client: &Client,
    at: &(TopicName, PartitionId),
) -> Result<bool, Error> {
    // The topic id is unique, so it also serves as the session id and the source ids.
    let id = client.describe(&at.0).await?.id;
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
    client.claim(&at.0, &claim).await?;
    let heartbeats = async {
        loop {
            drop(client.renew_session(id, &CopyHeartbeat::default()).await);
            sleep(Duration::from_millis(200)).await;
        }
    };
    let batch = RecordBatch::build(&[Record::default()], Compression::None).into_bytes();
    let append =
        AppendAt { topic: &at.0, partition: at.1, acks: Acks::Quorum, leader: None, after: None };
    tokio::select! {
        written = client.append(append, batch, Instant::now() + client.timeout()) => Ok(written.is_ok()),
        never = heartbeats => never,
    }
}

/// Returns whether a chunk was rejected because it conflicts with the destination's log.
fn is_no_copy(error: &Error) -> bool {
    matches!(error, Error::Refused { status: 412, .. })
}

/// Fetches complete batches starting at `offset`, and returns them with the next offset.
async fn read(
    client: &Client,
    at: &(TopicName, PartitionId),
    offset: u64,
) -> Result<(bytes::Bytes, u64), String> {
    let mut patience = Patience::of(RECOVERY_PATIENCE);
    let read = patience.until(async || {
        let (topic, partition) = (&at.0, at.1);
        let wait = Duration::ZERO;
        let at = FetchAt { topic, partition, offset, bytes_max: PIECE_BYTES, wait, leader: None };
        let deadline = Instant::now() + stretched(Duration::from_secs(5));
        let fetched = client.fetch(at, deadline).await.map_err(|error| error.to_string())?;
        if fetched.next > offset { Ok(fetched) } else { Err("no records fetched".to_owned()) }
    });
    let read = read.await?;
    Ok((read.batches, read.next))
}

fn content(bytes: &bytes::Bytes) -> Result<RecordsByOffset, BatchError> {
    let mut found = RecordsByOffset::new();
    for batch in RecordBatch::split_stored(bytes.clone())? {
        for record in &batch.decode(INFLATED_BYTES_MAX)? {
            let record = record?;
            found.insert(u64::try_from(record.offset).unwrap_or(0), record.to_record());
        }
    }
    Ok(found)
}

/// Returns the first offset at which two logs differ, including an offset that only one of them has.
fn first_difference(one: &RecordsByOffset, other: &RecordsByOffset) -> Option<u64> {
    let mut offsets: Vec<u64> = one.keys().chain(other.keys()).copied().collect();
    offsets.sort_unstable();
    offsets.into_iter().find(|offset| one.get(offset) != other.get(offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_only_one_log_has_is_a_difference() {
        let content = |offsets: &[u64]| {
            offsets.iter().map(|offset| (*offset, Record::default())).collect::<RecordsByOffset>()
        };
        assert_eq!(first_difference(&content(&[1, 2, 5]), &content(&[1, 2, 5])), None);
        assert_eq!(first_difference(&content(&[1, 2]), &content(&[1, 2, 5])), Some(5));
        assert_eq!(first_difference(&content(&[1, 3]), &content(&[1, 4])), Some(3));
    }
}
