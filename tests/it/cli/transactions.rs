//! `ottla transaction`, and the commands that read topics with transactions.

use crate::copies::site::Site;
use crate::harness::cli::stdout_at;
use crate::harness::eventually;
use serde_json::{Value, json};

/// Runs a command with text output that must succeed, and returns its standard output.
pub async fn text_output(site: &Site, line: &str) -> String {
    stdout_at(site.address(), &line.split(' ').collect::<Vec<_>>()).await
}

pub async fn words_of(site: &Site, line: &str) -> String {
    text_output(site, line).await.split_whitespace().collect::<Vec<_>>().join(" ")
}

async fn check_reads_end_at_the_open_transaction(site: &Site) {
    let all = "committed aborted open plain";
    for (line, expected) in [
        ("consume t -e", "committed"),
        ("consume t -e -o 5", ""),
        ("consume t -e -g early", "committed"),
        ("consume t -e --isolation uncommitted", all),
        ("consume t -e -g dirty --isolation-level read_uncommitted", all),
        ("search t e", "committed"),
        ("search t e --isolation uncommitted", "committed aborted open"),
    ] {
        assert_eq!(words_of(site, line).await, expected, "{line}");
    }
    site.run_failing("consume t --isolation dirty", 2, "expected committed or uncommitted").await;
}

async fn check_listing(site: &Site) {
    let idle = "idle/50%&é?#";
    site.transactional_producer(idle).await;
    for (flags, expected) in [
        ("", vec!["app", idle]),
        ("--state open,committing", vec!["app"]),
        ("--prefix idle/", vec![idle]),
        ("--older-than 1d", vec![]),
        ("--limit 1", vec!["app"]),
    ] {
        let listed = site.run_ok(&format!("transaction list {flags}")).await.result;
        let ids: Vec<_> = listed
            .as_array()
            .unwrap()
            .iter()
            .map(|transaction| &transaction["transactional_id"])
            .collect();
        assert_eq!(ids, expected, "{flags}");
    }
    for line in ["transaction list".to_owned(), format!("transaction describe {idle}")] {
        let text = text_output(site, &line).await;
        assert!(text.contains(idle), "{text:?}");
    }
    let text = words_of(site, "transaction describe app").await;
    assert!(text.contains("state open") && text.contains("partitions t-0"), "{text}");
    site.run_failing("transaction describe nobody", 3, "ottla transaction list").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_finds_and_aborts_the_transaction_that_holds_consumers_back() {
    let site = Site::start(1, &[]).await;
    let mut producer = site.write_transactions().await;
    check_reads_end_at_the_open_transaction(&site).await;
    check_listing(&site).await;

    assert_eq!(
        words_of(&site, "transaction abort app --yes").await,
        "aborted the transaction of app"
    );
    site.wait_for_stable_offset(7).await;
    assert_ne!(producer.end(true).await.0, 0);
    eventually("the abort completes", async || {
        let view = site.run_ok("transaction describe app").await.result;
        (view["state"] != "aborting").then_some(())
    })
    .await;
    site.run_failing("transaction abort app --yes", 5, "--state open").await;
    assert_eq!(words_of(&site, "consume t -e").await, "committed plain");
    assert_eq!(words_of(&site, "consume t -e -g early").await, "plain");
    assert_eq!(site.run_ok("group describe early").await.result["lag"], 0);

    let data = site.cluster.nodes[0].data.display();
    let dump = text_output(&site, &format!("log dump --data {data} --log t-0 --records")).await;
    let entries = dump.lines().map(|line| {
        let entry: Value = serde_json::from_str(line).unwrap();
        json!([entry.get("marker").unwrap_or(&entry["value"]), entry["transaction"].is_object()])
    });
    let expected = ["committed", "commit", "aborted", "abort", "open", "plain", "abort"];
    assert_eq!(entries.collect::<Vec<_>>(), expected.map(|it| json!([it, it != "plain"])));
}
