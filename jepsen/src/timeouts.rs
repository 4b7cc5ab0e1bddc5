//! Timeouts that scale with the machine's load.
//!
//! A timeout exists to detect conditions that never become true. It must not expire just because
//! the machine is busy, or the verdict would depend on the load. A timeout is therefore consumed in
//! proportion to the CPU share that each process gets: with sixteen busy loops on two processors,
//! it lasts more than eight times as long.

use std::fs;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// The file with the load averages over 1, 5 and 15 minutes, followed by
/// `runnable processes/all processes`.
const LOADAVG_PATH: &str = "/proc/loadavg";
/// The polling interval for conditions that have no notification.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The remaining time of a load-scaled timeout.
#[derive(Debug)]
pub struct ScaledDeadline {
    remaining: Duration,
    last_check: Instant,
}

impl ScaledDeadline {
    /// Creates a deadline that expires after `remaining` on an idle machine.
    pub fn after(remaining: Duration) -> Self {
        Self { remaining, last_check: Instant::now() }
    }

    /// Returns whether the timeout has expired.
    pub fn is_expired(&mut self) -> bool {
        let now = Instant::now();
        let spent = (now - self.last_check).div_f64(load_factor());
        self.last_check = now;
        self.remaining = self.remaining.saturating_sub(spent);
        self.remaining.is_zero()
    }

    /// Polls `condition` until it succeeds. On timeout, returns its last error.
    pub async fn until<T>(
        &mut self,
        mut condition: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        loop {
            match condition().await {
                Ok(value) => return Ok(value),
                Err(reason) if self.is_expired() => return Err(reason),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits for `work` to complete. Returns `None` on timeout.
    pub async fn within<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            match timeout(POLL_INTERVAL, work.as_mut()).await {
                Ok(value) => return Some(value),
                Err(_) if self.is_expired() => return None,
                Err(_) => {}
            }
        }
    }
}

/// Scales `time`, a duration on an idle machine, by the current load.
pub fn scaled_by_load(time: Duration) -> Duration {
    time.mul_f64(load_factor())
}

/// Whether time is simulated. Simulated time advances only when no task is runnable, so the load is
/// irrelevant.
static IS_SIMULATED: AtomicBool = AtomicBool::new(false);

/// Disables load scaling for the rest of the process, for use with simulated time.
pub fn simulate_time() {
    IS_SIMULATED.store(true, Ordering::Relaxed);
}

/// Returns the number of runnable processes per processor, at least 1.
fn load_factor() -> f64 {
    if IS_SIMULATED.load(Ordering::Relaxed) {
        return 1.0;
    }
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let runnable =
        fs::read_to_string(LOADAVG_PATH).ok().and_then(|text| parse_runnable(&text)).unwrap_or(0.0);
    let processors = u32::try_from(processors).map_or(1.0, f64::from);
    (runnable / processors).max(1.0)
}

/// Parses the number of runnable processes: the current count or the one-minute average, whichever
/// is higher.
fn parse_runnable(text: &str) -> Option<f64> {
    let mut fields = text.split_whitespace();
    let average: f64 = fields.next()?.parse().ok()?;
    let now: f64 = fields.nth(2)?.split('/').next()?.parse().ok()?;
    Some(average.max(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_load_is_the_maximum_of_runnable_tasks_and_load_average() {
        assert_eq!(parse_runnable("0.25 0.50 0.40 18/300 4711\n"), Some(18.0));
        assert_eq!(parse_runnable("12.50 0.50 0.40 2/300 4711\n"), Some(12.5));
        assert_eq!(parse_runnable("no load"), None);
        assert!(load_factor() >= 1.0);
    }

    #[tokio::test]
    async fn wait_returns_on_success_or_times_out_with_the_last_error() {
        let mut long = ScaledDeadline::after(Duration::from_mins(1));
        let mut expired = ScaledDeadline::after(Duration::ZERO);
        let mut polls = 0;
        let result = long.until(async || {
            polls += 1;
            if polls == 3 { Ok(polls) } else { Err("not yet".to_owned()) }
        });
        assert_eq!(result.await, Ok(3));
        let never = expired.until(async || Err::<(), _>("never".to_owned()));
        assert_eq!(never.await, Err("never".to_owned()));
        assert_eq!(expired.within(std::future::pending::<()>()).await, None);
        assert_eq!(long.within(async { 7 }).await, Some(7));
    }
}
