//! Upgrades the damaged clusters to the current build.

use super::{
    DAMAGED, DamagedCluster, Deployment, Expected, JOBS, QUEUE, SPREAD, TABLE, describe,
    offsets_of, read_keys, receive_jobs,
};
use crate::harness::cli::stdout_at;
use crate::harness::{eventually, on_engines};
use reqwest::Method;
use serde_json::{Value, json};

const ALL: [usize; 3] = [0, 1, 2];

on_engines! {
    health_names_each_loss_until_the_manual_is_followed: segment sled;
    an_election_of_the_damaged_replica_loses_no_key_or_job: segment sled;
}

/// Waits until health lists a lost replica whose description has all of `parts`.
async fn await_loss(deployment: &Deployment, parts: &[&str]) {
    eventually(&format!("health names {parts:?}"), async || {
        let health = deployment.get("/v1/cluster/health").await;
        let mut lost = health["lost"].as_array()?.iter().filter_map(Value::as_str);
        lost.find(|line| parts.iter().all(|part| line.contains(part)))?;
        assert_eq!(health["healthy"], false);
        Some(())
    })
    .await;
}

async fn health_names_each_loss_until_the_manual_is_followed(engine: &'static str) {
    let DamagedCluster { deployment, expected } = DamagedCluster::start(engine, &ALL).await;
    for (topic, loss) in [(TABLE, &expected.table), (JOBS, &expected.jobs)] {
        let last = loss.first_surviving_offset - 1;
        let line = format!("{topic}-0 on node 3: offsets 0 to {last} are missing on this replica");
        await_loss(&deployment, &[&line]).await;
        eventually("only the intact replicas are in sync", async || {
            (describe(&deployment, topic).await["in_sync"] == json!([1, 2])).then_some(())
        })
        .await;
        assert_eq!(read_keys(&deployment, topic).await, loss.keys);

        // This move would delete both intact replicas.
        deployment.run_json(&format!("partition move {topic}-0 --to 3 --yes")).await;
        eventually("the move reports the gap", async || {
            let moves = deployment.get("/v1/moves").await.to_string();
            moves.contains("broker 3: offsets 0 to").then_some(())
        })
        .await;

        deployment.run_json(&format!("partition move {topic}-0 --to 1,2,3 --wait")).await;
        let report = deployment.compare(&["--topic", topic]).await;
        let intact = json!({ "brokers": [1, 2], "records": loss.keys.len() });
        let sides = json!([intact, { "brokers": [3], "records": 0 }]);
        let difference = json!({ "first_offset": 0, "last_offset": last, "sides": sides });
        assert_eq!(report["logs"][0]["differences"], json!([difference]));
        // The new replica starts from a snapshot of the same idle log that caused the loss.
        assert_eq!(
            deployment.compare(&["--topic", topic, "--repair-from", "1"]).await["differing"],
            0
        );
        deployment.run_json(&format!("partition move {topic}-0 --to 3,1,2 --wait")).await;
    }
    let compared = deployment.run(&["cluster", "compare", "--topic", SPREAD]).await;
    assert_eq!(compared.status.code(), Some(6), "{compared:?}");
    accept_the_spread_loss(&deployment, &expected).await;
    deployment.cluster.wait_until_healthy().await;

    for (topic, loss) in [(TABLE, &expected.table), (JOBS, &expected.jobs)] {
        eventually("the new replica leads", async || {
            (deployment.cluster.leader(topic, 0).await == DAMAGED).then_some(())
        })
        .await;
        assert_eq!(read_keys(&deployment, topic).await, loss.keys);
    }
    let jobs = receive_jobs(&deployment, expected.open_jobs.len()).await;
    assert_eq!(offsets_of(&jobs), expected.open_jobs);
}

async fn accept_the_spread_loss(deployment: &Deployment, expected: &Expected) {
    let first = expected.spread.first_surviving_offset;
    await_loss(deployment, &["spread-0", "on every replica", &format!("offset {first}")]).await;
    deployment.cluster.wait_until_in_sync(SPREAD).await;
    let records = format!("/v1/topics/{SPREAD}/partitions/0/records");
    for from in ["earliest", "7"] {
        let error: Value = eventually("the read fails for good", async || {
            let request = deployment.request(Method::GET, &format!("{records}?offset={from}"));
            let response = request.send().await.unwrap();
            assert!(response.status().is_server_error(), "a reader skips the lost records");
            response.json().await.ok().filter(|error: &Value| error["retriable"] == false)
        })
        .await;
        assert!(error.to_string().contains("are missing on every replica"), "{error}");
    }
    let page = deployment.get(&format!("{records}?offset={first}")).await;
    assert_eq!(page["records"].as_array().unwrap().len(), expected.spread.keys.len());
    assert_eq!(page["log_start_offset"], 0);

    let server = &deployment.cluster.nodes[0].http;
    let description = stdout_at(server, &["topic", "describe", SPREAD]).await;
    let count = description.lines().find(|line| line.starts_with("records")).unwrap();
    assert!(count.contains("unknown"), "{description}");

    let too_far = (first + 1).to_string();
    let refused =
        deployment.run(&["topic", "trim", SPREAD, "-p", "0", "--before", &too_far, "--yes"]).await;
    assert!(!refused.status.success(), "{refused:?}");
    assert!(format!("{refused:?}").contains(&format!("only before offset {first}")), "{refused:?}");
    deployment.run_json(&format!("topic trim {SPREAD} -p 0 --before {first} --yes")).await;
    assert_eq!(read_keys(deployment, SPREAD).await, expected.spread.keys);
}

async fn an_election_of_the_damaged_replica_loses_no_key_or_job(engine: &'static str) {
    let DamagedCluster { mut deployment, expected } =
        DamagedCluster::start(engine, &[1, DAMAGED]).await;
    // Node 1 misses this entry, so only the damaged replica can succeed node 2. Without compaction,
    // no repack can restore that replica first.
    let config = json!({ "max.compaction.lag.ms": null, "min.compaction.lag.ms": "3600000" });
    let url = deployment.cluster.url(1, &format!("/v1/topics/{TABLE}/config"));
    deployment.send(deployment.cluster.client.patch(url).json(&config)).await;
    for topic in [TABLE, JOBS] {
        let record = json!({ "key": "new", "value": "new" });
        deployment.cluster.produce_until_accepted(1, topic, &[record]).await;
    }
    deployment.cluster.kill(1);
    deployment.start_nodes(&[0]).await;

    for (topic, loss) in [(TABLE, &expected.table), (JOBS, &expected.jobs)] {
        let keys = read_keys(&deployment, topic).await;
        assert!(keys.starts_with(&loss.keys), "{topic} has {} records", keys.len());
        assert_eq!(keys.last().unwrap().1, "new");
    }
    let jobs = receive_jobs(&deployment, expected.open_jobs.len()).await;
    assert_eq!(offsets_of(&jobs), expected.open_jobs);
    assert_eq!(deployment.get(QUEUE).await["counts"]["expired_total"], 0);
}
