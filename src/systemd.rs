//! What systemd is told of a server that it has started (`sd_notify(3)`): without systemd, nothing is sent.

use sd_notify::{NotifyState, notify, watchdog_enabled};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// Notifies systemd that the server is ready.
pub(super) fn ready() {
    tell(NotifyState::Ready);
}

/// It is about to end.
pub(super) fn stopping() {
    tell(NotifyState::Stopping);
}

fn tell(state: NotifyState<'_>) {
    if let Err(error) = notify(&[state]) {
        tracing::debug!(%error, "systemd was not told");
    }
}

/// Gives signs of life as often as systemd wants them: one that hangs is started anew.
pub(super) async fn keep_alive() -> Infallible {
    let Some(within) = watchdog_enabled() else { return std::future::pending().await };
    loop {
        tell(NotifyState::Watchdog);
        sleep((within / 3).max(Duration::from_millis(1))).await;
    }
}
