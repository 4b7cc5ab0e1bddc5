//! `ottla queue dead`.

use cli::clock::format_timestamp;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::table::Table;
use client::Client;
use protocol::api::DeadRecord;

/// The most records that the server returns in one page.
const PAGE_RECORDS_MAX: usize = 1000;
/// The most records that the command lists. It keeps them in memory.
const RECORDS_MAX: u32 = 1_000_000;

/// Flags of `ottla queue dead`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla queue dead senders
  ottla consume emails -p 0 -o 15 -n 1                 # opens a listed record
  ottla queue redrive senders -t emails -p 0 -o 15     # delivers it again")]
pub struct DeadArgs {
    /// The queue whose dead records are listed
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// List at most this many records
    #[arg(long, short, value_name = "N", default_value = "100")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(RECORDS_MAX)))]
    num: u32,
}

/// Lists dead records by topic, partition and offset.
pub(super) async fn run(
    args: DeadArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let queue = client.queue(&args.name);
    let wanted = usize::try_from(args.num).unwrap_or(usize::MAX);
    let mut records = Vec::new();
    let mut next = None;
    loop {
        let count = (wanted - records.len()).min(PAGE_RECORDS_MAX);
        let page = queue.dead_records(next.as_deref(), count).await?;
        records.extend(page.records);
        next = page.next;
        if next.is_none() || records.len() >= wanted {
            break;
        }
    }
    if records.is_empty() && output.format() == Format::Text {
        output.note("there are no dead records");
        return Ok(Exit::Done);
    }
    output.result(&records, |records| format_table(records))?;
    output.flush()?;
    if next.is_some() {
        output.warn("there are more dead records; list them with a higher --num");
    }
    Ok(Exit::Done)
}

fn format_table(records: &[DeadRecord]) -> String {
    let headers = ["TOPIC", "PARTITION", "OFFSET", "DELIVERIES", "DIED", "REASON"];
    let mut table = Table::new(headers).right_align([1, 2, 3]);
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    for record in records {
        table.row([
            record.topic.clone(),
            record.partition.to_string(),
            record.offset.to_string(),
            or_dash(record.delivery_count.map(|count| count.to_string())),
            or_dash(record.died_at.map(format_timestamp)),
            or_dash(record.reason.clone()),
        ]);
    }
    table.render()
}
