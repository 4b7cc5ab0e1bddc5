//! Tests of calls between nodes over loopback: delivery, frame packing, and exact reporting of each
//! call's outcome.

use crate::transport_bench::{
    HandlerMode, KIND, TIMEOUT, TestNode, loopback, test_deadline, wait_until,
};
use bytes::Bytes;
use raft::transport::{ConnectionClass, Limits, MESSAGE_BYTES_MAX, PerClass};
use raft::{CallError, GroupId, NodeId};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::Instant;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

#[tokio::test(flavor = "multi_thread")]
async fn call_round_trips_on_every_connection_class() {
    let (one, two) = TestNode::pair(HandlerMode::Echo).await;
    for class in ConnectionClass::ALL {
        // Until the connection is established, its calls use a fallback lane.
        one.wait_connected(&two, class).await;
        let body = vec![Bytes::from_static(b"in "), Bytes::new(), Bytes::from_static(b"pieces")];
        let reply = one
            .transport
            .call(TWO, class, 7, GroupId::new(42), body, test_deadline())
            .await
            .unwrap();
        assert_eq!(reply, "in pieces");
        let request = two.handler.received().pop().unwrap();
        assert_eq!((request.from, request.lane, request.kind), (ONE, class, 7));
        assert_eq!(request.group, GroupId::new(42));
    }
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_body_round_trips() {
    let (one, two) = TestNode::pair(HandlerMode::Echo).await;
    assert_eq!(one.call(TWO, ConnectionClass::Control, Bytes::new()).await.unwrap(), "");
    TestNode::stop([one, two]).await;
}

#[tokio::test]
async fn queued_calls_are_batched_into_one_frame() {
    const CALLS: u64 = 500;
    let (one, two) = TestNode::pair(HandlerMode::Echo).await;
    one.call(TWO, ConnectionClass::Control, "connected").await.unwrap();
    let before = one.transport.counters();
    // The runtime has one thread, so every call is queued before the writer runs.
    let calls = (0..CALLS).map(|_| one.call(TWO, ConnectionClass::Control, "heartbeat"));
    for reply in futures::future::join_all(calls).await {
        assert_eq!(reply.unwrap(), "heartbeat");
    }
    let after = one.transport.counters();
    assert_eq!(after.messages_sent - before.messages_sent, CALLS);
    assert_eq!(after.messages_received - before.messages_received, CALLS);
    let frames = after.frames_sent - before.frames_sent;
    assert!(frames <= 2, "{CALLS} calls left in {frames} frames");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_arrives_intact() {
    let (one, two) = TestNode::pair(HandlerMode::Echo).await;
    let body: Bytes = (0..8 << 20).map(|i: u32| (i % 251) as u8).collect::<Vec<u8>>().into();
    assert!(one.call(TWO, ConnectionClass::Data, body.clone()).await.unwrap() == body);
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn saturated_data_connection_does_not_block_the_control_connection() {
    let limits = Limits { requests_in_flight_max: 1, ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::EchoOnly(ConnectionClass::Control)).await;
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    one.connect_to(&two).await;
    let large = Bytes::from(vec![7; 8 << 20]);
    let blocking_calls: Vec<_> =
        (0..3).map(|_| one.spawn_call(TWO, ConnectionClass::Data, large.clone())).collect();
    wait_until("the data connection is saturated", || two.handler.running() == 1).await;
    assert_eq!(one.call(TWO, ConnectionClass::Control, "vote").await.unwrap(), "vote");
    two.handler.open_gate();
    for call in blocking_calls {
        assert!(call.await.unwrap().unwrap() == large);
    }
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_counted_as_memory_until_it_is_served() {
    let two =
        TestNode::start(TWO, Limits::default(), HandlerMode::EchoOnly(ConnectionClass::Control))
            .await;
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    one.connect_to(&two).await;
    let bytes = |name: &str| {
        let parts = two.transport.memory();
        let part = parts.iter().find(|part| part.name == name).unwrap();
        assert!(part.bytes <= part.limit.unwrap(), "{part:?}");
        part.bytes
    };
    let large = Bytes::from(vec![7; 1 << 20]);
    let call = one.spawn_call(TWO, ConnectionClass::Data, large.clone());
    wait_until("it is being served", || two.handler.running() == 1).await;
    assert_eq!(bytes("peer_requests"), 1 << 20);
    two.handler.open_gate();
    assert!(call.await.unwrap().unwrap() == large);
    assert_eq!(bytes("peer_requests"), 0);
    wait_until("its reply is written", || bytes("peer_replies") == 0).await;
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_to_an_unknown_node_is_not_sent() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let error = one.call(TWO, ConnectionClass::Call, "who?").await.unwrap_err();
    assert_eq!(error, not_sent("the peer's address is unknown"));
    TestNode::stop([one]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_to_an_absent_peer_is_not_sent() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let absent = loopback().await.local_addr().unwrap();
    one.transport.set_peer(TWO, &absent.to_string());
    let error = one.call(TWO, ConnectionClass::Call, "hello?").await.unwrap_err();
    assert!(is_not_sent(&error, &absent.to_string()), "{error}");
    assert!(one.transport.reachable(TWO).is_err());
    TestNode::stop([one]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_without_a_reply_is_unanswered_at_its_deadline() {
    let (one, two) = TestNode::pair(HandlerMode::Never).await;
    let deadline = Instant::now() + Duration::from_secs(2);
    let error = one.call_until(TWO, ConnectionClass::Call, "well?", deadline).await.unwrap_err();
    assert!(is_unanswered(&error, "deadline"), "{error}");
    assert_eq!(two.handler.received().len(), 1);
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_whose_peer_dies_after_receipt_is_unanswered() {
    let (one, two) = TestNode::pair(HandlerMode::Never).await;
    let call = one.spawn_call(TWO, ConnectionClass::Data, "last words");
    wait_until("it has arrived", || two.handler.running() == 1).await;
    let killed_at = Instant::now();
    TestNode::stop([two]).await;
    let error = call.await.unwrap().unwrap_err();
    assert!(is_unanswered(&error, ""), "{error}");
    assert!(killed_at.elapsed() < TIMEOUT / 2, "failed only after {:?}", killed_at.elapsed());
    TestNode::stop([one]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_rejects_calls_immediately() {
    let limits = Limits { queue_bytes_max: PerClass::from_fn(|_| 1000), ..Limits::default() };
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    // The kernel accepts the connection but the handshake never completes, so calls stay queued.
    let unresponsive = loopback().await;
    one.transport.set_peer(TWO, &unresponsive.local_addr().unwrap().to_string());
    let deadline = Instant::now() + Duration::from_secs(1);
    let calls = (0..3).map(|_| one.call_until(TWO, ConnectionClass::Call, vec![0; 400], deadline));
    let errors: Vec<_> =
        futures::future::join_all(calls).await.into_iter().map(Result::unwrap_err).collect();
    assert!(is_not_sent(&errors[0], "deadline"), "{errors:?}");
    assert!(is_not_sent(&errors[1], "deadline"), "{errors:?}");
    assert!(is_not_sent(&errors[2], "queue full: 844 of 1000 bytes used"), "{errors:?}");
    TestNode::stop([one]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_call_releases_its_queue_capacity() {
    let limits = Limits { queue_bytes_max: PerClass::from_fn(|_| 1000), ..Limits::default() };
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    let unresponsive = loopback().await;
    one.transport.set_peer(TWO, &unresponsive.local_addr().unwrap().to_string());
    for _ in 0..10 {
        let deadline = Instant::now() + Duration::from_millis(10);
        let body = Bytes::from(vec![0; 900]);
        let error = one.call_until(TWO, ConnectionClass::Call, body, deadline).await.unwrap_err();
        assert!(is_not_sent(&error, "deadline"), "{error}");
    }
    TestNode::stop([one]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_expired_in_the_queue_is_never_sent() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let listener: TcpListener = loopback().await;
    one.transport.set_peer(TWO, &listener.local_addr().unwrap().to_string());
    let deadline = Instant::now() + Duration::from_millis(50);
    let error = one.call_until(TWO, ConnectionClass::Call, "too late", deadline).await.unwrap_err();
    assert!(is_not_sent(&error, "deadline"), "{error}");

    let two = TestNode::start_on(listener, TWO, Limits::default(), HandlerMode::Echo);
    assert_eq!(one.call(TWO, ConnectionClass::Call, "in time").await.unwrap(), "in time");
    let bodies: Vec<Bytes> = two.handler.received().into_iter().map(|it| it.body).collect();
    assert_eq!(bodies, ["in time"]);
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_over_the_limit_is_not_sent() {
    let (one, two) = TestNode::pair(HandlerMode::Echo).await;
    let half = Bytes::from(vec![0; MESSAGE_BYTES_MAX / 2 + 1]);
    let body = vec![half.clone(), half];
    let call =
        one.transport.call(TWO, ConnectionClass::Data, KIND, GroupId::ZERO, body, test_deadline());
    let error = call.await.unwrap_err();
    assert!(is_not_sent(&error, "67108866 bytes, the limit is 67108864"), "{error}");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_reply_is_reported_to_the_caller() {
    let (one, two) = TestNode::pair(HandlerMode::Zeroes(MESSAGE_BYTES_MAX + 1)).await;
    let error = one.call(TWO, ConnectionClass::Data, "all of it").await.unwrap_err();
    assert!(is_unanswered(&error, "67108865 bytes, the limit is 67108864"), "{error}");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_panic_is_reported_to_the_caller() {
    let (one, two) = TestNode::pair(HandlerMode::Panic).await;
    let error = one.call(TWO, ConnectionClass::Call, "do it").await.unwrap_err();
    assert!(is_unanswered(&error, "the request handler panicked"), "{error}");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_are_capped_at_the_in_flight_limit() {
    const CALLS: u64 = 50;
    let limits = Limits { requests_in_flight_max: 4, ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Gated).await;
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    one.connect_to(&two).await;
    let calls: Vec<_> =
        (0..CALLS).map(|_| one.spawn_call(TWO, ConnectionClass::Call, "queue up")).collect();
    wait_until("all were written", || one.transport.counters().messages_sent == CALLS).await;
    wait_until("all slots are in use", || two.handler.running() == 4).await;
    two.handler.open_gate();
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap(), "queue up");
    }
    assert_eq!(two.handler.peak_running(), 4);
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_reads_release_their_slots_and_do_not_block_other_calls() {
    let limits = Limits { requests_in_flight_max: 4, ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Gated).await;
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    one.connect_to(&two).await;
    one.wait_connected(&two, ConnectionClass::Read).await;
    for _ in 0..3 {
        let reads: Vec<_> =
            (0..20).map(|_| one.spawn_call(TWO, ConnectionClass::Read, "wait")).collect();
        wait_until("all slots are in use", || two.handler.running() == 4).await;
        let change = one.spawn_call(TWO, ConnectionClass::Call, "change");
        wait_until("a call gets its own slot", || two.handler.running() == 5).await;
        reads.iter().for_each(tokio::task::JoinHandle::abort);
        change.abort();
        // The request on the call connection runs to completion, while those on the read connection
        // are cancelled.
        wait_until("the slots are free", || two.handler.running() == 1).await;
        two.handler.open_gate();
        wait_until("the change is done", || two.handler.running() == 0).await;
        assert_eq!(one.call(TWO, ConnectionClass::Read, "next").await.unwrap(), "next");
        two.handler.close_gate();
    }
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_are_capped_at_the_byte_budget() {
    const CALLS: u64 = 20;
    let limits = Limits { request_bytes_max: PerClass::from_fn(|_| 2500), ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Gated).await;
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    one.connect_to(&two).await;
    let body = Bytes::from(vec![1; 1000]);
    let calls: Vec<_> =
        (0..CALLS).map(|_| one.spawn_call(TWO, ConnectionClass::Data, body.clone())).collect();
    wait_until("all were written", || one.transport.counters().messages_sent == CALLS).await;
    wait_until("the byte budget is used up", || two.handler.running() == 2).await;
    two.handler.open_gate();
    for call in calls {
        call.await.unwrap().unwrap();
    }
    assert_eq!(two.handler.peak_running(), 2);
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_fails_pending_and_new_calls() {
    let (one, two) = TestNode::pair(HandlerMode::Never).await;
    let call = one.spawn_call(TWO, ConnectionClass::Call, "written");
    wait_until("it has arrived", || two.handler.running() == 1).await;
    one.transport.shutdown().await;
    let error = call.await.unwrap().unwrap_err();
    assert!(is_unanswered(&error, "shutting down"), "{error}");
    let error = one.call(TWO, ConnectionClass::Call, "afterwards").await.unwrap_err();
    assert!(is_not_sent(&error, "shutting down"), "{error}");
    TestNode::stop([two]).await;
}

fn not_sent(reason: &str) -> CallError {
    CallError::NotSent { to: TWO, why: reason.into() }
}

fn is_not_sent(error: &CallError, fragment: &str) -> bool {
    matches!(error, CallError::NotSent { to: TWO, why: reason } if reason.contains(fragment))
}

fn is_unanswered(error: &CallError, fragment: &str) -> bool {
    matches!(error, CallError::Unanswered { to: TWO, why: reason } if reason.contains(fragment))
}

/// Calls for `group` on the data connections.
async fn call_data(one: &TestNode, group: u64, body: Bytes) -> Result<Bytes, CallError> {
    let group = GroupId::new(group);
    one.transport.call(TWO, ConnectionClass::Data, KIND, group, vec![body], test_deadline()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_node_spreads_its_groups_over_several_data_connections() {
    // Each connection serves one request at a time, so the running requests count connections.
    let limits = Limits { requests_in_flight_max: 1, ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Gated).await;
    let one = TestNode::with_cores(ONE, 32).await;
    one.connect_to(&two).await;
    while two.handler.peak_running() < 8 {
        two.handler.close_gate();
        let calls =
            futures::future::join_all((0..200).map(|group| call_data(&one, group, "x".into())));
        let release = async {
            let all = wait_until("every connection has a call", || two.handler.running() == 8);
            // A round may time out, because calls that were queued before their connection was up
            // stay on the first connection.
            drop(tokio::time::timeout(Duration::from_millis(500), all).await);
            two.handler.open_gate();
        };
        assert!(tokio::join!(calls, release).0.iter().all(Result::is_ok));
        assert!(two.handler.received().len() < 100_000, "the connections are not used");
    }
    let before = two.handler.received().len();
    let numbered = (0..20).map(|number| call_data(&one, 7, vec![number].into()));
    futures::future::try_join_all(numbered).await.unwrap();
    let arrived = two.handler.received().into_iter().skip(before).map(|request| request.body[0]);
    assert!(arrived.eq(0..20), "the calls of one group keep their order");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_refuses_further_data_connections_gets_all_calls_on_the_first() {
    let limits = Limits { connections_max: ConnectionClass::ALL.len(), ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Echo).await;
    let one = TestNode::with_cores(ONE, 32).await;
    one.connect_to(&two).await;
    wait_until("they have been tried", || two.handler.hellos().len() > 2 * 12).await;
    for group in 0..50 {
        assert_eq!(call_data(&one, group, "x".into()).await.unwrap(), "x");
    }
    assert_eq!((one.transport.reachable(TWO), one.transport.rejection_reason(TWO)), (Ok(()), None));
    TestNode::stop([one, two]).await;
}
