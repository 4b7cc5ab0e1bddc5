//! What copies must know about the schema registry.
//!
//! A copy must never have a record without its schema. Its registry would give that id to another schema, and the record
//! would then be decoded wrongly. So a backup reads `_schemas` last, and a restore and a mirror write it first.

use super::remote::{RemoteCluster, is_deleted};
use crate::error::Error;
use client::PartitionId;
use protocol::api::{InventoryTopic, PartitionHistory};
use protocol::batch::{Compression, RecordBatch, RecordRef};
use schema::{Frame, KEY_HEADER, VALUE_HEADER};
use server_core::metadata::Settings;
use server_core::registry::{TOPIC, topic_name};

/// Returns whether the built-in registry owns a topic.
pub(crate) fn is_registry(topic: &InventoryTopic) -> bool {
    topic.name == TOPIC && topic.config.clone().is_some_and(|it| Settings::of(it).is_registry())
}

/// Returns the current state of `_schemas`, or `None` if the cluster has no such topic for this user.
pub(crate) async fn history(cluster: &RemoteCluster) -> Result<Option<PartitionHistory>, Error> {
    if !cluster.supports_registry() {
        return Ok(None);
    }
    let denied = Some(protocol::ErrorKind::NotAllowed.row().code);
    match cluster.history(&topic_name(), PartitionId(0), false).await.map_err(Error::from) {
        Ok(history) => Ok(Some(history.partition)),
        Err(failure) if is_deleted(&failure) || failure.error_code == denied => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns false if no record of a batch can name a schema. A compressed batch is not opened to find out.
pub(crate) fn may_name_schemas(batch: &RecordBatch) -> bool {
    if batch.is_control() {
        return false;
    }
    if batch.compression() != Compression::None {
        return true;
    }
    let names_schema = |record: RecordRef<'_>| {
        [record.key, record.value].into_iter().flatten().any(|it| Frame::parse(it, None).is_some())
            || record.headers().any(|(name, _)| name == KEY_HEADER || name == VALUE_HEADER)
    };
    let records = batch.decode(batch.bytes().len());
    records.is_ok_and(|records| records.iter().map_while(Result::ok).any(names_schema))
}

/// Returns the warning for a selection of topics that leaves out the registry.
pub(crate) fn describe_left_out() -> String {
    format!(
        "topic {TOPIC} is not selected; records with a schema id can be decoded only by a registry \
         that has the same ids"
    )
}
