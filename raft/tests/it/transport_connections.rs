//! Tests of connections between nodes: admission, peer liveness events, and the conditions that
//! close a connection.

use crate::transport_bench::{HandlerMode, SECRET, TIMEOUT, TestNode, loopback, wait_until};
use bytes::Bytes;
use raft::transport::{
    ClusterSecret, ConnectionClass, Hello, Limits, PeerEvent, Probe, TransportOptions,
};
use raft::{CallError, NodeId};
use std::time::Duration;
use storage::GroupId;
use tokio::io::{AsyncReadExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

async fn next_event(events: &mut broadcast::Receiver<PeerEvent>) -> PeerEvent {
    timeout(TIMEOUT, events.recv()).await.expect("an event comes").unwrap()
}

/// Waits until node 2 is unreachable from node 1 with an error that contains `fragment`.
async fn wait_unreachable(one: &TestNode, fragment: &str) {
    let has_error =
        || one.transport.reachable(TWO).is_err_and(|error| error.to_string().contains(fragment));
    wait_until(fragment, has_error).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_is_rejected() {
    let a = Uuid::from_u128(0xa);
    let b = Uuid::from_u128(0xb);
    let limits = Limits::default();
    let one = TestNode::in_cluster(a, loopback().await, ONE, limits, HandlerMode::Echo);
    let two = TestNode::in_cluster(b, loopback().await, TWO, limits, HandlerMode::Echo);
    one.transport.set_peer(TWO, &two.transport.local_address().to_string());
    wait_unreachable(&one, "the peer belongs to another cluster").await;
    assert_eq!(two.handler.hellos(), [], "the upper layer is not consulted");
    let error = one.call(TWO, ConnectionClass::Call, "let me in").await.unwrap_err();
    assert!(matches!(error, CallError::NotSent { .. }), "{error}");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handshake_addressed_to_another_node_is_rejected() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let three = TestNode::start(NodeId(3), Limits::default(), HandlerMode::Echo).await;
    one.transport.set_peer(TWO, &three.transport.local_address().to_string());
    wait_unreachable(&one, "the node at this address is not node 2").await;
    TestNode::stop([one, three]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_rejection_hides_its_reason_from_the_peer_and_can_be_lifted() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    two.handler.set_rejection(Some("node 1 is known with disk 4711"));
    one.transport.set_peer(TWO, &two.transport.local_address().to_string());
    wait_unreachable(&one, "see its log for the reason").await;
    assert!(!one.transport.reachable(TWO).unwrap_err().to_string().contains("4711"));
    let received = two.handler.hellos().pop().unwrap();
    assert_eq!(received, Hello { run: received.run, ..hello(&one) });

    two.handler.set_rejection(None);
    one.connect_to(&two).await;
    TestNode::stop([one, two]).await;
}

/// Simulates a second process started from a copy of a node's data directory.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_of_a_node_is_rejected_while_the_first_is_alive() {
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    two.connect_to(&one).await;
    one.connect_to(&two).await;
    let duplicate = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    duplicate.transport.set_peer(TWO, &two.transport.local_address().to_string());
    wait_unreachable(&duplicate, "another process runs as node 1").await;
    assert_eq!(one.call(TWO, ConnectionClass::Call, "still here").await.unwrap(), "still here");
    TestNode::stop([one]).await;
    duplicate.connect_to(&two).await;
    duplicate.wait_connected(&two, ConnectionClass::Call).await;
    assert_eq!(duplicate.call(TWO, ConnectionClass::Call, "now me").await.unwrap(), "now me");
    TestNode::stop([two, duplicate]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_the_wrong_secret_never_reaches_the_handler() {
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let listener = loopback().await;
    let options = TransportOptions {
        node: ONE,
        disk: Uuid::from_u128(1),
        cluster: Uuid::nil(),
        address: listener.local_addr().unwrap().to_string(),
        secret: ClusterSecret::new(b"a guess"),
        tls: None,
    };
    let one = TestNode::with_options(options, listener, Limits::default(), HandlerMode::Echo);
    one.transport.set_peer(TWO, &two.transport.local_address().to_string());
    wait_unreachable(&one, "a different cluster secret").await;
    assert_eq!(two.handler.hellos(), [], "an unauthenticated handshake is not parsed");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_is_found_at_any_of_its_addresses() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let three = TestNode::start(NodeId(3), Limits::default(), HandlerMode::Echo).await;
    let dead_address = loopback().await.local_addr().unwrap();
    one.transport.set_peer(TWO, &dead_address.to_string());
    wait_unreachable(&one, &dead_address.to_string()).await;
    // Add one address that belongs to another node, and the correct one.
    one.transport.add_fallback_address(TWO, &three.transport.local_address().to_string());
    one.transport.add_fallback_address(TWO, &two.transport.local_address().to_string());
    wait_until("it is found", || one.transport.reachable(TWO).is_ok()).await;
    one.wait_connected(&two, ConnectionClass::Call).await;
    assert_eq!(one.call(TWO, ConnectionClass::Call, "found").await.unwrap(), "found");
    TestNode::stop([one, two, three]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_peer_advertises_its_new_address_in_the_handshake() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let dead_address = loopback().await.local_addr().unwrap();
    one.transport.set_peer(TWO, &dead_address.to_string());
    wait_unreachable(&one, &dead_address.to_string()).await;
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    two.connect_to(&one).await;
    wait_until("it is found", || one.transport.reachable(TWO).is_ok()).await;
    one.wait_connected(&two, ConnectionClass::Call).await;
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_id_is_sent_in_the_next_handshake() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let cluster = Uuid::from_u128(0xc);
    one.transport.set_cluster(cluster);
    one.connect_to(&two).await;
    assert_eq!(two.handler.hellos().pop().unwrap().cluster, cluster);
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_down_and_up_events_are_emitted() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let address = two.transport.local_address();
    let mut events = one.transport.peer_events();
    one.connect_to(&two).await;
    assert_eq!(next_event(&mut events).await, PeerEvent::Up(TWO));

    TestNode::stop([two]).await;
    assert_eq!(next_event(&mut events).await, PeerEvent::Down(TWO));
    wait_unreachable(&one, "refused").await;

    let listener = TcpListener::bind(address).await.unwrap();
    let two = TestNode::start_on(listener, TWO, Limits::default(), HandlerMode::Echo);
    assert_eq!(next_event(&mut events).await, PeerEvent::Up(TWO));
    wait_until("it is reachable", || one.transport.reachable(TWO).is_ok()).await;
    assert_eq!(one.call(TWO, ConnectionClass::Control, "again").await.unwrap(), "again");
    assert!(matches!(events.try_recv(), Err(broadcast::error::TryRecvError::Empty)));
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handshake_from_a_restarted_peer_resets_the_backoff() {
    let hour = Duration::from_hours(1);
    let limits = Limits { redial_wait_min: hour, redial_wait_max: hour, ..Limits::default() };
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    let listener = loopback().await;
    let address = listener.local_addr().unwrap();
    drop(listener);
    one.transport.set_peer(TWO, &address.to_string());
    wait_unreachable(&one, "refused").await;

    let listener = TcpListener::bind(address).await.unwrap();
    let two = TestNode::start_on(listener, TWO, Limits::default(), HandlerMode::Echo);
    two.connect_to(&one).await;
    wait_until("it is redialled", || one.transport.reachable(TWO).is_ok()).await;
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_moved_is_dialled_at_its_new_address() {
    let (one, two) = TestNode::pair(HandlerMode::Echo).await;
    let moved = TestNode::start(TWO, Limits::default(), HandlerMode::Zeroes(1)).await;
    one.transport.set_peer(TWO, &moved.transport.local_address().to_string());
    let deadline = Instant::now() + TIMEOUT;
    // Until the old connection is closed a call may still go there.
    while one.call(TWO, ConnectionClass::Call, "where?").await.ok()
        != Some(Bytes::from_static(&[0]))
    {
        assert!(Instant::now() < deadline, "it never moved");
    }
    TestNode::stop([one, two, moved]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_peer_is_disconnected_after_the_idle_timeout() {
    /// The size of the acceptor's two handshake messages: its challenge and its verdict.
    const HANDSHAKE_BYTES: u64 = 35 + 33;
    let limits = Limits { idle_timeout: Duration::from_millis(200), ..Limits::default() };
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let relay = loopback().await;
    one.transport.set_peer(TWO, &relay.local_addr().unwrap().to_string());
    // The relay forwards nothing from node 2 after the handshake, so node 2 appears to hang.
    let mut relays = JoinSet::new();
    for _ in ConnectionClass::ALL {
        let (mut dialler, _) = relay.accept().await.unwrap();
        let mut acceptor = TcpStream::connect(two.transport.local_address()).await.unwrap();
        relays.spawn(async move {
            let (mut requests, mut to_dialler) = dialler.split();
            let (responses, mut to_acceptor) = acceptor.split();
            let mut handshake = responses.take(HANDSHAKE_BYTES);
            tokio::join!(
                copy(&mut requests, &mut to_acceptor),
                copy(&mut handshake, &mut to_dialler)
            )
        });
    }
    let error = one.call(TWO, ConnectionClass::Data, "are you there?").await.unwrap_err();
    let CallError::Unanswered { why: reason, .. } = &error else { panic!("{error}") };
    assert_eq!(reason, "the peer sent nothing for 200ms with a request pending");
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_handler_is_not_mistaken_for_a_hung_peer() {
    let limits = Limits { idle_timeout: Duration::from_secs(1), ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Gated).await;
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    one.connect_to(&two).await;
    let call = one.spawn_call(TWO, ConnectionClass::Call, "take your time");
    // Twelve heartbeats span three idle timeouts.
    wait_until("heartbeats are sent", || two.transport.counters().frames_sent >= 12).await;
    two.handler.open_gate();
    assert_eq!(call.await.unwrap().unwrap(), "take your time");
    TestNode::stop([one, two]).await;
}

/// Returns the handshake message that `node` sends to node 2.
fn hello(node: &TestNode) -> Hello {
    Hello {
        from: node.node,
        to: TWO,
        to_disk: Uuid::nil(),
        cluster: Uuid::nil(),
        disk: Uuid::from_u128(node.node.0.into()),
        address: node.transport.local_address().to_string(),
        run: Uuid::nil(),
        proved: true,
    }
}

#[tokio::test]
async fn node_records_the_peer_that_expects_a_different_disk_id() {
    let (one, two) = TestNode::pair(HandlerMode::Echo).await;
    let address = two.transport.local_address().to_string();
    let to_disk = Uuid::from_u128(99);
    let secret = ClusterSecret::new(SECRET);
    for (to, expected) in [(NodeId(3), None), (TWO, Some(one.node))] {
        let hello = Hello { to, to_disk, ..hello(&one) };
        let result =
            Probe::connect(&address, ConnectionClass::Control, &hello, &secret).await.unwrap();
        assert!(result.is_err());
        assert_eq!(two.transport.disk_mismatch().map(|(peer, _)| *peer), expected);
    }
    TestNode::stop([one, two]).await;
}

/// Connects to node 2 with a probe that identifies as `from`.
async fn connect_probe(two: &TestNode, from: NodeId) -> Probe {
    let to = TWO;
    let to_disk = Uuid::nil();
    let cluster = Uuid::nil();
    let disk = Uuid::from_u128(from.0.into());
    let address = String::new();
    let hello =
        Hello { from, to, to_disk, cluster, disk, address, run: Uuid::nil(), proved: false };
    let address = two.transport.local_address().to_string();
    let secret = ClusterSecret::new(SECRET);
    Probe::connect(&address, ConnectionClass::Control, &hello, &secret).await.unwrap().unwrap()
}

/// Waits until the other side has closed the connection.
async fn wait_closed(probe: Probe) {
    timeout(TIMEOUT, probe.closed()).await.expect("it is closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_with_a_bad_checksum_closes_the_connection() {
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let mut probe = connect_probe(&two, ONE).await;
    probe.write(&[4, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]).await.unwrap();
    wait_closed(probe).await;
    assert_eq!(two.handler.received().len(), 0);
    TestNode::stop([two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frame_with_an_oversized_length_closes_the_connection() {
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let mut probe = connect_probe(&two, ONE).await;
    probe.write(&[0xff; 8]).await.unwrap();
    wait_closed(probe).await;
    TestNode::stop([two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn protocol_violation_closes_only_the_offending_connection() {
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Violation).await;
    let mut bad = connect_probe(&two, ONE).await;
    let other = connect_probe(&two, NodeId(3)).await;
    assert!(bad.call(1, GroupId::ZERO, Bytes::new()).await.is_err());
    wait_closed(bad).await;
    assert!(timeout(Duration::from_millis(50), other.closed()).await.is_err(), "it stays open");
    connect_probe(&two, ONE).await;
    TestNode::stop([two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_connection_replaces_the_older_one_of_the_same_class() {
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Echo).await;
    let older = connect_probe(&two, ONE).await;
    let newer = connect_probe(&two, ONE).await;
    wait_closed(older).await;
    TestNode::stop([two]).await;
    wait_closed(newer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connection_is_closed_but_one_with_keepalives_stays_open() {
    let limits = Limits { silence_max: Duration::from_secs(3), ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Echo).await;
    // Node 1 sends heartbeats thirty times as often as node 2 requires.
    let limits = Limits { silence_max: Duration::from_millis(400), ..Limits::default() };
    let one = TestNode::start(ONE, limits, HandlerMode::Echo).await;
    one.connect_to(&two).await;
    let mut events = one.transport.peer_events();
    wait_closed(connect_probe(&two, NodeId(3)).await).await;
    // The silence limit has now elapsed, and node 1's connection must stay open.
    let frames = one.transport.counters().frames_sent;
    wait_until("heartbeats are sent", || one.transport.counters().frames_sent > frames + 32).await;
    assert!(one.transport.reachable(TWO).is_ok());
    assert!(matches!(events.try_recv(), Err(broadcast::error::TryRecvError::Empty)));
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_frames_share_one_memory_budget_and_time_out() {
    let limits = Limits {
        frame_bytes_max: 100 << 10,
        frame_time_max: Duration::from_millis(300),
        ..Limits::default()
    };
    let two = TestNode::start(TWO, limits, HandlerMode::Echo).await;
    let mut partial_senders = Vec::new();
    for from in 10..20 {
        let mut probe = connect_probe(&two, NodeId(from)).await;
        // Declare a frame of 60 MiB.
        probe.write(&(60_u32 << 20).to_le_bytes()).await.unwrap();
        probe.write(&[0; 100]).await.unwrap();
        partial_senders.push(probe);
    }
    // A large frame from another peer waits for the memory budget and eventually gets it.
    let mut full_sender = connect_probe(&two, ONE).await;
    let body = Bytes::from(vec![7; 90 << 10]);
    let echoed = loop {
        match full_sender.call(1, GroupId::ZERO, body.clone()).await {
            Ok(response) => break response,
            // The wait exceeded the frame timeout, so reconnect and retry.
            Err(_) => full_sender = connect_probe(&two, ONE).await,
        }
    };
    assert_eq!(echoed, body);
    for sender in partial_senders {
        wait_closed(sender).await;
    }
    TestNode::stop([two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_do_not_block_a_valid_peer() {
    let limits = Limits {
        greetings_max: 8,
        greetings_per_address_max: 4,
        handshake_timeout: TIMEOUT,
        ..Limits::default()
    };
    let two = TestNode::start(TWO, limits, HandlerMode::Echo).await;
    let address = two.transport.local_address();
    let mut stalled = Vec::new();
    for _ in 0..50 {
        stalled.push(TcpStream::connect(address).await.unwrap());
    }
    connect_probe(&two, ONE).await;
    let read = stalled.remove(0).read(&mut [0]).await;
    assert!(matches!(read, Ok(0) | Err(_)), "the oldest was evicted: {read:?}");
    TestNode::stop([two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_dialled_by_id_and_by_wildcard_keeps_both_connections() {
    let one = TestNode::start(ONE, Limits::default(), HandlerMode::Echo).await;
    let two = TestNode::start(TWO, Limits::default(), HandlerMode::Gated).await;
    one.connect_to(&two).await;
    let received = async |count| {
        wait_until("it is received", || two.handler.received().len() == count).await;
    };
    let by_id = one.call(TWO, ConnectionClass::Control, "name");
    let by_wildcard = async {
        received(1).await;
        one.transport.set_peer(NodeId::WHOEVER, &two.transport.local_address().to_string());
        wait_until("it is up", || one.transport.reachable(NodeId::WHOEVER).is_ok()).await;
        let call = one.call(NodeId::WHOEVER, ConnectionClass::Control, "whoever");
        let open = async {
            received(2).await;
            two.handler.open_gate();
        };
        futures::future::join(call, open).await.0
    };
    let (by_id, by_wildcard) = futures::future::join(by_id, by_wildcard).await;
    assert_eq!((by_id.unwrap(), by_wildcard.unwrap()), ("name".into(), "whoever".into()));
    TestNode::stop([one, two]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_is_closed_after_the_handshake_timeout() {
    let limits = Limits { handshake_timeout: Duration::from_millis(50), ..Limits::default() };
    let two = TestNode::start(TWO, limits, HandlerMode::Echo).await;
    let mut socket = TcpStream::connect(two.transport.local_address()).await.unwrap();
    let read = timeout(TIMEOUT, socket.read(&mut [0; 64])).await.expect("it is closed");
    assert!(matches!(read, Ok(0) | Err(_)), "{read:?}");
    TestNode::stop([two]).await;
}
