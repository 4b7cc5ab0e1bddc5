//! Helpers for commands that preview replica moves and leader changes, or wait for them.

use clap::Args;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Size, pluralize, whole_rate};
use cli::table::Table;
use cli::wait::Wait;
use client::{Client, MovePlan};
use protocol::TopicName;
use protocol::api::{BrokerStatus, MoveView, PartitionView, PlannedMove, TopicView};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The bounds of the polling interval while waiting for moves or leader changes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The `--wait` flag.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct WaitFlag {
    /// Wait for the operation to complete, with no time limit
    #[arg(long, short, conflicts_with = "dry_run")]
    pub wait: bool,
}

/// The `--dry-run` flag.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct DryRun {
    /// Show the planned changes without applying them
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Prompts for confirmation if the plan would leave any partition with fewer replicas, unless `yes`
/// is set.
pub(crate) async fn confirm_replica_reduction(
    plan: &MovePlan,
    yes: bool,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    if yes || plan.dry_run {
        return Ok(());
    }
    let moves = client.move_partitions(&MovePlan { dry_run: true, ..plan.clone() }).await?;
    match replica_reduction_prompt(&moves) {
        Some(question) => output.confirm(false, &question).await,
        None => Ok(()),
    }
}

/// Returns the confirmation prompt for moves that reduce replicas, or `None` if no move does.
fn replica_reduction_prompt(moves: &[PlannedMove]) -> Option<String> {
    let mut reductions = moves.iter().filter(|moving| moving.to.len() < moving.from.len());
    let PlannedMove { name, from, to, .. } = reductions.next()?;
    let new_count = pluralize(to.len(), "replica");
    let old_count = from.len();
    let others = match reductions.count() {
        0 => String::new(),
        others => {
            format!(", and {} would also lose replicas", pluralize(others, "other partition"))
        }
    };
    Some(format!("{name} would have {new_count} instead of {old_count}{others}. Continue?"))
}

/// Prints the moves that a plan would start, without starting them.
pub(crate) async fn show_plan(
    plan: MovePlan,
    client: &Client,
    output: &mut Output,
) -> Result<(), Failure> {
    let moves = client.move_partitions(&MovePlan { dry_run: true, ..plan }).await?;
    output.result(&moves, |moves| format_planned_moves(moves))?;
    Ok(())
}

/// Returns the pause before the next poll. It grows with the wait, so that a short operation is
/// noticed early and a long one causes few requests.
fn poll_interval(waited: Duration) -> Duration {
    (waited / 2).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
}

/// Waits for all moves that match `filter` to finish, and shows their progress. There is no
/// timeout, because copying a large log can take arbitrarily long.
pub(crate) async fn await_moves(
    client: &Client,
    output: &Output,
    filter: impl Fn(&MoveView) -> bool,
) -> Result<(), Failure> {
    let bar = output.spinner("moving");
    let wait = Wait::begin("the replicas to move");
    let started = Instant::now();
    let mut previous: Option<(Instant, u64)> = None;
    loop {
        let now = Instant::now();
        let mut moves = client.moves().await?;
        moves.retain(|moving| filter(moving));
        if moves.is_empty() {
            bar.finish_and_clear();
            return Ok(());
        }
        let copied: u64 = moves.iter().map(|moving| moving.copied_bytes).sum();
        let total: u64 = moves.iter().map(|moving| moving.total_bytes).sum();
        let rate = |(sampled_at, previous_bytes)| {
            whole_rate(copied.saturating_sub(previous_bytes), now - sampled_at).0
        };
        let per_second = Size(previous.map_or(0, rate));
        previous = Some((now, copied));
        let blocker =
            moves.iter().find_map(|moving| Some((&moving.name, moving.waits_for.first()?)));
        wait.set_cause(match blocker {
            Some((name, reason)) => format!("{name} is blocked: {reason}"),
            None => "they are being copied; `ottla partition moves` shows the progress".to_owned(),
        });
        let blocker = blocker
            .map_or_else(String::new, |(name, reason)| format!("; {name} is waiting: {reason}"));
        bar.set_message(format!(
            "{} to move, {} of {} copied, {per_second}/s{blocker}",
            moves.len(),
            Size(copied),
            Size(total)
        ));
        sleep(poll_interval(started.elapsed())).await;
    }
}

/// Returns the brokers in a topic's `leader.rack`, whose replicas are preferred as leaders.
pub(crate) async fn brokers_in_leader_rack(
    client: &Client,
    topic: &TopicView,
) -> Result<Vec<u64>, Failure> {
    let setting = topic.config.iter().find(|it| it.name == "leader.rack" && !it.value.is_empty());
    let Some(setting) = setting else { return Ok(Vec::new()) };
    let brokers = client.cluster().await?.brokers.into_iter();
    Ok(brokers.filter(|it| it.rack.as_ref() == Some(&setting.value)).map(|it| it.id).collect())
}

