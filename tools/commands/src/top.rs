//! `ottla top`: shows the activity of brokers, topics, consumer groups and queues, refreshed every
//! few seconds.

use super::cluster::split_coordinators;
use clap::Args;
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::size::{Size, pluralize, whole_rate};
use cli::table::Table;
use client::Client;
use client::queue::WithTiming;
use copy::text::first_names;
use protocol::api::{ActivitySample, GroupLagView, NodeActivity, QueueSummary, TopicActivity};
use serde::Serialize;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Moves the cursor to the upper left corner and clears what is below (ECMA-48).
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";
/// How long a refresh waits for the counts of the queues.
const QUEUE_LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `ottla top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Refresh interval; topic rates are averaged over it
    #[arg(long, short, value_name = "TIME", value_parser = duration::parse, default_value = "2s")]
    interval: Duration,
    /// Number of topics, groups and queues to show, sorted by traffic, lag and ready records
    #[arg(long, short = 'n', value_name = "N", default_value = "12")]
    rows: usize,
    /// Print one snapshot and exit
    #[arg(long)]
    once: bool,
}

/// One snapshot of the cluster's activity.
#[derive(Debug, Serialize)]
struct Rates {
    brokers: Vec<BrokerRates>,
    /// The brokers that did not respond.
    silent: Vec<u64>,
    /// The topic partitions that have no leader, or whose leader has no quorum.
    leaderless: Vec<String>,
    /// Whether the coordinators of some consumer groups are unavailable, so that `groups` is
    /// incomplete.
    groups_incomplete: bool,
    topics: Vec<TopicRates>,
    groups: Vec<GroupLagView>,
    /// The queues with the most ready records, or `None` if they could not be listed.
    queues: Option<Vec<WithTiming<QueueSummary>>>,
}

/// The current rates of one broker.
#[derive(Debug, Serialize)]
struct BrokerRates {
    broker: u64,
    cpu_percent: u64,
    memory_bytes: u64,
    disk_free_bytes: u64,
    leading: u64,
    produced_records_per_second: u64,
    produced_bytes_per_second: u64,
    fetched_bytes_per_second: u64,
}

/// The size and rates of a topic, summed over all brokers.
#[derive(Debug, Serialize)]
struct TopicRates {
    topic: String,
    log_bytes: u64,
    produced_records_per_second: u64,
    produced_bytes_per_second: u64,
    fetched_bytes_per_second: u64,
}

/// Refreshes the display until Ctrl-C, or prints it once with `--once`.
#[boxed(?Send)]
pub async fn run(args: TopArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let mut previous = (client.activity().await?, Instant::now());
    loop {
        sleep(args.interval).await;
        let current = (client.activity().await?, Instant::now());
        let elapsed = current.1.duration_since(previous.1);
        let mut rates = compute_rates(&previous.0, &current.0, elapsed, args.rows);
        let has_responded = |id: u64| current.0.iter().any(|node| node.node == id);
        let (cluster, health) = tokio::try_join!(client.cluster(), client.health_report())?;
        let (mut leaderless, coordinators) =
            split_coordinators(&[health.leaderless, health.without_quorum].concat());
        leaderless.sort();
        rates.leaderless = leaderless;
        rates.groups_incomplete = !coordinators.is_empty();
        let broker_ids = cluster.brokers.into_iter().map(|broker| broker.id);
        rates.silent = broker_ids.filter(|id| !has_responded(*id)).collect();
        rates.queues = busiest_queues(client, args.rows).await;
        if !args.once && output.format() == Format::Text {
            output.bytes(CLEAR_SCREEN.as_bytes())?;
        }
        output.result(&rates, format_tables)?;
        output.flush()?;
        if args.once {
            return Ok(Exit::Done);
        }
        previous = current;
    }
}

async fn busiest_queues(client: &Client, rows: usize) -> Option<Vec<WithTiming<QueueSummary>>> {
    let mut queues = timeout(QUEUE_LIST_TIMEOUT, client.queues_with_timing()).await.ok()?.ok()?;
    queues.sort_by_key(|it| std::cmp::Reverse(it.queue.counts.ready));
    queues.truncate(rows);
    Some(queues)
}

fn per_second(previous: u64, current: u64, elapsed: Duration) -> u64 {
    // A counter that decreased was reset by a restart.
    whole_rate(current.checked_sub(previous).unwrap_or(current), elapsed).0
}

fn compute_rates(
    previous: &[NodeActivity],
    current: &[NodeActivity],
    elapsed: Duration,
    rows: usize,
) -> Rates {
    let find_previous = |node: u64| previous.iter().find(|it| it.node == node);
    let brokers = current.iter().map(|node| {
        // The last two samples are five seconds apart, whatever the interval is.
        let last = node.samples.last().copied().unwrap_or_default();
        let first = node.samples.iter().rev().nth(1).copied().unwrap_or(last);
        broker_rates(node.node, &first, &last)
    });
    let brokers = brokers.collect();
    let mut topics: BTreeMap<&str, TopicRates> = BTreeMap::new();
    for node in current {
        for topic in &node.topics {
            let previous_topics =
                find_previous(node.node).into_iter().flat_map(|earlier| &earlier.topics);
            let baseline =
                previous_topics.into_iter().find(|it| it.topic == topic.topic).unwrap_or(topic);
            let rate =
                |read: fn(&TopicActivity) -> u64| per_second(read(baseline), read(topic), elapsed);
            let totals = topics.entry(&topic.topic).or_insert_with(|| TopicRates {
                topic: topic.topic.clone(),
                log_bytes: 0,
                produced_records_per_second: 0,
                produced_bytes_per_second: 0,
                fetched_bytes_per_second: 0,
            });
            totals.log_bytes += topic.log_bytes;
            totals.produced_records_per_second += rate(|activity| activity.produced_records);
            totals.produced_bytes_per_second += rate(|activity| activity.produced_bytes);
            totals.fetched_bytes_per_second += rate(|activity| activity.fetched_bytes);
        }
    }
    let mut topics: Vec<TopicRates> = topics.into_values().collect();
    let traffic = |it: &TopicRates| it.produced_bytes_per_second + it.fetched_bytes_per_second;
    topics.sort_by_key(|it| std::cmp::Reverse(traffic(it)));
    topics.truncate(rows);
    let mut groups: Vec<GroupLagView> =
        current.iter().flat_map(|node| node.groups.clone()).collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.lag_records));
    groups.truncate(rows);
    Rates {
        brokers,
        silent: Vec::new(),
        leaderless: Vec::new(),
        groups_incomplete: false,
        topics,
        groups,
        queues: Some(Vec::new()),
    }
}

fn broker_rates(broker: u64, first: &ActivitySample, last: &ActivitySample) -> BrokerRates {
    let ms = u64::try_from(last.at_ms - first.at_ms).unwrap_or(0).max(1);
    let elapsed = Duration::from_millis(ms);
    let rate = |read: fn(&ActivitySample) -> u64| per_second(read(first), read(last), elapsed);
    BrokerRates {
        broker,
        // One CPU millisecond per second is a tenth of a percent.
        cpu_percent: rate(|sample| sample.cpu_ms) / 10,
        memory_bytes: last.memory_bytes,
        disk_free_bytes: last.disk_free_bytes,
        leading: last.leading,
        produced_records_per_second: rate(|sample| sample.produced_records),
        produced_bytes_per_second: rate(|sample| sample.produced_bytes),
        fetched_bytes_per_second: rate(|sample| sample.fetched_bytes),
    }
}

fn format_tables(rates: &Rates) -> String {
    let mut brokers = Table::new([
        "BROKER",
        "CPU",
        "MEMORY",
        "DISK FREE",
        "LEADERS",
        "RECORDS/S",
        "IN/S",
        "OUT/S",
    ])
    .right_align([1, 2, 3, 4, 5, 6, 7]);
    for broker in &rates.brokers {
        brokers.row([
            broker.broker.to_string(),
            format!("{}%", broker.cpu_percent),
            Size(broker.memory_bytes).to_string(),
            Size(broker.disk_free_bytes).to_string(),
            broker.leading.to_string(),
            broker.produced_records_per_second.to_string(),
            Size(broker.produced_bytes_per_second).to_string(),
            Size(broker.fetched_bytes_per_second).to_string(),
        ]);
    }
    let mut topics =
        Table::new(["TOPIC", "ON DISK", "RECORDS/S", "IN/S", "OUT/S"]).right_align([1, 2, 3, 4]);
    for topic in &rates.topics {
        topics.row([
            topic.topic.clone(),
            Size(topic.log_bytes).to_string(),
            topic.produced_records_per_second.to_string(),
            Size(topic.produced_bytes_per_second).to_string(),
            Size(topic.fetched_bytes_per_second).to_string(),
        ]);
    }
    let mut groups =
        Table::new(["GROUP", "TOPIC", "MEMBERS", "LAG", "LAG TIME"]).right_align([2, 3, 4]);
    for group in &rates.groups {
        groups.row([
            group.group.clone(),
            group.topic.clone(),
            group.members.to_string(),
            group.lag_records.to_string(),
            format!("{} s", group.lag_seconds),
        ]);
    }
    let silent = rates.silent.iter().map(|id| format!("\nbroker {id} does not respond"));
    let brokers = brokers.render() + &silent.collect::<String>();
    let mut topics = topics.render();
    let mut groups = groups.render();
    if !rates.leaderless.is_empty() {
        let count = pluralize(rates.leaderless.len(), "partition");
        topics = format!("{topics}\n{count} without a leader: {}", first_names(&rates.leaderless));
    }
    if rates.groups_incomplete {
        groups.push_str("\nthe lag of some groups is unknown: their coordinators have no leader");
    }
    let mut sections = vec![brokers, topics, groups];
    sections.extend(format_queues(rates.queues.as_deref()));
    sections.join("\n\n")
}

fn format_queues(queues: Option<&[WithTiming<QueueSummary>]>) -> Option<String> {
    let Some(queues) = queues else { return Some("the queues cannot be listed".to_owned()) };
    let mut text = (!queues.is_empty()).then(|| super::queue::format_table(queues))?;
    if queues.iter().any(|it| it.queue.unavailable_partitions > 0) {
        text.push_str("\nthe counts of some queues omit unavailable partitions");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activity(at_ms: i64, produced: u64) -> NodeActivity {
        let sample = |at_ms, produced_records| ActivitySample {
            at_ms,
            produced_records,
            cpu_ms: produced_records * 5,
            ..ActivitySample::default()
        };
        let topic = |name: &str, records| TopicActivity {
            topic: name.to_owned(),
            produced_records: records,
            produced_bytes: records,
            ..TopicActivity::default()
        };
        NodeActivity {
            node: 1,
            samples: vec![sample(at_ms - 5000, 0), sample(at_ms, 500)],
            topics: vec![topic("idle", 7), topic("busy", produced)],
            groups: Vec::new(),
        }
    }

    #[test]
    fn rates_are_differences_over_time_and_the_busiest_come_first() {
        let mut rates =
            compute_rates(&[activity(5000, 10)], &[activity(9000, 210)], Duration::from_secs(2), 1);
        assert_eq!(rates.brokers[0].produced_records_per_second, 100);
        assert_eq!(rates.brokers[0].cpu_percent, 50);
        assert_eq!((rates.topics.len(), rates.topics[0].topic.as_str()), (1, "busy"));
        assert_eq!(rates.topics[0].produced_records_per_second, 100);
        assert!(format_tables(&rates).contains("busy"));
        rates.silent = vec![3];
        assert!(format_tables(&rates).contains("\nbroker 3 does not respond\n"));
        assert_eq!(per_second(100, 40, Duration::from_secs(2)), 20, "the counter was reset");
    }
}
