//! Shows the progress of a mirror, with the time that it still needs.

use super::engine::Mirror;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between progress lines where no terminal shows the display.
const NOTE_INTERVAL: Duration = Duration::from_secs(30);
/// The number of refreshes from which the remaining time is estimated.
const SAMPLES_MAX: usize = 120;

/// Shows the progress until it is dropped.
pub(super) async fn show_progress(mirror: &Mirror<'_>, activity: &str) -> ! {
    let display = mirror.reporter.progress(activity);
    let mut estimate = Estimate::default();
    let mut noted_at = Instant::now();
    loop {
        sleep(REFRESH_INTERVAL).await;
        let mut text = mirror.progress().totals().summary();
        if let Some(remaining) = estimate.update(Instant::now(), mirror.progress().backlog()) {
            text = format!("{text}, about {} left", format_time(remaining));
        }
        if display.is_hidden() && noted_at.elapsed() >= NOTE_INTERVAL {
            mirror.reporter.note(&text);
            noted_at = Instant::now();
        }
        display.set_message(text);
    }
}

/// The recent backlogs, oldest first.
#[derive(Default)]
struct Estimate(VecDeque<(Instant, u64)>);

impl Estimate {
    /// Returns the time until the backlog is gone, if it is shrinking. That includes the records
    /// which arrive meanwhile.
    fn update(&mut self, now: Instant, backlog: u64) -> Option<Duration> {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, backlog));
        let (since, earlier) = self.0.front().filter(|_| backlog > 0)?;
        let copied = earlier.checked_sub(backlog)?;
        let ms = ((now - *since).as_millis() * u128::from(backlog)).checked_div(copied.into())?;
        Some(Duration::from_millis(ms.try_into().ok()?))
    }
}

fn format_time(time: Duration) -> String {
    let minutes = time.as_secs() / 60;
    match minutes {
        0..2 => format!("{} s", time.as_secs().max(1)),
        2..60 => format!("{minutes} min"),
        60.. => format!("{} h {} min", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shrinking_backlog_has_a_remaining_time() {
        let start = Instant::now();
        let mut estimate = Estimate::default();
        for (seconds, backlog, expected) in [
            (0, 1000, None),
            (5, 1100, None),
            (10, 999, Some("2 h 46 min")),
            (20, 900, Some("3 min")),
            (30, 250, Some("10 s")),
            (40, 0, None),
        ] {
            let remaining = estimate.update(start + Duration::from_secs(seconds), backlog);
            assert_eq!(remaining.map(format_time).as_deref(), expected);
        }
    }
}
