//! Logs the groups of which this node becomes leader: one line per group, or one summary line for
//! many.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use storage::Term;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::NodeId;

/// The interval over which leadership changes are collected before they are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of groups logged individually per interval; more are summarized in one line.
const LINES_MAX: usize = 4;

/// The leadership changes that have not been logged yet.
#[derive(Debug, Default)]
pub(crate) struct LeadershipChangeLogger(Mutex<Vec<(String, Term)>>);

impl LeadershipChangeLogger {
    /// Records that this node became leader of `group`.
    pub(crate) fn record_elected(&self, group: &str, term: Term) {
        self.pending().push((group.to_owned(), term));
    }

    fn pending(&self) -> MutexGuard<'_, Vec<(String, Term)>> {
        self.0.lock().expect("nothing panics under this lock")
    }

    fn flush(&self, node: NodeId) {
        let elected = std::mem::take(&mut *self.pending());
        if elected.len() <= LINES_MAX {
            for (group, term) in elected {
                tracing::info!(%node, %term, "leads {group}");
            }
        } else {
            tracing::info!(%node, "{}", summary(&elected));
        }
    }
}

fn summary(elected: &[(String, Term)]) -> String {
    let names: Vec<&str> =
        elected.iter().take(LINES_MAX).map(|(group, _)| group.as_str()).collect();
    format!("leads {} more groups: {}, …", elected.len(), names.join(", "))
}

/// Logs the collected leadership changes periodically until the node shuts down.
pub(crate) async fn run(logger: &LeadershipChangeLogger, node: NodeId, closing: CancellationToken) {
    let mut ticker = interval(LOG_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = closing.cancelled() => return logger.flush(node),
            _ = ticker.tick() => logger.flush(node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_message_counts_all_groups_and_names_the_first_few() {
        let elected: Vec<(String, Term)> =
            (0..6).map(|p| (format!("t-{p}"), Term::new(1))).collect();
        assert_eq!(summary(&elected), "leads 6 more groups: t-0, t-1, t-2, t-3, …");
    }
}
