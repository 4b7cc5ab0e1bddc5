//! `ottla group reset`: previews an offset reset, and applies it only with `--execute`.

use super::or_dash;
use crate::guard::{self, YesFlag};
use crate::{held_back, topic};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::position::Position;
use cli::table::Table;
use client::{Client, Reset, ResetTo};
use protocol::TopicName;
use protocol::api::ResetRow;
use server_core::coordinator::GroupName;

/// Flags of `ottla group reset`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla group reset billing --to earliest            preview the reset
  ottla group reset billing --to earliest --execute  apply the reset
  ottla group reset billing --to @-1h -t orders      to the first record of the last hour
  ottla group reset billing --to -100                to the last 100 records of each partition
  ottla group reset billing --by -100                100 records back from the committed offsets")]
pub struct ResetArgs {
    /// The group to reset; it must have no members
    #[arg(value_parser = super::parse_name)]
    name: GroupName,
    /// Target position: earliest, latest, N (an offset), -N (the last N records of each partition),
    /// or @TIME (a date, RFC 3339, ms since 1970, or -1h)
    #[arg(long, value_name = "WHERE", required_unless_present = "by", conflicts_with = "by")]
    #[arg(alias = "to-offset", allow_hyphen_values = true)]
    to: Option<Position>,
    /// Shift the offsets by this many records; a negative count moves them back
    #[arg(long, alias = "shift-by", value_name = "COUNT", allow_hyphen_values = true)]
    by: Option<i64>,
    /// Reset only this topic; repeatable. By default, all partitions with a committed offset are
    /// reset
    #[arg(long = "topic", short, value_name = "TOPIC", value_parser = topic::parse_name)]
    #[arg(alias = "topics", value_delimiter = ',')]
    topics: Vec<TopicName>,
    /// Apply the reset instead of previewing it
    #[arg(long)]
    execute: bool,
    /// Only preview the reset, which is the default
    #[arg(long, hide = true, conflicts_with = "execute")]
    dry_run: bool,
    #[command(flatten)]
    sure: YesFlag,
}

/// Prints the new offsets, and commits them if `--execute` is given.
pub(super) async fn run(
    args: ResetArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let ResetArgs { name, to, by, topics, execute, dry_run, sure } = args;
    let execute = execute && !dry_run;
    let position = to;
    let to = match (to, by) {
        (Some(to), _) => to.into(),
        (None, Some(by)) => ResetTo::Shift(by),
        (None, None) => return Err(Failure::new(Exit::Usage, "--to or --by is required")),
    };
    let topics = topics.iter().map(ToString::to_string).collect();
    let reset = Reset { to, topics, dry_run: true };
    let reset = client.reset_group(name.as_str(), &reset);
    let offsets = output.with_spinner("querying the partitions", reset).await?;
    if offsets.is_empty() {
        let message =
            format!("group {name} has no committed offsets, so there is nothing to reset");
        return Err(Failure::new(Exit::NotFound, message).hint(
            "pass --topic TOPIC to set its offsets in that topic; `ottla group list` shows the groups",
        ));
    }
    let (group, rows) = (name.as_str(), offsets.as_slice());
    let apply = |client: Client| async move { client.apply_reset(group, rows).await };
    let impact = client.preview(apply).await?;
    // Try the reset without accepting any loss first. The broker checks for members before losses,
    // so an active group fails before the prompt.
    let is_refused = execute && guard::unless_refused(apply(client.clone()).await)?.is_none();
    let is_lossy = guard::warn(&impact, output);
    if is_refused {
        output.confirm(sure.yes || !is_lossy, &format!("Reset the offsets of {name}?")).await?;
        apply(client.confirming(&impact)).await?;
    }
    match output.format() {
        Format::Json => {
            let result =
                serde_json::json!({ "dry_run": !execute, "offsets": offsets, "impact": impact });
            output.json(&result)?;
        }
        Format::Text if execute => output.done(&offsets, |offsets| format_rows(offsets))?,
        Format::Text => output.line(format_rows(&offsets))?,
    }
    output.flush()?;
    if let Some(position) = position {
        warn_if_held_back(client, position, &offsets, output).await;
    }
    for row in &offsets {
        if let Some(requested) = out_of_range_offset(to, row) {
            let ResetRow { topic, partition, to, .. } = row;
            output.note(format!(
                "{topic} partition {partition} has no offset {requested}: the nearest valid offset is {to}"
            ));
        }
    }
    if !execute {
        output.note("nothing was changed; pass --execute to apply the reset");
    }
    Ok(Exit::Done)
}

/// Names the open transactions that have kept a reset from going further.
pub(crate) async fn warn_if_held_back(
    client: &Client,
    to: Position,
    rows: &[ResetRow],
    output: &Output,
) {
    if to == Position::Earliest {
        return;
    }
    let mut held = held_back::in_topics(client, rows.iter().map(|row| row.topic.as_str())).await;
    held.retain(|held| {
        let row = rows.iter().find(|it| it.topic == held.topic && it.partition == held.partition);
        row.is_some_and(|row| {
            row.to >= held.last_stable_offset || matches!(to, Position::BeforeEnd(_))
        })
    });
    held_back::warn(&held, output);
}

/// Formats the old and new offset of each partition as a table.
pub(crate) fn format_rows(rows: &[ResetRow]) -> String {
    let mut table = Table::new(["TOPIC", "PARTITION", "FROM", "TO"]).right_align([1, 2, 3]);
    for row in rows {
        table.row([
            row.topic.clone(),
            row.partition.to_string(),
            or_dash(row.from),
            row.to.to_string(),
        ]);
    }
    table.render()
}

/// Returns the requested offset if it was out of range and had to be clamped.
fn out_of_range_offset(to: ResetTo, row: &ResetRow) -> Option<i128> {
    let requested = match to {
        ResetTo::Offset(offset) => i128::from(offset),
        ResetTo::Shift(by) => i128::from(row.from?) + i128::from(by),
        ResetTo::Earliest | ResetTo::Latest | ResetTo::Timestamp(_) | ResetTo::Last(_) => {
            return None;
        }
    };
    (requested != i128::from(row.to)).then_some(requested)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_out_of_range_reset_offset_is_reported() {
        let row = |from, to| ResetRow { topic: "t".to_owned(), partition: 0, from, to };
        for (to, row, expected) in [
            (ResetTo::Offset(4), row(Some(2), 4), None),
            (ResetTo::Offset(99), row(Some(2), 4), Some(99)),
            (ResetTo::Shift(-2), row(Some(2), 0), None),
            (ResetTo::Shift(-3), row(Some(2), 0), Some(-1)),
            (ResetTo::Latest, row(None, 4), None),
        ] {
            assert_eq!(out_of_range_offset(to, &row), expected, "{row:?}");
        }
    }
}
