//! Reads and commits the offsets of many consumer groups.

use super::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::error::{Error, ErrorKind};
use client::{Call, TopicName};
use futures::{StreamExt, TryStreamExt, stream};
use planted::planted;
use protocol::api::{GroupOffset, IMPORT_OFFSETS_MAX, ImportMode, OffsetsImport, RefusedGroup};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The maximum number of pages of offsets that are requested concurrently.
const CONCURRENT_PAGES_MAX: usize = 4;

/// A group, a topic id and a partition.
pub(crate) type GroupPartitionKey = (String, Uuid, u32);
/// The offset and the metadata of a commit.
pub(crate) type CommittedPosition = (u64, String);

/// The committed offsets of a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Offsets {
    pub(crate) rows: BTreeMap<GroupPartitionKey, CommittedPosition>,
    /// The number of groups that the user may not describe, if the cluster reports it.
    pub(crate) hidden_groups: u64,
}

/// Reads the offsets of all groups.
pub(crate) async fn read(remote: &RemoteCluster) -> Result<Offsets, Error> {
    let page = |number| remote.retry(move || remote.client().export_offsets(number));
    let first = page(0).await?;
    let rest = stream::iter(1..first.pages).map(page).buffer_unordered(CONCURRENT_PAGES_MAX);
    let mut offsets = Offsets::default();
    for page in [first].into_iter().chain(rest.try_collect::<Vec<_>>().await?) {
        offsets.hidden_groups += page.hidden_groups.unwrap_or(0);
        let rows = page.offsets.into_iter();
        offsets.rows.extend(
            rows.map(|row| ((row.group, row.topic_id, row.partition), (row.offset, row.metadata))),
        );
    }
    Ok(offsets)
}

/// Returns the import mode, which moves committed offsets backwards only if `rewind` is set.
pub(crate) fn import_mode(rewind: bool) -> ImportMode {
    if planted!(CopyRewindsGroups) {
        return ImportMode::Replace;
    }
    if rewind { ImportMode::Replace } else { ImportMode::Forward }
}

/// Returns whether committing `desired` in this mode would change the current commit, `current`.
pub(crate) fn would_change(
    current: Option<&CommittedPosition>,
    desired: &CommittedPosition,
    mode: ImportMode,
) -> bool {
    current.is_none_or(|current| {
        current != desired && (current.0 <= desired.0 || mode == ImportMode::Replace)
    })
}

/// Commits offsets, and returns the groups whose commits the target rejected.
pub(crate) async fn commit(
    target: &RemoteCluster,
    rows: &BTreeMap<GroupPartitionKey, CommittedPosition>,
    mode: ImportMode,
) -> Result<Vec<RefusedGroup>, Error> {
    let offsets =
        rows.iter().map(|((group, topic_id, partition), (offset, metadata))| GroupOffset {
            group: group.clone(),
            topic_id: *topic_id,
            partition: *partition,
            offset: *offset,
            metadata: metadata.clone(),
        });
    let offsets: Vec<GroupOffset> = offsets.collect();
    let mut rejected = Vec::new();
    // Send half the maximum per request: with maximum-size metadata, a full request would exceed
    // the size limit of one commit.
    for chunk in offsets.chunks(IMPORT_OFFSETS_MAX / 2) {
        let import = OffsetsImport { offsets: chunk.to_vec(), mode };
        rejected.extend(target.retry(|| target.client().import_offsets(&import)).await?.refused);
    }
    Ok(rejected)
}

/// Fails if the user may not read one of these topics, which a commit requires. The validation of a
/// commit can check that only for topics that exist.
pub(crate) async fn check_readable(
    target: &RemoteCluster,
    topics: impl IntoIterator<Item = &TopicName>,
) -> Result<(), Error> {
    let checks = stream::iter(topics).map(|topic| async move {
        let call = Call::get(format!("/v1/topics/{topic}/partitions/0/records?offset=latest"));
        target.denial(&call).await?.map_or(Ok(()), Err)
    });
    checks.buffered(CONCURRENT_REQUESTS_MAX).try_collect().await
}

/// Returns whether a group's commit was rejected because the group has members in the target, whose
/// commits take precedence.
pub(crate) fn is_active(rejected: &RefusedGroup) -> bool {
    let kinds = [protocol::ErrorKind::NotOwner, protocol::ErrorKind::GroupNotEmpty];
    kinds.iter().any(|kind| kind.row().code == rejected.error_code)
}

/// Fails if any commit was rejected for a reason other than the group having members.
pub(crate) fn check_rejected(rejected: &[RefusedGroup]) -> Result<(), Error> {
    let mut failed = rejected.iter().filter(|rejected| !is_active(rejected));
    let Some(RefusedGroup { group, error_code, message }) = failed.next() else { return Ok(()) };
    let others = match failed.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let message = format!("cannot commit the offsets of group {group:?}{others}: {message}");
    let kind = ErrorKind::of_status(u16::try_from(error_code / 100).unwrap_or(0));
    Err(Error::new(kind, message))
}
