//! Makes the location of tiered storage unreachable for all nodes.
//!
//! Measured effect: requests to the bucket that failed.

use std::time::Duration;

use super::{Effect, FaultInjection, InjectionError};
use crate::timeouts::ScaledDeadline;

/// How long an outage may be extended until a request fails, since the S3 client hides a short one
/// by retrying.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn outage(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let Some(bucket) = fault.cluster().bucket.clone() else {
        return Err(InjectionError::Impossible("the cluster has no tiered storage".to_owned()));
    };
    let Ok(_outage) = bucket.outage.try_lock() else {
        return Err(InjectionError::Skipped("the bucket is already down".to_owned()));
    };
    let admin = fault.cluster().admin.clone();
    let before = admin.tiering().await.map_err(InjectionError::Skipped)?;
    fault.record_start(&[], &[]);
    bucket.toggle_outage()?;
    fault.hold().await;
    let mut deadline = ScaledDeadline::after(FAILURE_TIMEOUT);
    let failed = deadline.until(async || {
        let increases = admin.tiering().await?.into_iter().filter_map(|now| {
            let earlier = before.iter().find(|earlier| earlier.node == now.node)?;
            now.failed_requests.checked_sub(earlier.failed_requests)
        });
        let failed: u64 = increases.sum();
        if failed > 0 { Ok(failed) } else { Err("no request has failed".to_owned()) }
    });
    let failed = failed.await.unwrap_or(0);
    bucket.toggle_outage()?;
    Ok(Effect::default().with("bucket_requests_failed", failed))
}
