//! The Rust API of the first release behaves as it did. `tests/releases/examples.rs` checks that it
//! compiles.

use crate::harness::{DEADLINE, eventually, free_addresses};
use ottla::broker::{Fetch, FetchFrom, Freshness, NewTopic, Produce};
use ottla::config::{Bootstrap, Config, Engine, Founder, Overrides};
use ottla::server::Server;
use ottla::topic::{PartitionId, TopicName};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use storage::batch::{Compression, Record, RecordBatch};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn three_embedded_nodes_form_a_cluster_and_serve_records() {
    let data = tempfile::tempdir().unwrap();
    let initial_members: Vec<Founder> =
        (1..).zip(free_addresses(3)).map(|(id, peer)| Founder { id, peer }).collect();
    let mut nodes = Vec::new();
    for Founder { id, peer } in initial_members.clone() {
        let config = Config {
            node_id: id,
            data: data.path().join(id.to_string()),
            http: "127.0.0.1:0".to_owned(),
            peer,
            bootstrap: Bootstrap::Found(initial_members.clone()),
            ..Config::default()
        };
        nodes.push(Server::start(config).await.unwrap());
    }
    let broker = nodes[0].broker();
    let is_healthy =
        async || (broker.ready().is_ok() && broker.health().await.healthy).then_some(());
    eventually("the cluster is healthy", is_healthy).await;
    assert_eq!(broker.cluster().brokers.len(), 3);
    assert_eq!(nodes[0].kafka_addresses(), []);

    let topic = TopicName::new("notes").unwrap();
    let deadline = Instant::now() + DEADLINE;
    let new_topic = NewTopic {
        name: topic.clone(),
        partitions: Some(2),
        replication_factor: Some(3),
        config: BTreeMap::new(),
        validate_only: false,
    };
    broker.create_topic(new_topic, deadline).await.unwrap();
    assert_eq!(broker.topics(), [broker.topic(&topic).unwrap()]);
    let rotation = [(); 3].map(|()| broker.next_partition(&topic).unwrap().0);
    assert_eq!(rotation, [0, 1, 0]);

    let record = Record { value: Some("hello".into()), ..Record::default() };
    let produce = Produce {
        topic: topic.clone(),
        partition: PartitionId(1),
        batch: RecordBatch::build(&[record], Compression::None),
        acks: raft::Acks::Quorum,
        expected_end: None,
        deadline,
    };
    assert_eq!(broker.produce(produce).await.unwrap().base_offset, 0);
    let fetch = Fetch {
        topic,
        partition: PartitionId(1),
        from: FetchFrom::Earliest,
        bytes_max: 1 << 20,
        bytes_min: 1,
        wait: Duration::ZERO,
        freshness: Freshness::Linearizable,
    };
    let fetched =
        eventually("the record is read", async || broker.fetch(fetch.clone()).await.ok()).await;
    let mut records = fetched.batches[0].records(1 << 20).unwrap().into_iter();
    assert_eq!(records.next().unwrap().value.unwrap(), "hello");
    for node in nodes {
        node.shutdown().await.unwrap();
    }
}

#[test]
fn overrides_take_precedence_over_a_file_and_the_file_over_the_defaults() {
    let path = Path::new("node.toml");
    let text = "node-id = 2\nengine = \"sled\"\nheartbeat-ms = 100\njoin = [\"a:1\", \"b:2\"]";
    let file = Overrides::from_toml(path, text).unwrap();
    let config = Overrides { node_id: Some(3), ..Overrides::default() }.or(file).resolve().unwrap();
    let expected = Config {
        node_id: 3,
        engine: Engine::Sled,
        heartbeat: Duration::from_millis(100),
        bootstrap: Bootstrap::Join(vec!["a:1".to_owned(), "b:2".to_owned()]),
        ..Config::default()
    };
    assert_eq!(config, expected);
    for unknown in ["node-di = 2", "insecure = true"] {
        assert!(Overrides::from_toml(path, unknown).unwrap_err().0.contains("unknown key"));
    }
}

/// Fails to compile if `Config` gains or loses a field, as a program with a complete struct literal
/// would.
#[test]
fn a_config_literal_with_every_field_of_0ca5845a_compiles() {
    use ::server::config::Config;
    macro_rules! literal {
        ($($field:ident)*) => { Config { $($field: Config::default().$field),* } };
    }
    let config = literal!(
        node_id data http advertise_http http_hosts cors_origins console console_name console_colour
        kafka advertise_kafka auto_create_topics new_topic_partitions new_topic_settings peer
        advertise_peer insecure secure allow_plaintext require_client_certificates public_metrics
        certificate_names oidc_issuer oidc_audience oidc_user_claim oidc_user_prefix oidc_admins
        audit_file audit_topic cluster_secret_file repair_after scrub_every balance_every
        move_bytes_per_second drain safe_stop_wait rack initial join addresses_file engine
        log_format log_level slow_request trace_url trace_every schema_registry
        schema_registry_credentials schema_registry_ca segment_bytes retention_check coordinators
        rebalance_delay offset_retention transaction_timeout_max transactional_id_expiration
        feature_level tail_cache_bytes disk_low_bytes disk_full_bytes disk_reserve_bytes heartbeat
        election_min election_max replicas_max proposal_bytes_max produce_bytes_max fetches_max
        http_body_bytes_max http_requests_max kafka_connections_max http_connections_max
    );
    assert_eq!(config, Config::default());
}
