//! Sends service status notifications to systemd (`sd_notify(3)`). Nothing is sent if the server does not run under
//! systemd.

use sd_notify::{NotifyState, notify, watchdog_enabled};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// Notifies systemd that the server is ready.
pub(crate) fn ready() {
    tell(NotifyState::Ready);
}

/// Notifies systemd that the server is shutting down.
pub(crate) fn stopping() {
    tell(NotifyState::Stopping);
}

fn tell(state: NotifyState<'_>) {
    if let Err(error) = notify(&[state]) {
        tracing::debug!(%error, "cannot notify systemd");
    }
}

/// Sends watchdog pings three times per watchdog timeout, so that systemd restarts a server that hangs.
pub(crate) async fn keep_alive() -> Infallible {
    let Some(within) = watchdog_enabled() else { return std::future::pending().await };
    loop {
        tell(NotifyState::Watchdog);
        sleep((within / 3).max(Duration::from_millis(1))).await;
    }
}
