//! Finds out which cluster answers at an advertised Kafka address.

use kafka_client::{Config, Pool};
use protocol::kafka::metadata;
use std::time::Duration;
use tokio::time::timeout;
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether the listener at `address` belongs to another cluster than `cluster_id`.
///
/// Returns `None` if it does not tell an anonymous client, because the check sends no credentials.
pub async fn is_other_cluster(address: &str, cluster_id: Uuid) -> Option<bool> {
    let pool = Pool::new(Config::default(), TIMEOUT);
    let request = metadata::Request { topics: Some(Vec::new()), ..Default::default() };
    let response = timeout(TIMEOUT, Box::pin(pool.call(address, 4..=12, &request))).await;
    Some(response.ok()?.ok()?.cluster_id? != cluster_id.to_string())
}
