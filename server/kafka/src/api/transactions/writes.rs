//! The transaction of a `Produce` request.

use super::{authorize_producer, protocol_of};
use crate::lookup::{self, ResolvedTopic};
use crate::state::Client;
use protocol::batch::{Sequenced, is_transactional};
use protocol::kafka::ErrorCode;
use protocol::kafka::produce::TopicProduceData;
use raft::Acks;
use server_broker::TransactionalWrite;
use server_core::transaction::{ProducerEpoch, TransactionalId};

/// The first version of `Produce` that adds its partitions to the transaction.
const PRODUCE_V2_VERSION_MIN: i16 = 12;

/// Checks that the client may write in a transaction of `id`, and returns the validated id.
pub(crate) fn authorize(
    client: &Client,
    id: &str,
    acks: Acks,
) -> Result<TransactionalId, ErrorCode> {
    let id = authorize_producer(client, id)?;
    if matches!(acks, Acks::Quorum) { Ok(id) } else { Err(ErrorCode::INVALID_REQUIRED_ACKS) }
}

/// Prepares the write of the transactional batches in the authorized `topics`, so that the
/// coordinator is asked at most once for all of them. The first of these batches names the
/// producer. Fails if there is none.
pub(crate) fn prepare(
    client: &Client,
    version: i16,
    id: TransactionalId,
    topics: &[(TopicProduceData, Result<ResolvedTopic, ErrorCode>)],
) -> Result<TransactionalWrite, ErrorCode> {
    let replicas = client.broker().replicas();
    let mut producer = None;
    let mut partitions = Vec::new();
    for (topic, resolved) in topics {
        let Ok(resolved) = resolved else { continue };
        for data in &topic.partition_data {
            let records = data.records.as_ref().filter(|records| is_transactional(records));
            let Some(batch) = records.and_then(|records| Sequenced::of(records)) else { continue };
            producer.get_or_insert(ProducerEpoch { id: batch.producer_id, epoch: batch.epoch });
            let partition = lookup::partition(data.index);
            partitions.extend(replicas.resolve_partition(&resolved.name, partition));
        }
    }
    let producer = producer.ok_or(ErrorCode::INVALID_RECORD)?;
    let protocol = protocol_of(version, PRODUCE_V2_VERSION_MIN);
    Ok(client.broker().transactions().prepare_write(id, producer, protocol, &partitions))
}
