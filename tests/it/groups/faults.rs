//! Consumer groups on real processes, while members and coordinators fail.

use crate::harness::consumers::{Book, Member, Nodes, PATIENCE, Watcher, Wish};
use crate::harness::load::{Ledger, Load};
use crate::harness::{Cluster, Options, eventually};
use serde_json::json;
use std::sync::Arc;

const PARTITIONS: u32 = 6;
const TOPIC: &str = "work";
/// The group whose members fetch records themselves.
const FETCHERS: &str = "fetchers";
/// The group whose members poll, so the server fetches records for them.
const POLLERS: &str = "pollers";

/// Returns the index of the node that coordinates the group.
async fn coordinator(cluster: &Cluster, group: &str) -> usize {
    let mut nodes = Nodes::of(cluster, 0);
    eventually("the group has a coordinator", async || {
        let view = nodes.get(&format!("/v1/groups/{group}")).await?;
        let id = view["coordinator"].as_u64()?;
        cluster.nodes.iter().position(|node| node.id == id)
    })
    .await
}

/// Waits until the member has been removed from the group.
async fn until_expelled(cluster: &Cluster, group: &str, member: &Member) {
    let id = member.id.borrow().clone();
    let mut nodes = Nodes::of(cluster, 0);
    eventually("the member is expelled", async || {
        let view = nodes.get(&format!("/v1/groups/{group}")).await?;
        let known = view["members"].as_array()?.iter().any(|row| row["member_id"] == id.as_str());
        (!known).then_some(())
    })
    .await;
}

/// Waits until each group has received `more` further records.
async fn until_more(books: &[&Arc<Book>], more: usize) {
    let goals: Vec<usize> = books.iter().map(|book| book.given() + more).collect();
    eventually("both groups make progress", async || {
        let all = books.iter().zip(&goals).all(|(book, goal)| book.given() >= *goal);
        all.then_some(())
    })
    .await;
}

/// Waits until a group has received all records, and compares them with the log.
async fn check(cluster: &Cluster, ledger: &Ledger, book: &Arc<Book>) {
    for partition in 0..PARTITIONS {
        let log = cluster.read_all(0, TOPIC, partition).await;
        ledger.check(partition, &log);
        eventually("the group has received all records", async || {
            (book.values(partition.into()).len() >= log.len()).then_some(())
        })
        .await;
        let log: Vec<String> = log.into_iter().map(|(_, value)| value).collect();
        assert_eq!(book.values(partition.into()), log);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_groups_lose_nothing_while_members_and_coordinators_fail() {
    let options = Options::three("segment").with_flag("--coordinators", 4);
    let mut cluster = Cluster::start(options).await;
    // The timeout keeps a producer from waiting indefinitely for a paused node.
    cluster.client = reqwest::Client::builder().timeout(PATIENCE).build().unwrap();
    cluster.create_topic(TOPIC, PARTITIONS, json!({})).await;
    let load = Load::start(&cluster, TOPIC, PARTITIONS);
    let (by_fetch, by_poll) = (Arc::<Book>::default(), Arc::<Book>::default());
    let fetcher = |cluster: &Cluster| Member::fetching(cluster, FETCHERS, TOPIC, &by_fetch);
    let poller = |cluster: &Cluster| Member::polling(cluster, POLLERS, TOPIC, &by_poll);
    let mut fetchers: Vec<Member> = (0..3).map(|_| fetcher(&cluster)).collect();
    let mut pollers: Vec<Member> = (0..2).map(|_| poller(&cluster)).collect();
    let watchers = [
        Watcher::start(&cluster, FETCHERS, Arc::clone(&by_fetch)),
        Watcher::start(&cluster, POLLERS, Arc::clone(&by_poll)),
    ];
    let books = [&by_fetch, &by_poll];
    until_more(&books, 200).await;

    // One member of each group crashes and is replaced.
    fetchers.remove(0).crash().await;
    pollers.remove(0).crash().await;
    until_more(&books, 100).await;
    fetchers.push(fetcher(&cluster));
    pollers.push(poller(&cluster));
    until_more(&books, 100).await;

    // One member of each group pauses for longer than its session timeout, then resumes with stale state.
    fetchers[0].wish(Wish::Pause);
    pollers[0].wish(Wish::Pause);
    until_expelled(&cluster, FETCHERS, &fetchers[0]).await;
    until_expelled(&cluster, POLLERS, &pollers[0]).await;
    until_more(&books, 100).await;
    fetchers[0].wish(Wish::Run);
    pollers[0].wish(Wish::Run);
    until_more(&books, 100).await;

    // The coordinator is killed during commits and a rebalance.
    for group in [FETCHERS, POLLERS] {
        let leader = coordinator(&cluster, group).await;
        fetchers.push(fetcher(&cluster));
        fetchers.remove(0).leave().await;
        cluster.kill(leader);
        until_more(&books, 100).await;
        cluster.start_node(leader);
        cluster.until_healthy().await;
    }

    // The coordinator hangs, then resumes as a stale leader.
    let leader = coordinator(&cluster, FETCHERS).await;
    cluster.pause(leader).await;
    until_more(&books, 100).await;
    cluster.resume(leader);
    until_more(&books, 100).await;

    let ledger = load.stop().await;
    for book in books {
        check(&cluster, &ledger, book).await;
    }
    for member in fetchers.into_iter().chain(pollers) {
        member.leave().await;
    }
    for watcher in watchers {
        watcher.stop().await;
    }
    eprintln!(
        "{} records: fetchers had {} redelivered and {} stale commits rejected; pollers had {} redelivered",
        by_fetch.given(),
        by_fetch.repeated(),
        by_fetch.fenced(),
        by_poll.repeated(),
    );
}
