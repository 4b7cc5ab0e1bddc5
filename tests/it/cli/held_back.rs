//! Every command and route whose answer an open transaction limits names it.

use crate::copies::site::Site;
use crate::harness::eventually;
use serde_json::{Value, json};

const WARNING: &str =
    "t-0: offsets 4 to 5 cannot be read yet, because a transaction is open at offset 4";

#[tokio::test(flavor = "multi_thread")]
async fn commands_name_the_transaction_that_limits_their_answer() {
    let site = Site::start(1, &[]).await;
    let mut producer = site.write_transactions().await;
    site.run_ok("queue create q -t t --start latest").await;
    let limited = [
        "search t plain",
        "search t committed",
        "search t plain --until @2100-01-01",
        "consume t -e",
        "consume t -e -o @2100-01-01",
        "consume t -e -g g",
        "group describe g",
        "group reset g --to latest",
        "group reset g --to @2100-01-01",
        "group reset g --to -1",
        "queue receive q",
        "queue describe q",
        "queue list",
        "queue reset q --to latest",
        "topic describe t",
    ];
    for line in limited {
        let stderr = site.run(line).await.stderr;
        assert!(stderr.contains(&format!("{WARNING} (transactional id app)")), "{line}: {stderr}");
    }
    for line in [
        "search t plain --isolation uncommitted",
        "search t committed --until 2",
        "search t committed -n 1",
        "consume t -e -n 1",
        "consume t -e --isolation uncommitted",
        "group reset g --to earliest",
    ] {
        let stderr = site.run_ok(line).await.stderr;
        assert!(!stderr.contains("transaction"), "{line}: {stderr}");
    }

    let followers = ["consume t", "consume t -g follower"].map(|line| {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = site.command(line);
        command.stdout(std::process::Stdio::null()).stderr(log.reopen().unwrap());
        (crate::copies::site::BackgroundCommand(command.spawn().unwrap().into()), log)
    });
    for (_follower, log) in followers {
        eventually("a follower names the transaction", async || {
            std::fs::read_to_string(log.path()).unwrap().contains(WARNING).then_some(())
        })
        .await;
    }

    producer.commit().await;
    site.wait_for_stable_offset(7).await;
    for line in ["search t plain", "consume t -e", "queue describe q"] {
        assert!(!site.run_ok(line).await.stderr.contains("transaction"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_name_the_transaction_that_limits_their_answer() {
    let site = Site::start(1, &[]).await;
    let mut producer = site.write_transactions().await;
    site.run_ok("queue create q -t t --start latest").await;
    site.commit("g", "t", 0, 4).await;
    let expected = json!([{
        "topic": "t", "partition": 0, "last_stable_offset": 4, "high_watermark": 6,
        "transactional_id": "app", "is_unfinished_copy": false,
    }]);
    assert_eq!(site.get("/v1/held-back?topics=t,absent").await["partitions"], expected);
    assert_eq!(site.get("/v1/held-back?topics=absent").await["partitions"], json!([]));
    assert_eq!(site.send("GET /v1/held-back?topics=a/b", Value::Null).await.0, 400);
    let requests = [
        ("GET /v1/queues", Value::Null),
        ("GET /v1/queues/q", Value::Null),
        ("POST /v1/queues/q/receive", json!({})),
        ("POST /v1/queues/q/reset?accept_loss=true", json!({ "to": "latest" })),
        ("GET /v1/groups/g", Value::Null),
        ("GET /v1/groups/g/lag", Value::Null),
        ("POST /v1/groups/g/reset", json!({ "to": "latest", "dry_run": true })),
    ];
    for (line, body) in requests.clone() {
        assert_eq!(site.call(line, body).await["held_back"], expected, "{line}");
    }
    let last_line = async |query: &str| {
        let url = site.cluster.url(0, &format!("/v1/topics/t/search?contains=plain{query}"));
        let text = site.cluster.client.get(url).send().await.unwrap().text().await.unwrap();
        serde_json::from_str::<Value>(text.lines().last().unwrap()).unwrap()
    };
    assert_eq!(last_line("").await["held_back"], expected);
    assert_eq!(last_line("&isolation=uncommitted").await.get("held_back"), None);
    site.call(
        "POST /v1/groups/p/members",
        json!({ "member_id": "m", "topics": ["t"], "auto_offset_reset": "latest" }),
    )
    .await;
    eventually("an empty poll names the transaction", async || {
        (site.get("/v1/groups/p/members/m/records").await["held_back"] == expected).then_some(())
    })
    .await;

    producer.abort().await;
    site.wait_for_stable_offset(7).await;
    for (line, body) in requests {
        assert_eq!(site.call(line, body).await.get("held_back"), None, "{line}");
    }
}
