//! Logs the groups of which this node becomes leader: one line per group, or one summary line for many.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use storage::Term;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::NodeId;

/// The interval over which leadership changes are collected before they are logged.
const EVERY: Duration = Duration::from_secs(1);
/// The maximum number of groups logged individually per interval; more are summarized in one line.
const LINES_MAX: usize = 4;

/// The leadership changes that have not been logged yet.
#[derive(Debug, Default)]
pub(crate) struct LeadershipChangeLogger(Mutex<Vec<(String, Term)>>);

impl LeadershipChangeLogger {
    /// Records that this node became leader of `group`.
    pub(crate) fn leads(&self, group: &str, term: Term) {
        self.untold().push((group.to_owned(), term));
    }

    fn untold(&self) -> MutexGuard<'_, Vec<(String, Term)>> {
        self.0.lock().expect("nothing panics under this lock")
    }

    fn tell(&self, node: NodeId) {
        let led = std::mem::take(&mut *self.untold());
        if led.len() <= LINES_MAX {
            for (group, term) in led {
                tracing::info!(%node, %term, "leads {group}");
            }
        } else {
            tracing::info!(%node, "{}", many(&led));
        }
    }
}

fn many(led: &[(String, Term)]) -> String {
    let shown: Vec<&str> = led.iter().take(LINES_MAX).map(|(group, _)| group.as_str()).collect();
    format!("leads {} more groups: {}, …", led.len(), shown.join(", "))
}

/// Logs the collected leadership changes periodically until the node shuts down.
pub(crate) async fn run(
    announcer: &LeadershipChangeLogger,
    node: NodeId,
    closing: CancellationToken,
) {
    let mut rounds = interval(EVERY);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = closing.cancelled() => return announcer.tell(node),
            _ = rounds.tick() => announcer.tell(node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_message_counts_all_groups_and_names_the_first_few() {
        let led: Vec<(String, Term)> = (0..6).map(|p| (format!("t-{p}"), Term::new(1))).collect();
        assert_eq!(many(&led), "leads 6 more groups: t-0, t-1, t-2, t-3, …");
    }
}
