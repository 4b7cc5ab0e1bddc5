//! Checks that the records of a batch name schemas that are registered for their topic.
//!
//! Only ids are checked, not payloads. A known id is accepted from this node's catalog without any
//! request. Before an id is rejected the catalog catches up, so a producer can use a schema as soon
//! as any node has acknowledged it.

use super::Replicas;
use super::decoding::visit_records;
use crate::routing::Target;
use protocol::batch::{RecordBatch, RecordRef};
use raft::GroupId;
use schema::{Frame, KEY_HEADER, SchemaId, VALUE_HEADER};
use server_core::error::{Error, ErrorKind};
use server_core::registry::Catalog;
use std::time::Duration;
use tokio::time::Instant;

/// How long an append waits for the registry before it fails with a retriable error.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The check of one batch.
pub(super) struct SchemaIdCheck {
    catalog: Catalog,
    partition: String,
    key: Option<FieldCheck>,
    value: Option<FieldCheck>,
}

struct FieldCheck {
    field: &'static str,
    header: &'static str,
    subject: String,
    /// The last id that passed. Most batches have only one.
    accepted: Option<SchemaId>,
}

impl SchemaIdCheck {
    /// Checks the record at `index` of the batch. A null key or value passes.
    pub(super) fn check(&mut self, index: usize, record: &RecordRef<'_>) -> Result<(), Error> {
        for (check, bytes) in [(&mut self.key, record.key), (&mut self.value, record.value)] {
            let (Some(check), Some(bytes)) = (check, bytes) else { continue };
            let FieldCheck { field, header, subject, accepted } = check;
            let header = record.headers().filter(|(name, _)| name == header).last();
            let reason = match Frame::parse(bytes, header.and_then(|(_, value)| value)) {
                Some(Frame { id, .. }) if *accepted == Some(id) => continue,
                Some(Frame { id, .. }) if self.catalog.version_with(subject, id).is_some() => {
                    *accepted = Some(id);
                    continue;
                }
                Some(Frame { id, .. }) => format!("has schema {id}"),
                None => "has no schema id".to_owned(),
            };
            let message = format!(
                "{}: the {field} of record {index} {reason}, but confluent.{field}.schema.validation \
                 requires a schema of subject {subject}",
                self.partition
            );
            return Err(Error::new(ErrorKind::InvalidRecord, message));
        }
        Ok(())
    }
}

impl Replicas {
    /// Returns the check that the settings of a partition's topic ask for.
    pub(super) fn schema_id_check(&self, group: GroupId, catalog: Catalog) -> SchemaIdCheck {
        let partition = self.router.name_of(group);
        let mut check = SchemaIdCheck { catalog, partition, key: None, value: None };
        if let Some((name, _, topic, _)) = self.router.image().group(group) {
            let field_check = |field, header| FieldCheck {
                field,
                header,
                subject: format!("{name}-{field}"),
                accepted: None,
            };
            let validation = topic.settings.schema_validation();
            check.key = validation.keys.then(|| field_check("key", KEY_HEADER));
            check.value = validation.values.then(|| field_check("value", VALUE_HEADER));
        }
        check
    }

    /// Rejects a batch with a record whose schema is not registered for the topic.
    pub(super) async fn check_schema_ids(
        &self,
        target: &Target,
        batch: &RecordBatch,
        deadline: Instant,
    ) -> Result<(), Error> {
        let check_with = |catalog| {
            let mut check = self.schema_id_check(target.group, catalog);
            visit_records(&target.name, batch.clone(), move |index, record| {
                check.check(index, record)
            })
        };
        if check_with(self.cached_catalog()).await.is_ok() {
            return Ok(());
        }
        let current = self.current_catalog(deadline.min(Instant::now() + REGISTRY_TIMEOUT)).await;
        let (catalog, _) =
            current.map_err(|error| Error::new(ErrorKind::NotReady, error.message))?;
        check_with(catalog).await
    }
}
