//! `ottla group describe`.

use super::or_dash;
use crate::held_back;
use cli::clock::{self, format_age};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Count, pluralize};
use cli::table::Table;
use client::Client;
use protocol::api::{GroupView, LagProgress, LagView, PlaceView};
use server_core::coordinator::GroupName;
use std::collections::BTreeMap;

/// Flags of `ottla group describe`.
#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// The group to describe
    #[arg(value_parser = super::parse_name)]
    name: GroupName,
}

/// Prints the state, members and offsets of a group.
pub(super) async fn run(
    args: DescribeArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let group = match client.describe_group(args.name.as_str()).await {
        Ok(group) => group,
        Err(error) => return Err(super::group_failure(client, &args.name, error).await),
    };
    output.result(&group, |group| format_group(group, clock::now_ms()))?;
    output.flush()?;
    let partitions = group.offsets.iter().map(|row| (row.topic.as_str(), row.partition)).collect();
    held_back::warn(&held_back::in_partitions(client, partitions).await, output);
    Ok(Exit::Done)
}

fn format_group(group: &GroupView, now_ms: i64) -> String {
    let mut text = format!(
        "group        {}\nstate        {}\ngeneration   {}\nassignor     {}\ncoordinator  {}\n\
         lag          {}",
        group.group,
        group.state,
        group.generation,
        group.assignor,
        group.coordinator,
        Count(group.lag),
    );
    let unknown = group.offsets.iter().filter(|row| row.lag.is_none()).count();
    if unknown > 0 {
        text += ", plus an unknown number in ";
        text += &pluralize(unknown, "partition");
    }
    if let Some(row) = group.offsets.iter().find(|row| row.progress == group.progress) {
        text += "\nprogress     ";
        text += &explain(row, now_ms);
    }
    for table in [members_table(group), offsets_table(group, now_ms)].into_iter().flatten() {
        text += "\n\n";
        text += &table;
    }
    text
}

const fn progress_name(progress: LagProgress) -> &'static str {
    match progress {
        LagProgress::CaughtUp => "caught up",
        LagProgress::KeepingUp => "keeping up",
        LagProgress::CatchingUp => "catching up",
        LagProgress::FallingBehind => "falling behind",
        LagProgress::NoMember => "no member",
        LagProgress::Stuck => "stuck",
        LagProgress::Unknown => "unknown",
    }
}

fn age_since(time_ms: Option<i64>, now_ms: i64) -> String {
    format_age(time_ms.map(|ms| u64::try_from(now_ms.saturating_sub(ms)).unwrap_or(0)))
}

/// Describes the progress of a group by one of its worst partitions.
fn explain(row: &LagView, now_ms: i64) -> String {
    let name = progress_name(row.progress);
    let at = format!("{}-{}", row.topic, row.partition);
    let reason = match row.progress {
        LagProgress::CaughtUp | LagProgress::KeepingUp => return name.to_owned(),
        LagProgress::CatchingUp => format!("the lag in {at} is shrinking"),
        LagProgress::FallingBehind => format!("the lag in {at} is not shrinking"),
        LagProgress::NoMember => format!("nothing reads {at}"),
        LagProgress::Stuck => {
            let poll = match row.polled_at_ms {
                Some(_) => format!("was {} ago", age_since(row.polled_at_ms, now_ms)),
                None => "is unknown".to_owned(),
            };
            let stalled = age_since(row.stalled_since_ms, now_ms);
            format!("the offset in {at} has not moved for at least {stalled}; the last poll {poll}")
        }
        LagProgress::Unknown if row.lag.is_none() => format!("{at} does not respond"),
        LagProgress::Unknown => format!("the coordinator has not seen a trend in {at} yet"),
    };
    format!("{name}: {reason}")
}

fn members_table(group: &GroupView) -> Option<String> {
    let headers = ["MEMBER", "CLIENT", "INSTANCE", "GENERATION", "ASSIGNMENT"];
    let mut table = Table::new(headers).right_align([3]);
    for member in &group.members {
        table.row([
            member.member_id.clone(),
            or_dash(Some(&member.client_id).filter(|client| !client.is_empty())),
            or_dash(member.instance_id.as_ref()),
            member.generation.to_string(),
            format_assignment(&member.assigned),
        ]);
    }
    (!group.members.is_empty()).then(|| table.render())
}

/// Formats partitions as `orders:0,2,4 users:1`.
fn format_assignment(partitions: &[PlaceView]) -> String {
    let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for PlaceView { topic, partition } in partitions {
        topics.entry(topic).or_default().push(partition.to_string());
    }
    let topics = topics.iter().map(|(topic, numbers)| format!("{topic}:{}", numbers.join(",")));
    let text = topics.collect::<Vec<_>>().join(" ");
    if text.is_empty() { "-".to_owned() } else { text }
}

fn offsets_table(group: &GroupView, now_ms: i64) -> Option<String> {
    let headers = [
        "TOPIC",
        "PARTITION",
        "COMMITTED",
        "START",
        "END",
        "LAG",
        "MEMBER",
        "OLDEST",
        "LAST POLL",
        "LAST COMMIT",
        "PROGRESS",
    ];
    let mut table = Table::new(headers).right_align([1, 2, 3, 4, 5, 7, 8, 9]);
    for row in &group.offsets {
        table.row([
            row.topic.clone(),
            row.partition.to_string(),
            or_dash(row.committed),
            or_dash(row.log_start),
            or_dash(row.log_end),
            or_dash(row.lag),
            or_dash(row.member_id.as_ref()),
            format_age(
                row.lag_seconds.filter(|_| row.lag > Some(0)).map(|it| it.saturating_mul(1000)),
            ),
            age_since(row.polled_at_ms, now_ms),
            age_since(row.committed_at_ms, now_ms),
            progress_name(row.progress).to_owned(),
        ]);
    }
    (!group.offsets.is_empty()).then(|| table.render())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_assignment_is_listed_by_topic() {
        let assigned = |topic: &str, partition| PlaceView { topic: topic.to_owned(), partition };
        assert_eq!(format_assignment(&[]), "-");
        assert_eq!(
            format_assignment(&[assigned("b", 1), assigned("a", 0), assigned("b", 3)]),
            "a:0 b:1,3"
        );
    }
}