/// Returns the partitions, of one topic or of all, whose leader differs from the broker that
/// `expected_leader` returns for them.
pub(crate) async fn leader_changes(
    client: &Client,
    topic: Option<&TopicName>,
    expected_leader: &impl Fn(&PartitionView) -> Option<u64>,
) -> Result<Vec<PlannedMove>, Failure> {
    let mut changes = Vec::new();
    let names =
        client.topics().await?.into_iter().filter_map(|topic| TopicName::new(&topic.name).ok());
    for name in names.filter(|name| topic.is_none_or(|topic| topic == name)) {
        let described = client.describe(&name).await?;
        let preferred = brokers_in_leader_rack(client, &described).await?;
        for mut view in described.partitions {
            view.replicas.sort_by_key(|replica| !preferred.contains(replica));
            let Some(to) = expected_leader(&view).filter(|to| view.leader != Some(*to)) else {
                continue;
            };
            changes.push(PlannedMove {
                name: format!("{name}-{}", view.partition),
                topic: Some(name.to_string()),
                partition: Some(view.partition),
                from: view.leader.into_iter().collect(),
                to: vec![to],
            });
        }
    }
    Ok(changes)
}

/// Waits until every partition is led by the broker that `expected_leader` returns for it, and
/// shows how many changes remain.
pub(crate) async fn await_leader_changes(
    client: &Client,
    output: &mut Output,
    topic: Option<&TopicName>,
    expected_leader: &impl Fn(&PartitionView) -> Option<u64>,
) -> Result<(), Failure> {
    output.flush()?;
    let bar = output.spinner("changing leaders");
    let wait = Wait::begin("the leaders to change");
    let started = Instant::now();
    loop {
        let remaining = leader_changes(client, topic, expected_leader).await?;
        let Some(PlannedMove { name, to, .. }) = remaining.first() else { break };
        let brokers = client.cluster().await?.brokers;
        wait.set_cause(match brokers.iter().find(|broker| to.contains(&broker.id)) {
            Some(broker) if !broker.alive => format!("broker {} does not respond", broker.id),
            Some(broker) if BrokerStatus::of(broker) != BrokerStatus::Active => {
                format!("broker {} is {}", broker.id, broker.state)
            }
            Some(_) | None => format!("broker {} must be in sync to lead {name}", format_ids(to)),
        });
        let count = pluralize(remaining.len(), "leader");
        let to = format_ids(to);
        bar.set_message(format!(
            "{count} to change; {name} is waiting for broker {to} to be active and in sync"
        ));
        sleep(poll_interval(started.elapsed())).await;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Formats planned moves as a table.
pub(crate) fn format_planned_moves(moves: &[PlannedMove]) -> String {
    if moves.is_empty() {
        return "no replicas need to move".to_owned();
    }
    let mut table = Table::new(["PARTITION", "FROM", "TO"]);
    for moving in moves {
        table.row([moving.name.clone(), format_ids(&moving.from), format_ids(&moving.to)]);
    }
    table.render()
}

/// Formats broker ids as a comma-separated list.
pub fn format_ids(brokers: &[u64]) -> String {
    brokers.iter().map(u64::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_polls_often_at_first_and_then_twice_a_second() {
        let polls_within = |limit: Duration| {
            std::iter::successors(Some(Duration::ZERO), |at| Some(*at + poll_interval(*at)))
                .take_while(|at| *at < limit)
                .count()
        };
        assert_eq!(polls_within(Duration::from_millis(100)), 5);
        assert!(polls_within(Duration::from_mins(1)) <= 130);
    }

    #[test]
    fn reducing_replicas_prompts_for_confirmation_with_the_counts() {
        let planned_move = |partition: u32, from: &[u64], to: &[u64]| PlannedMove {
            name: format!("orders-{partition}"),
            topic: Some("orders".to_owned()),
            partition: Some(partition),
            from: from.to_vec(),
            to: to.to_vec(),
        };
        assert_eq!(
            replica_reduction_prompt(&[
                planned_move(0, &[1, 2, 3], &[3, 1, 4]),
                planned_move(1, &[1], &[1, 2, 3])
            ]),
            None
        );
        let one = planned_move(2, &[1, 2, 3], &[1]);
        assert_eq!(
            replica_reduction_prompt(std::slice::from_ref(&one)).unwrap(),
            "orders-2 would have 1 replica instead of 3. Continue?"
        );
        let all = [one, planned_move(3, &[1, 2, 3], &[2]), planned_move(4, &[1, 2, 3], &[3])];
        assert_eq!(
            replica_reduction_prompt(&all).unwrap(),
            "orders-2 would have 1 replica instead of 3, and 2 other partitions would also lose replicas. Continue?"
        );
    }
}
