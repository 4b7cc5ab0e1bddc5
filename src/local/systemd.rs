//! Sends service status notifications to systemd (`sd_notify(3)`). Nothing is sent if the server
//! does not run under systemd.

use sd_notify::{NotifyState, notify, watchdog_enabled};
use std::time::Duration;
use tokio::time::sleep;

/// Notifies systemd that the server is ready.
pub(crate) fn notify_ready() {
    send_state(NotifyState::Ready);
}

/// Notifies systemd that the server is shutting down.
pub(crate) fn notify_stopping() {
    send_state(NotifyState::Stopping);
}

fn send_state(state: NotifyState<'_>) {
    if let Err(error) = notify(&[state]) {
        tracing::debug!(%error, "cannot notify systemd");
    }
}

/// Sends watchdog pings three times per watchdog timeout, so that systemd restarts a server that
/// hangs.
pub(crate) async fn ping_watchdog() -> ! {
    let Some(timeout) = watchdog_enabled() else { std::future::pending::<!>().await };
    loop {
        send_state(NotifyState::Watchdog);
        sleep((timeout / 3).max(Duration::from_millis(1))).await;
    }
}
