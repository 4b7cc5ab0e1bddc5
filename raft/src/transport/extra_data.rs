//! Further data connections to a peer. One connection is served by one task, and many networks
//! limit the rate of one TCP flow.
//!
//! A group always uses the same connection, which keeps its requests in order. While that one is
//! down, the group uses the peer's first data connection, and the pipeline repeats a request that
//! overtakes another. These connections are optional: they say nothing about the peer's liveness,
//! and nodes before version 0.6 close them during the handshake.

use super::addresses::AddressSearch;
use super::backoff::{Backoff, HEALTHY_AFTER};
use super::calls::PendingCalls;
use super::dialler::{address_changed, dial, run_connection};
use super::lane::{ConnectionClass, ConnectionCode};
use super::local::LocalNodeContext;
use super::peer::Peer;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest delay between two attempts.
const REDIAL_WAIT_MAX: Duration = Duration::from_secs(10);

/// Keeps the data connection `number` up while the first one is. Runs until it is dropped.
pub(super) async fn run(
    local: Arc<LocalNodeContext>,
    peer: Arc<Peer>,
    number: u8,
    calls: Arc<PendingCalls>,
) {
    let code = ConnectionCode::extra_data(number);
    let mut target = peer.target();
    let mut backoff = Backoff::new(local.limits.redial_wait_min, REDIAL_WAIT_MAX);
    let mut search = AddressSearch::default();
    loop {
        if !peer.is_connected(ConnectionClass::Data) {
            backoff.reset();
            sleep(local.limits.redial_wait_max).await;
            continue;
        }
        let addresses = target.borrow_and_update().addresses.clone();
        for address in &addresses {
            let Ok((socket, _)) = dial(&local, &peer, code, address, &mut search).await else {
                continue;
            };
            calls.open();
            let established_at = Instant::now();
            let primary = addresses.first().map(String::as_str);
            let reason = tokio::select! {
                cause = run_connection(&local, &calls, ConnectionClass::Data, socket) => {
                    cause.to_string()
                }
                () = address_changed(&mut target, primary, address) => {
                    "the peer's address changed".to_owned()
                }
            };
            calls.mark_unavailable(&reason);
            calls.fail_written(&reason);
            tracing::debug!(peer = %peer.node, number, "lost a data connection: {reason}");
            if established_at.elapsed() >= HEALTHY_AFTER {
                backoff.reset();
            }
            break;
        }
        sleep(backoff.next_delay(rand::random())).await;
    }
}
