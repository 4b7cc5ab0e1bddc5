//! The rules of the transaction coordinator: repeated requests, fencing, timeouts, validation and
//! listings.

use super::producer::{OLD, TransactionalProducer, V1, V2, added_topics};
use super::session::{COMMITTED, Session, UNCOMMITTED};
use super::start_with_topics;
use crate::harness::records::record;
use crate::kafka::{Connection, produce_request};
use protocol::kafka::{self as api, ErrorCode};

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_request_gets_the_same_answer() {
    let (cluster, nodes) = start_with_topics(&["t", "u", "unwritten"], |_| {}).await;
    let mut first = TransactionalProducer::start(&nodes, "first", V1).await;
    assert_eq!(first.epoch, 0, "Flink probes ids until one has epoch 0");
    assert_eq!(first.end(true).await, ErrorCode::INVALID_TXN_STATE);
    assert_eq!(first.add(&["t", "unwritten"]).await, [ErrorCode::NONE; 2]);
    let batch = first.produce_request("t", record("once"));
    assert_eq!((first.send(&batch).await, first.send(&batch).await), (Ok(0), Ok(0)));
    first.commit().await;
    first.commit().await;
    first.session.wait_for_state("first", "CompleteCommit").await;
    first.commit().await;
    assert_eq!(first.end(false).await, ErrorCode::INVALID_TXN_STATE);
    assert_eq!(first.session.read("t", COMMITTED).await, ["once"]);

    // The response to `InitProducerId` is lost.
    assert_eq!((first.init().await, first.epoch), (ErrorCode::NONE, 1));
    first.epoch = 0;
    assert_eq!((first.init().await, first.epoch), (ErrorCode::NONE, 1));
    assert_eq!((first.init().await, first.epoch), (ErrorCode::NONE, 2));
    first.epoch = 0;
    assert_eq!(first.init().await, ErrorCode::PRODUCER_FENCED);

    let mut second = TransactionalProducer::start(&nodes, "second", V2).await;
    second.write("u", "once").await;
    let commit = second.end_request(true);
    let abort = second.end_request(false);
    second.commit().await;
    assert_eq!(second.epoch, 1);
    // After a restart, Flink repeats the commit on a new connection, in an older version.
    let mut restarted = Session::connect(&nodes).await;
    let (code, repeated) = restarted.call(5, &commit, |it| it.error_code).await;
    assert_eq!((code, repeated.producer_epoch), (ErrorCode::NONE, 1));
    assert_eq!(restarted.call(4, &commit, |it| it.error_code).await.0, ErrorCode::NONE);
    assert_eq!(restarted.call(5, &abort, |it| it.error_code).await.0, ErrorCode::INVALID_TXN_STATE);
    second.abort().await;
    assert_eq!(second.epoch, 2, "an abort raises the epoch although nothing is open");
    assert_eq!(second.session.read_settled("u").await, ["once"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_producer_or_a_timeout_fences_the_old_one_and_aborts_its_transaction() {
    let (cluster, nodes) = start_with_topics(&["old", "v1", "v2", "t"], |_| {}).await;
    let fenced = ErrorCode::PRODUCER_FENCED;
    let old_epoch = ErrorCode::INVALID_PRODUCER_EPOCH;
    for (name, versions, code) in [("old", OLD, old_epoch), ("v1", V1, fenced), ("v2", V2, fenced)]
    {
        let mut zombie = TransactionalProducer::start(&nodes, name, versions).await;
        zombie.write(name, "zombie").await;
        let mut successor = TransactionalProducer::start(&nodes, name, versions).await;
        assert!(successor.producer_id == zombie.producer_id && successor.epoch > zombie.epoch);
        successor.write(name, "successor").await;
        assert_eq!(zombie.produce(name, record("late")).await, Err(old_epoch), "{name}");
        assert_eq!(zombie.add(&[name]).await, [code], "{name}");
        assert_eq!(zombie.add_offsets("g").await, code, "{name}");
        assert_eq!(zombie.send_offset("g", "", -1, 1).await, old_epoch, "{name}");
        assert_eq!(zombie.end(true).await, code, "{name}");
        successor.commit().await;
        assert_eq!(successor.session.read_settled(name).await, ["successor"]);
    }

    let mut slow = TransactionalProducer::connect(&nodes, "slow", V2).await;
    slow.timeout_ms = 500;
    assert_eq!(slow.init().await, ErrorCode::NONE);
    // On a slow machine, the timeout can come before the write.
    let written = slow.produce("t", record("timed out")).await;
    assert!(written == Ok(0) || written == Err(old_epoch), "{written:?}");
    slow.session.wait_for_state("slow", "CompleteAbort").await;
    assert!(slow.session.read_settled("t").await.is_empty());
    assert_eq!(slow.end(true).await, fenced, "Kafka Streams dies of INVALID_TXN_STATE");
    assert_eq!(slow.produce("t", record("late")).await, Err(old_epoch));
    slow.timeout_ms = 600_000;
    assert_eq!(slow.init().await, ErrorCode::NONE, "the producer can recover");
    slow.write("t", "recovered").await;
    slow.commit().await;
    assert_eq!(slow.session.read_settled("t").await, ["recovered"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_request_neither_ends_the_next_transaction_nor_blocks_a_partition() {
    let (cluster, nodes) = start_with_topics(&["t", "u"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "v1", V1).await;
    let mut abandoned = Connection::connect(&nodes[0]).await;
    abandoned.call(0, &api::api_versions::Request::default()).await;
    producer.write("t", "committed").await;
    // The client gives up the connection on which its commit is stuck, and repeats the commit on a
    // new one.
    let delayed = producer.end_request(true);
    producer.session = Session::connect(&nodes).await;
    producer.commit().await;
    producer.write("t", "aborted").await;
    let code = ErrorCode(abandoned.call(V1.end, &delayed).await.error_code);
    assert_eq!(code, ErrorCode::COORDINATOR_NOT_AVAILABLE);
    producer.abort().await;
    assert_eq!(producer.session.read_settled("t").await, ["committed"]);

    // A batch arrives after its transaction's marker.
    let late = producer.produce("t", record("late")).await;
    assert_eq!(late, Err(ErrorCode::TRANSACTION_ABORTABLE));
    producer.versions = OLD;
    assert_eq!(producer.produce("t", record("late")).await, Err(ErrorCode::INVALID_TXN_STATE));
    assert_eq!(producer.session.read("t", UNCOMMITTED).await, ["committed", "aborted"]);

    let mut producer = TransactionalProducer::start(&nodes, "v2", V2).await;
    producer.write("u", "aborted").await;
    let delayed = producer.produce_request("u", record("late"));
    producer.abort().await;
    producer.session.read_settled("u").await;
    assert_eq!(producer.send(&delayed).await, Err(ErrorCode::INVALID_PRODUCER_EPOCH));
    // The second batch of an epoch overtakes the first.
    producer.sequences.insert("u".to_owned(), 1);
    let early = producer.produce("u", record("early")).await;
    assert_eq!(early, Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    producer.abort().await;
    assert!(producer.session.read_settled("u").await.is_empty());
    assert_eq!(producer.session.read("u", UNCOMMITTED).await, ["aborted"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected_and_change_nothing() {
    let (cluster, nodes) = start_with_topics(&["t", "u"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V1).await;
    for (id, timeout_ms, code) in [
        ("", 1_000, ErrorCode::INVALID_REQUEST),
        ("__http-1-1", 1_000, ErrorCode::INVALID_REQUEST),
        ("other", 0, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        ("other", 3_600_001, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
    ] {
        let mut invalid = TransactionalProducer::connect(&nodes, id, V1).await;
        invalid.timeout_ms = timeout_ms;
        assert_eq!(invalid.init().await, code, "{id:?} with {timeout_ms} ms");
    }
    let codes = [ErrorCode::OPERATION_NOT_ATTEMPTED, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
    assert_eq!(producer.add(&["t", "missing"]).await, codes);
    assert_eq!(producer.session.describe("id").await.transaction_state, "Empty");

    producer.write("t", "valid").await;
    let mut impostor = TransactionalProducer::start(&nodes, "impostor", V2).await;
    impostor.producer_id = producer.producer_id;
    impostor.sequences = producer.sequences.clone();
    assert_eq!(impostor.end(false).await, ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    impostor.produce("t", record("of another id")).await.unwrap_err();
    let mut request = producer.produce_request("t", record("invalid"));
    request.acks = 1;
    assert_eq!(producer.send(&request).await, Err(ErrorCode::INVALID_REQUIRED_ACKS));
    request.acks = -1;
    request.transactional_id = None;
    assert_eq!(producer.send(&request).await, Err(ErrorCode::INVALID_RECORD));
    let mut plain = produce_request("t", &["not transactional"]);
    plain.transactional_id = Some("id".to_owned());
    assert_eq!(producer.send(&plain).await, Err(ErrorCode::INVALID_RECORD));

    // The batched form of `AddPartitionsToTxn`, which can also verify.
    for (verify_only, is_accepted) in [(true, false), (false, true), (true, true)] {
        let transaction = api::add_partitions_to_txn::Transaction {
            transactional_id: "id".to_owned(),
            producer_id: producer.producer_id,
            producer_epoch: producer.epoch,
            verify_only,
            topics: added_topics(&["u"]),
        };
        let request = api::add_partitions_to_txn::Request {
            transactions: vec![transaction],
            ..Default::default()
        };
        let (code, _) = producer
            .session
            .call(5, &request, |response| {
                let topic = &response.results_by_transaction[0].topic_results[0];
                topic.results_by_partition[0].partition_error_code
            })
            .await;
        assert_eq!(code == ErrorCode::NONE, is_accepted, "{code:?}");
    }
    producer.commit().await;
    assert_eq!(producer.session.read_settled("t").await, ["valid"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_announced_described_and_listed() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut connection = Connection::connect(&nodes[0]).await;
    let versions = connection.call(4, &versions_request()).await;
    let feature = &versions.finalized_features.unwrap()[0];
    assert_eq!((feature.name.as_str(), feature.max_version_level), ("transaction.version", 2));
    assert!(versions.finalized_features_epoch.is_some_and(|epoch| epoch >= 0));

    let idle = TransactionalProducer::start(&nodes, "idle", V1).await;
    let mut open = TransactionalProducer::start(&nodes, "open", V2).await;
    connection.produce(&["plain"]).await;
    open.write("t", "x").await;
    let described = open.session.describe("open").await;
    assert_eq!(described.transaction_state, "Ongoing");
    assert_eq!((described.producer_id, described.producer_epoch), (open.producer_id, open.epoch));
    assert_eq!(described.transaction_timeout_ms, open.timeout_ms);
    assert_eq!(
        (described.topics[0].topic.as_str(), &described.topics[0].partitions[..]),
        ("t", &[0][..])
    );
    assert!(described.transaction_start_time_ms > 0);
    let unknown = open.session.describe("unknown").await;
    assert_eq!(ErrorCode(unknown.error_code), ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);

    let topic =
        api::describe_producers::TopicRequest { name: "t".into(), partition_indexes: vec![0] };
    let producers =
        connection.call(0, &api::describe_producers::Request { topics: vec![topic] }).await;
    let producer = &producers.topics[0].partitions[0].active_producers[0];
    assert_eq!((producer.producer_id, producer.current_txn_start_offset), (open.producer_id, 1));
    assert!(producer.last_timestamp > 0);

    use api::list_transactions::Request as List;
    let states = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let pattern =
        |text: &str| List { transactional_id_pattern: Some(text.into()), ..List::default() };
    for (request, expected) in [
        (List::default(), &["idle", "open"][..]),
        (List { state_filters: states(&["Ongoing", "Dead"]), ..List::default() }, &["open"]),
        (List { producer_id_filters: vec![idle.producer_id], ..List::default() }, &["idle"]),
        (List { duration_filter: 600_000, ..List::default() }, &[]),
        (pattern("i.*"), &["idle"]),
        (pattern("i"), &[]),
    ] {
        let (_, listed) = open.session.call(2, &request, |it| it.error_code).await;
        let mut ids: Vec<_> =
            listed.transaction_states.iter().map(|it| it.transactional_id.as_str()).collect();
        ids.sort_unstable();
        assert_eq!(ids, expected, "{request:?}");
        assert!(listed.error_code == 0 && listed.unknown_state_filters.is_empty());
    }
    let listed =
        connection.call(0, &List { state_filters: states(&["Odd"]), ..List::default() }).await;
    assert!(listed.transaction_states.is_empty() && listed.unknown_state_filters == ["Odd"]);
    let invalid = connection.call(2, &pattern("(")).await;
    assert_eq!(ErrorCode(invalid.error_code), ErrorCode::INVALID_REGULAR_EXPRESSION);
    cluster.stop().await;
}

fn versions_request() -> api::api_versions::Request {
    api::api_versions::Request {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    }
}
