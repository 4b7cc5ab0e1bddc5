//! `ottla events`: prints the recent events of the cluster.

use clap::Args;
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use client::{Call, Client, Error};
use jiff::Timestamp;
use protocol::api::EventView;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use server_core::event_gaps::GapReason;
use server_core::security::terminal::escape_line;
use server_core::tasks::boxed;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// The polling interval of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of events per request.
const EVENTS_MAX: usize = 10_000;

/// Flags of `ottla events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Show events from this long ago onwards
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "1h")]
    since: Duration,
    /// Keep printing new events as they occur
    #[arg(long, short)]
    follow: bool,
}

/// An event, or a gap with its additional fields.
#[derive(Debug, Serialize, Deserialize)]
struct Item {
    #[serde(flatten)]
    event: EventView,
    #[serde(flatten)]
    details: Map<String, Value>,
}

#[derive(Debug, Deserialize)]
struct Page {
    events: Vec<Item>,
    gaps: Vec<Item>,
    position: String,
}

/// Reads each event once, from whichever broker responds.
#[derive(Debug, Default)]
struct Reader {
    /// The query parameter that says where the next page starts.
    start: String,
    /// The last [`EVENTS_MAX`] items, because a later page may repeat a gap.
    returned: BTreeSet<EventView>,
    /// The nodes whose events the last response lacked.
    unreachable: BTreeSet<u64>,
}

impl Reader {
    async fn fetch(&self, client: &Client) -> Result<Page, Error> {
        let call = Call::get(format!("/v1/events?{}&limit={EVENTS_MAX}", self.start));
        client.call(&call).await?.json()
    }

    /// Returns the new events and gaps of a page, oldest first.
    fn advance(&mut self, Page { events, gaps: mut items, position }: Page) -> Vec<Item> {
        self.start = format!("after={position}");
        let known = std::mem::take(&mut self.unreachable);
        items.retain(|gap| {
            let reason = gap.details.get("reason").and_then(|it| GapReason::deserialize(it).ok());
            let is_temporary = reason == Some(GapReason::Unreachable);
            self.unreachable.extend(is_temporary.then_some(gap.event.node));
            !(is_temporary && known.contains(&gap.event.node))
        });
        items.extend(events);
        items.sort_by_key(|item| item.event.at_ms);
        items.retain(|item| self.returned.insert(item.event.clone()));
        while self.returned.len() > EVENTS_MAX {
            self.returned.pop_first();
        }
        items
    }
}

/// Prints the events.
#[boxed(?Send)]
pub async fn run(args: EventsArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let lookback_ms = i64::try_from(args.since.as_millis()).unwrap_or(i64::MAX);
    let since_ms = Timestamp::now().as_millisecond().saturating_sub(lookback_ms);
    let mut reader = Reader { start: format!("since_ms={since_ms}"), ..Reader::default() };
    let mut page = reader.fetch(client).await?;
    loop {
        let items = reader.advance(page);
        for item in &items {
            match output.format() {
                Format::Json => output.json(item)?,
                Format::Text => output.line(format_event(&item.event))?,
            }
        }
        output.flush()?;
        if !args.follow {
            if items.is_empty() {
                output.note("no events in this period");
            }
            return Ok(Exit::Done);
        }
        page = next_page(&reader, client, output).await?;
    }
}

/// Polls once, or until the cluster responds again.
async fn next_page(reader: &Reader, client: &Client, output: &mut Output) -> Result<Page, Error> {
    let mut is_waiting = false;
    loop {
        sleep(POLL_INTERVAL).await;
        match reader.fetch(client).await {
            Err(error) if error.is_transient() => {
                if !std::mem::replace(&mut is_waiting, true) {
                    output.note(format!("still following, although a request failed: {error}"));
                }
            }
            page => return page,
        }
    }
}

fn format_event(event: &EventView) -> String {
    let time = Timestamp::from_millisecond(event.at_ms).map_or_default(|time| format!("{time:.3}"));
    format!("{time:<24}  {:<15}  {}", event.kind, escape_line(&event.text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_node_is_reported_once_per_outage() {
        let mut reader = Reader::default();
        for (at_ms, (is_down, expected)) in
            [(true, 1), (true, 0), (false, 0), (true, 1)].into_iter().enumerate()
        {
            let gap = serde_json::json!({
                "at_ms": at_ms, "node": 2, "number": 0, "kind": "gap", "text": "",
                "reason": "unreachable",
            });
            let gaps = Vec::from_iter(is_down.then(|| serde_json::from_value(gap).unwrap()));
            let page = Page { events: Vec::new(), gaps, position: String::new() };
            assert_eq!(reader.advance(page).len(), expected, "{at_ms}");
        }
    }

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
