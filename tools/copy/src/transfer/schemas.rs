//! What copies must know about the schema registry.
//!
//! A copy must never have a record without its schema. So a backup reads `_schemas` last, and a
//! restore and a mirror write it first.

use super::remote::{RemoteCluster, is_deleted};
use crate::error::Error;
use client::PartitionId;
use protocol::api::{CopyState, InventoryTopic, PartitionHistory};
use protocol::batch::{Compression, RecordBatch, RecordRef};
use schema::{Frame, KEY_HEADER, SchemaId, VALUE_HEADER};
use server_core::config::DECOMPRESSED_BATCH_BYTES_MAX;
use server_core::metadata::Settings;
use server_core::registry::{TOPIC, topic_name};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The maximum number of ids that are collected from records.
const NAMED_MAX: usize = 100_000;

/// The schema ids in some records. At the limit the lowest are kept, because binary data that only
/// looks like an id mostly yields a higher number.
#[derive(Debug, Clone, Default)]
pub(crate) struct NamedSchemas(BTreeSet<SchemaId>);

impl NamedSchemas {
    pub(crate) fn iter(&self) -> impl Iterator<Item = SchemaId> {
        self.0.iter().copied()
    }

    pub(crate) fn add(&mut self, ids: impl IntoIterator<Item = SchemaId>) {
        for id in ids {
            if self.0.insert(id) && self.0.len() > NAMED_MAX {
                self.0.pop_last();
            }
        }
    }

    /// Adds the ids in the keys, values and headers of a batch that is known to be valid.
    pub(crate) fn add_batch(&mut self, batch: &RecordBatch) {
        let records = batch.decode(DECOMPRESSED_BATCH_BYTES_MAX).ok();
        let Some(records) = records.filter(|_| !batch.is_control()) else { return };
        for record in records.iter().map_while(Result::ok) {
            for (bytes, header) in [(record.key, KEY_HEADER), (record.value, VALUE_HEADER)] {
                let header = record.headers().filter(|(name, _)| name == header).last();
                let header = header.and_then(|(_, value)| value);
                self.add(bytes.and_then(|it| Frame::parse(it, header)).map(|frame| frame.id));
            }
        }
    }
}

/// Returns whether the built-in registry owns a topic.
pub(crate) fn is_registry(topic: &InventoryTopic) -> bool {
    topic.name == TOPIC && topic.config.clone().is_some_and(|it| Settings::of(it).is_registry())
}

/// Returns the current state of `_schemas`, or `None` if the cluster has no such topic for this
/// user.
pub(crate) async fn history(cluster: &RemoteCluster) -> Result<Option<PartitionHistory>, Error> {
    let denied = Some(protocol::ErrorKind::NotAllowed.row().code);
    match cluster.history(&topic_name(), PartitionId(0), false).await.map_err(Error::from) {
        Ok(history) => Ok(Some(history.partition)),
        Err(failure) if is_deleted(&failure) || failure.error_code == denied => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns false if no record of a batch can name a schema. A compressed batch is not opened to
/// find out.
pub(crate) fn may_name_schemas(batch: &RecordBatch) -> bool {
    batch.compression() != Compression::None || names_schemas(batch)
}

/// Returns whether a record of a batch starts with a schema id, or has one in a header.
pub(crate) fn names_schemas(batch: &RecordBatch) -> bool {
    let names_schema = |record: RecordRef<'_>| {
        [record.key, record.value]
            .into_iter()
            .flatten()
            .any(|bytes| Frame::parse(bytes, None).is_some())
            || record.headers().any(|(name, _)| name == KEY_HEADER || name == VALUE_HEADER)
    };
    let records = batch.decode(DECOMPRESSED_BATCH_BYTES_MAX).ok().filter(|_| !batch.is_control());
    records.is_some_and(|records| records.iter().map_while(Result::ok).any(names_schema))
}

/// Returns whether a topic of the target is the registry with the topic id `source`, or a copy of
/// it up to `end`.
pub(crate) fn has_schemas(topic: &InventoryTopic, source: Uuid, end: u64) -> bool {
    // Reject a copy that other clients may have written to, because it may have reached `end` with
    // schemas of its own.
    let is_copy = topic.origin.as_ref().is_some_and(|origin| {
        origin.source_topic_id == source
            && matches!(origin.state, CopyState::Claimed | CopyState::Released)
    });
    let reaches_end = topic.partitions.iter().flatten().any(|ends| ends.high_watermark >= end);
    topic.name == TOPIC && (topic.id == source || is_copy) && reaches_end
}

/// Returns the reason why records are not copied.
pub(crate) fn describe_missing() -> String {
    format!(
        "records name schemas that the target lacks; copy topic {TOPIC} too, or copy them with --without-schemas"
    )
}
