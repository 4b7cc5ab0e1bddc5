//! Finds the schemas that records from a tier location name, and that the target will lack. The
//! location can be newer than every copy of `_schemas`.

use super::reader::SavedLog;
use crate::error::Error;
use crate::text::{first_names, pluralize};
use crate::transfer::batch;
use crate::transfer::log::{Log, RemoteLog};
use crate::transfer::remote::RemoteCluster;
use crate::transfer::schemas::{NamedSchemas, is_registry};
use crate::transfer::source::SourceTopic;
use protocol::api::Inventory;
use schema::SchemaId;
use server_core::registry::{Catalog, TOPIC};
use uuid::Uuid;

const PAGE_BYTES_MAX: u64 = 1 << 20;

/// Returns the ids that neither the `restored` topics nor the target's copy of the registry with
/// the topic id `source` have. An unrelated registry has other schemas under the same ids.
pub(super) async fn find(
    named: &NamedSchemas,
    source: Uuid,
    restored: &[(SourceTopic, Vec<SavedLog<'_>>)],
    target: &RemoteCluster,
    inventory: &Inventory,
) -> Result<Vec<SchemaId>, Error> {
    let mut missing: Vec<SchemaId> = named.iter().collect();
    let saved = restored.iter().filter(|(topic, _)| topic.name.as_str() == TOPIC);
    for log in saved.flat_map(|(_, logs)| logs) {
        remove_known(&mut missing, log).await?;
    }
    let existing = inventory.topics.iter().filter(|it| is_registry(it)).find(|topic| {
        topic.id == source || topic.origin.as_ref().is_some_and(|it| it.source_topic_id == source)
    });
    if let Some(topic) = existing {
        let topic = SourceTopic::from_inventory(inventory.cluster_id, topic.clone())?;
        match remove_known(&mut missing, &RemoteLog::new(target, &topic, topic.id, 0)).await {
            Err(error) if error.error_code == Some(protocol::ErrorKind::NotAllowed.row().code) => {}
            removed => removed?,
        }
    }
    Ok(missing)
}

async fn remove_known(ids: &mut Vec<SchemaId>, log: &impl Log) -> Result<(), Error> {
    let mut catalog = Catalog::default();
    let mut from = 0;
    while !ids.is_empty() {
        let page = log.read(from, PAGE_BYTES_MAX).await?;
        if page.next <= from {
            break;
        }
        from = page.next;
        for batch in &page.batches {
            let records = batch::records(batch);
            for (_, record) in
                records.map_err(|error| batch::corruption_failure(&log.name(), &error))?
            {
                // Skip a record that cannot be replayed, as the brokers do.
                drop(catalog.replay(record.key.as_deref(), record.value.as_deref()));
            }
        }
    }
    log.release();
    ids.retain(|id| catalog.schema(*id).is_none());
    Ok(())
}

/// Returns the line of the plan that names the `missing` ids.
pub(super) fn warning(missing: &[SchemaId]) -> Option<String> {
    let ids: Vec<String> = missing.iter().map(ToString::to_string).collect();
    (!ids.is_empty()).then(|| {
        format!(
            "! records name {} that the restore cannot find: {}; import the schemas under these \
             ids",
            pluralize(ids.len(), "schema id"),
            first_names(&ids)
        )
    })
}
