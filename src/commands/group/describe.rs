//! `ottla group describe`.

use super::or_none;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::Count;
use crate::cli::table::Table;
use client::Client;
use protocol::api::{GroupView, PlaceView};
use server::coordinator::GroupName;
use std::collections::BTreeMap;

/// Flags of `ottla group describe`.
#[derive(Debug, clap::Args)]
pub(crate) struct DescribeArgs {
    /// The group to describe
    #[arg(value_parser = super::name)]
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
        Err(error) => return Err(super::unless_unknown(client, &args.name, error).await),
    };
    output.result(&group, told)?;
    Ok(Exit::Done)
}

fn told(group: &GroupView) -> String {
    let mut told = format!(
        "group        {}\nstate        {}\ngeneration   {}\nassignor     {}\ncoordinator  {}\n\
         lag          {}",
        group.group,
        group.state,
        group.generation,
        group.assignor,
        group.coordinator,
        Count(group.lag),
    );
    for table in [members(group), offsets(group)].into_iter().flatten() {
        told += "\n\n";
        told += &table;
    }
    told
}

fn members(group: &GroupView) -> Option<String> {
    let titles = ["MEMBER", "CLIENT", "INSTANCE", "GENERATION", "ASSIGNMENT"];
    let mut table = Table::new(titles).numbers([3]);
    for member in &group.members {
        table.row([
            member.member_id.clone(),
            or_none(Some(&member.client_id).filter(|client| !client.is_empty())),
            or_none(member.instance_id.as_ref()),
            member.generation.to_string(),
            places(&member.assigned),
        ]);
    }
    (!group.members.is_empty()).then(|| table.lines())
}

/// Formats partitions as `orders:0,2,4 users:1`.
fn places(places: &[PlaceView]) -> String {
    let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for PlaceView { topic, partition } in places {
        topics.entry(topic).or_default().push(partition.to_string());
    }
    let topics = topics.iter().map(|(topic, numbers)| format!("{topic}:{}", numbers.join(",")));
    let told = topics.collect::<Vec<_>>().join(" ");
    if told.is_empty() { "-".to_owned() } else { told }
}

fn offsets(group: &GroupView) -> Option<String> {
    let titles = ["TOPIC", "PARTITION", "COMMITTED", "START", "END", "LAG", "MEMBER"];
    let mut table = Table::new(titles).numbers([1, 2, 3, 4, 5]);
    for row in &group.offsets {
        table.row([
            row.topic.clone(),
            row.partition.to_string(),
            or_none(row.committed),
            or_none(row.log_start),
            or_none(row.log_end),
            or_none(row.lag),
            or_none(row.member_id.as_ref()),
        ]);
    }
    (!group.offsets.is_empty()).then(|| table.lines())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_assignment_is_listed_by_topic() {
        let place = |topic: &str, partition| PlaceView { topic: topic.to_owned(), partition };
        assert_eq!(places(&[]), "-");
        assert_eq!(places(&[place("b", 1), place("a", 0), place("b", 3)]), "a:0 b:1,3");
    }
}
