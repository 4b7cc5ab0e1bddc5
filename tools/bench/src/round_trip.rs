//! `--round-trip`: the network delay between temporary nodes.

use clap::Args;
use cli::duration;
use std::time::Duration;

/// The longest round trip. Temporary nodes use the default election timeout, which must span
/// several round trips.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(100);

/// The `--round-trip` flag, shared by several subcommands.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct RoundTripFlag {
    /// Add this round-trip time between these nodes, but not between them and the client (0ms to
    /// 100ms)
    #[arg(long, value_name = "TIME", value_parser = parse, requires = "demo")]
    round_trip: Option<Duration>,
}

impl RoundTripFlag {
    /// Returns the round-trip time, or `None` if the nodes connect directly.
    pub(super) fn round_trip(self) -> Option<Duration> {
        self.round_trip.filter(|time| !time.is_zero())
    }
}

fn parse(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text)?;
    if time > ROUND_TRIP_MAX {
        return Err(format!("must be 0ms to {ROUND_TRIP_MAX:?}"));
    }
    Ok(time)
}

/// Returns the clause that a report adds to its description of the nodes, which is empty without a
/// delay.
pub(super) fn describe(round_trip_ms: Option<f64>) -> String {
    round_trip_ms.map_or_default(|ms| format!(", round-trip={ms}ms"))
}
