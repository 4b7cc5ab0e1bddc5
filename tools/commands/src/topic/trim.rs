//! `ottla topic trim`.

use crate::guard::{GuardFlags, Prompt};
use crate::held_back;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::{self, Position};
use client::Client;
use protocol::{PartitionId, TopicName};

/// Flags of `ottla topic trim`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla topic trim orders -p 0 --before 1000     keep offset 1000 and later
  ottla topic trim orders -p 0 --before -100     keep the last 100 records
  ottla topic trim orders -p 0 --before @-7d     keep the records of the last 7 days")]
pub struct TrimArgs {
    /// The topic to trim
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
    /// The partition to trim
    #[arg(long, short, alias = "partitions", value_name = "P")]
    #[arg(value_parser = position::parse_partition, allow_negative_numbers = true)]
    partition: u32,
    /// The first record to keep: latest (keep none), N (an offset), -N (the last N records), or
    /// @TIME (a date, RFC 3339, ms since 1970, or -1h)
    #[arg(long, alias = "offset", short_alias = 'o')]
    #[arg(value_name = "WHERE", allow_hyphen_values = true)]
    before: Position,
    #[command(flatten)]
    guard: GuardFlags,
}

/// Advances the log start offset of the partition.
pub(super) async fn run(
    args: TrimArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let TrimArgs { name, partition, before, guard } = args;
    super::check_partition_exists(client, &name, partition).await?;
    let partition = PartitionId(partition);
    let ends = client.offset_range(&name, partition).await?;
    let is_lookup = matches!(before, Position::Since(_) | Position::Ago(_));
    let before =
        before.resolve(client, &name, partition, ends.log_start..ends.high_watermark).await?;
    if is_lookup {
        // A lookup by time stops at an open transaction, so warn if one has limited the trim.
        let mut held =
            held_back::in_partitions(client, [(name.as_str(), partition.0)].into()).await;
        held.retain(|held| held.last_stable_offset <= before);
        held_back::warn(&held, output);
    }
    let topic = &name;
    let trim = |client: Client| async move { client.trim(topic, partition, before).await };
    let impact = client.preview(trim).await?;
    let question =
        format!("Remove the records of {name} partition {partition} before offset {before}?");
    if !guard.review(std::slice::from_ref(&impact), (Prompt::Always, &question), output).await? {
        return Ok(Exit::Done);
    }
    let ends = output.with_spinner("trimming", trim(client.confirming(&impact))).await?;
    output.done(&ends, |ends| {
        format!("{name} partition {partition}: offsets {}..{}", ends.log_start, ends.high_watermark)
    })?;
    Ok(Exit::Done)
}
