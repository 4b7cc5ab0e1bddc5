//! The topic setting `leader.rack`.

use super::{FOLLOWER, LEADER, create_topic_on, run_line, start_in_racks, wait_for_leader};
use crate::harness::embedded::{Cluster, eventually};

async fn run_on_leader(cluster: &Cluster, line: &str) {
    let output = run_line(cluster, LEADER, line).await;
    assert!(output.status.success(), "{line}: {output:?}");
}

async fn assert_fails(cluster: &Cluster, line: &str, message: &str) {
    let output = run_line(cluster, LEADER, line).await;
    let has_message = String::from_utf8_lossy(&output.stderr).contains(message);
    assert!(!output.status.success() && has_message, "{line}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_stay_in_the_preferred_rack_while_it_has_a_replica() {
    let mut cluster = start_in_racks().await;
    create_topic_on(&cluster, "u", [1, 2, 4]).await;
    for topic in ["t", "u"] {
        run_on_leader(&cluster, &format!("topic alter {topic} --set leader.rack=b")).await;
        wait_for_leader(&cluster, topic, 2).await;
    }
    // Broker 1 is the first replica, but is outside `leader.rack`, so the command must not wait for
    // it to lead.
    run_on_leader(&cluster, "broker undrain 1 --wait").await;
    assert_fails(&cluster, "partition move-leader t-0 --to 3", "leader.rack").await;

    cluster.stop_node(FOLLOWER).await;
    wait_for_leader(&cluster, "t", 1).await;
    wait_for_leader(&cluster, "u", 4).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rack_without_brokers_is_accepted_with_a_warning() {
    let cluster = Cluster::start_with(1, |config| config.rack = Some("a".into())).await;
    for (action, rack) in [("create", "x"), ("alter", "a"), ("alter", "x")] {
        let output =
            run_line(&cluster, LEADER, &format!("topic {action} t --set leader.rack={rack}")).await;
        let warns = String::from_utf8_lossy(&output.stderr).contains("no broker is in rack");
        assert!(output.status.success() && warns == (rack == "x"), "{output:?}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_have_a_leader_in_the_preferred_rack_whatever_their_replication_factor() {
    let cluster = start_in_racks().await;
    run_on_leader(&cluster, "topic create single -p 3 --replication-factor 1 --set leader.rack=c")
        .await;
    run_on_leader(&cluster, "topic create triple -p 3 --replication-factor 3 --set leader.rack=c")
        .await;
    for topic in ["single", "triple"] {
        run_on_leader(&cluster, &format!("topic add-partitions {topic} -p 6")).await;
        eventually("the rack leads every partition", async || {
            let view = cluster.client(LEADER).json(&format!("/v1/topics/{topic}")).await;
            let partitions = view["partitions"].as_array()?.iter();
            (partitions.filter(|it| it["leader"] == 3).count() == 6).then_some(())
        })
        .await;
    }
    cluster.stop().await;
}
