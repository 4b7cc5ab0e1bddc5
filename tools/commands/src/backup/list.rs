//! `ottla backup list`: the backups in a directory or bucket.

use super::location::Location;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Size;
use cli::table::Table;
use copy::backup::{self, BackupListEntry};
use jiff::Timestamp;

/// Flags of `ottla backup list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    location: Location,
}

/// Lists the backups, oldest first.
pub(super) async fn run(args: &ListArgs, output: &mut Output) -> Result<Exit, Failure> {
    let storage = args.location.open(false, output).await?;
    let entries = backup::list(&storage).await?;
    output.result(&entries, |entries| {
        let mut table = Table::new(["SNAPSHOT", "TOPICS", "SIZE", "COMPLETE"]).right_align([1, 2]);
        for entry in entries {
            let complete = match (entry.is_complete, &entry.selection, entry.omitted.first()) {
                _ if entry.error.is_some() => "no, unreadable".to_owned(),
                (true, None, _) if entry.without_tiered_records => {
                    "yes, with the tier location".to_owned()
                }
                (true, None, _) => "yes".to_owned(),
                (true, Some(pattern), _) => format!("yes, for --topics {pattern}"),
                (false, _, Some(first)) => format!("no, missing {first}"),
                (false, _, None) => "no, interrupted or running".to_owned(),
            };
            let topics = entry.topics.to_string();
            let size = Size(entry.bytes).to_string();
            table.row([entry.snapshot.clone(), topics, size, complete]);
        }
        let states = entries.iter().filter_map(format_tiered_topics);
        [table.render()].into_iter().chain(states).collect::<Vec<_>>().join("\n\n")
    })?;
    Ok(Exit::Done)
}

fn format_tiered_topics(entry: &BackupListEntry) -> Option<String> {
    let topics = entry.tiered_topics.as_ref().filter(|topics| !topics.is_empty())?;
    let mut table =
        Table::new(["TOPIC", "PARTITIONS", "SIZE", "UPDATED", "ENDS"]).right_align([1, 2]);
    for topic in topics {
        let updated = Timestamp::from_millisecond(topic.updated_ms).unwrap_or_default();
        let end = |end: &Option<u64>| end.map_or_else(|| "?".to_owned(), |end| end.to_string());
        table.row([
            topic.topic.clone(),
            topic.end_offsets.len().to_string(),
            Size(topic.bytes).to_string(),
            updated.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            topic.end_offsets.iter().map(end).collect::<Vec<_>>().join(","),
        ]);
    }
    let kind = match entry.snapshot.split('.').nth(1) {
        None => "Tiered topics",
        Some("deleted") => "Deleted topics",
        Some(_) => "Abandoned histories",
    };
    Some(format!("{kind} in {}:\n{}", entry.snapshot, table.render()))
}
