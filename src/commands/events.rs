//! `ottla events`: prints the recent events of the cluster.

use crate::cli::duration;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use clap::Args;
use client::Client;
use jiff::Timestamp;
use protocol::api::EventView;
use server::security::terminal::escape_line;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// The polling interval of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum clock skew between brokers, in milliseconds, that `--follow` tolerates without
/// missing events.
const CLOCK_SKEW_MS_MAX: i64 = 10_000;
/// The maximum number of events per request.
const EVENTS_MAX: usize = 10_000;

/// Flags of `ottla events`.
#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Show events from this long ago onwards
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "1h")]
    since: Duration,
    /// Keep printing new events as they occur
    #[arg(long, short)]
    follow: bool,
}

/// Prints the events.
pub(crate) async fn run(
    args: EventsArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let lookback_ms = i64::try_from(args.since.as_millis()).unwrap_or(i64::MAX);
    let mut since_ms = Timestamp::now().as_millisecond().saturating_sub(lookback_ms);
    let mut printed: BTreeSet<(u64, i64, u64)> = BTreeSet::new();
    loop {
        let events = client.events(since_ms, EVENTS_MAX).await?;
        for event in &events {
            if !printed.insert((event.node, event.at_ms, event.number)) {
                continue;
            }
            match output.format() {
                Format::Json => output.json(event)?,
                Format::Text => output.line(format_event(event))?,
            }
        }
        if !args.follow {
            if output.shows_done_as_text() {
                output.flush()?;
                for broker in client.cluster().await?.brokers.iter().filter(|it| !it.alive) {
                    output.note(format!(
                        "the events of broker {} are missing: it does not respond",
                        broker.id
                    ));
                }
            }
            if events.is_empty() {
                output.note("no events in this period");
            }
            return Ok(Exit::Done);
        }
        output.flush()?;
        if let Some(last) = events.last() {
            since_ms = since_ms.max(last.at_ms - CLOCK_SKEW_MS_MAX);
            printed.retain(|(_, at_ms, _)| *at_ms >= since_ms);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn format_event(event: &EventView) -> String {
    let time =
        Timestamp::from_millisecond(event.at_ms).map(|time| time.to_string()).unwrap_or_default();
    format!("{time:<24}  {:<15}  {}", event.kind, escape_line(&event.text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_line_has_the_timestamp_kind_and_message() {
        let kind = "leader".to_owned();
        let text = "node 1 leads t-0".to_owned();
        let event = EventView { at_ms: 1_700_000_000_123, node: 1, number: 7, kind, text };
        assert_eq!(
            format_event(&event),
            "2023-11-14T22:13:20.123Z  leader           node 1 leads t-0"
        );
    }
}
