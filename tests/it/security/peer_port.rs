//! Misbehaving clients of the peer port: one without the cluster secret, one that has the secret
//! but belongs to no Raft group, and a faulty member. In every case the request must be rejected,
//! the groups must keep working, and acknowledged records must survive, also across a restart.

use crate::harness::broker::topic;
use crate::harness::embedded::{Cluster, DEADLINE, eventually};
use crate::harness::records::batch_of;
use protocol::{ErrorKind, PartitionId};
use raft::transport::{ConnectionClass, Hello, Probe};
use raft::{Acks, ClusterSecret, GroupId, NodeId};
use serde::Serialize;
use server_broker::{Fetch, FetchFrom, Freshness, NewTopic, Produce};
use server_core::metadata::Identity;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::disk::RealDisk;
use storage::{EngineKind, Store, StoreOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

const SECRET: &str = "the secret of a cluster in a test";
const P0: PartitionId = PartitionId(0);
/// The Raft group IDs of the metadata and of the first partition.
const GROUPS: [u64; 2] = [0, 1];
/// The message kind bytes of the Raft requests.
const VOTE: u8 = 1;
const APPEND: u8 = 4;
const MARKER: u8 = 5;

/// Starts three nodes that share [`SECRET`], and creates a topic.
async fn start_with_secret() -> (Cluster, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("secret");
    std::fs::write(&path, SECRET).unwrap();
    let cluster =
        Cluster::start_with(3, |config| config.cluster_secret_file = Some(path.clone())).await;
    let topic = NewTopic {
        name: topic("t"),
        partitions: Some(1),
        replication_factor: Some(3),
        config: BTreeMap::new(),
        validate_only: false,
    };
    cluster.broker(0).cluster().create_topic(topic, Instant::now() + DEADLINE).await.unwrap();
    (cluster, dir)
}

async fn produce_with_retries(cluster: &Cluster, node: usize, value: &str) -> u64 {
    eventually("a record is accepted", async || {
        let produce = Produce {
            topic: topic("t"),
            partition: P0,
            batch: batch_of(&[value]),
            acks: Acks::Quorum,
            expected_end: None,
            deadline: Instant::now() + DEADLINE,
        };
        cluster.broker(node).replicas().produce(produce).await.ok()
    })
    .await
    .base_offset
}

/// Returns the values of all records, read through node `node`.
async fn fetch_values(cluster: &Cluster, node: usize) -> Vec<String> {
    let fetched = eventually("the records are read", async || {
        let fetch = Fetch {
            topic: topic("t"),
            partition: P0,
            from: FetchFrom::Offset(0),
            bytes_max: 1 << 20,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Linearizable,
        };
        cluster.broker(node).replicas().fetch(fetch).await.ok()
    })
    .await;
    let records = fetched.batches.iter().flat_map(|batch| batch.records(1 << 20).unwrap());
    records.map(|record| String::from_utf8(record.value.unwrap().to_vec()).unwrap()).collect()
}

/// Returns the controller and the leader epoch of the topic's partition.
async fn leadership(cluster: &Cluster) -> (Option<u64>, u64) {
    let leader = cluster.broker(0).cluster().view().controller;
    let tail =
        cluster.broker(0).replicas().tail(&topic("t"), P0, Freshness::Linearizable).await.unwrap();
    (leader, tail.leader_epoch)
}

fn hello(from: u64, to: u64, disk: Uuid) -> Hello {
    Hello {
        from: NodeId(from),
        to: NodeId(to),
        to_disk: Uuid::nil(),
        cluster: Uuid::nil(),
        disk,
        address: String::new(),
        run: Uuid::nil(),
        proved: false,
    }
}

/// The identity that a connection claims in its handshake.
#[derive(Clone, Copy)]
struct Sender {
    node_id: u64,
    disk_id: Uuid,
}

/// Opens a peer connection that authenticates with the cluster secret.
async fn connect_as_peer(
    cluster: &Cluster,
    node: usize,
    class: ConnectionClass,
    from: Sender,
) -> Probe {
    let address = cluster.servers[node].as_ref().unwrap().peer_address().to_string();
    let hello = hello(from.node_id, node as u64 + 1, from.disk_id);
    let secret = ClusterSecret::new(SECRET.as_bytes());
    Probe::connect(&address, class, &hello, &secret).await.unwrap().unwrap()
}

/// Addresses a message to a replica that is an initial member of its group.
fn addressed(message: &[u8]) -> bytes::Bytes {
    [&[0; 4], message].concat().into()
}

fn encoded(value: impl Serialize) -> bytes::Bytes {
    storage::codec::encode(&value).into()
}

/// Encodes a vote request that claims to result from a leadership transfer.
fn vote(term: u64, node: u64) -> bytes::Bytes {
    let last = Some((u64::MAX >> 1, u64::MAX >> 1));
    encoded((((term, Some(node)), false), last, true))
}

/// The position of an entry in a Raft log.
#[derive(Clone, Copy)]
struct Position {
    term: u64,
    index: u64,
}

/// Encodes an `AppendEntries` request with one blank entry after `prev` and the commit position
/// `committed`.
fn append_entries(
    term: u64,
    node: u64,
    prev: Option<Position>,
    committed: Position,
) -> bytes::Bytes {
    let mut bytes = vec![1];
    bytes.extend(term.to_le_bytes());
    bytes.extend(node.to_le_bytes());
    bytes.push(1);
    for position in [prev, Some(committed)] {
        bytes.push(u8::from(position.is_some()));
        if let Some(Position { term, index }) = position {
            bytes.extend(term.to_le_bytes());
            bytes.extend(index.to_le_bytes());
        }
    }
    bytes.extend(1_u32.to_le_bytes());
    bytes.extend(term.to_le_bytes());
    bytes.extend(prev.map_or(0, |prev| prev.index + 1).to_le_bytes());
    bytes.push(0);
    bytes.extend(0_u32.to_le_bytes());
    bytes.into()
}

/// Encodes a snapshot marker that covers a million entries and no records.
fn marker(term: u64, node: u64) -> bytes::Bytes {
    let membership = (None::<(u64, u64)>, (Vec::<Vec<u64>>::new(), Vec::<u64>::new()));
    let last_log_id = Some((term, 1_000_000_u64));
    let checkpoint = (last_log_id, membership, 0_u64, 0_u64, Vec::<u8>::new());
    encoded((((term, Some(node)), true), checkpoint))
}

/// Restarts every node.
async fn restart_all(cluster: &mut Cluster) {
    for node in 0..cluster.servers.len() {
        if cluster.servers[node].is_some() {
            cluster.stop_node(node).await;
        }
    }
    for node in 0..cluster.servers.len() {
        cluster.start_node(node).await;
    }
    cluster.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_without_the_cluster_secret_gets_no_response() {
    let (cluster, _dir) = start_with_secret().await;
    produce_with_retries(&cluster, 0, "a").await;
    let before = leadership(&cluster).await;
    let address = cluster.servers[0].as_ref().unwrap().peer_address().to_string();
    let v1_hello =
        storage::codec::encode(&(9_u64, 1_u64, Uuid::nil(), Uuid::nil(), Uuid::new_v4()));
    let mut v1_handshake = b"OTTL\x01\x00\x03".to_vec();
    v1_handshake.extend((v1_hello.len() as u16).to_le_bytes());
    v1_handshake.extend(v1_hello);
    for request in [b"GET / HTTP/1.1\r\n\r\n".to_vec(), vec![0; 4096], v1_handshake] {
        let mut socket = TcpStream::connect(&address).await.unwrap();
        socket.write_all(&request).await.unwrap();
        let mut response = Vec::new();
        let read =
            timeout(DEADLINE, socket.read_to_end(&mut response)).await.expect("it is closed");
        assert!(response.is_empty(), "{read:?}: {response:?}");
    }
    for class in ConnectionClass::ALL {
        let guess = ClusterSecret::new(b"a guess");
        let error = Probe::connect(&address, class, &hello(9, 1, Uuid::new_v4()), &guess).await;
        assert_eq!(error.unwrap_err().kind(), std::io::ErrorKind::PermissionDenied);
    }
    assert_eq!(leadership(&cluster).await, before);
    assert_eq!(produce_with_retries(&cluster, 1, "b").await, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_non_member_cannot_change_the_state_of_a_raft_group() {
    let (mut cluster, _dir) = start_with_secret().await;
    for value in ["a", "b", "c"] {
        produce_with_retries(&cluster, 0, value).await;
    }
    let before = leadership(&cluster).await;
    let non_member = Sender { node_id: 9, disk_id: Uuid::new_v4() };
    for node in 0..3 {
        for group in GROUPS.map(GroupId::new) {
            for (class, kind, body) in [
                (ConnectionClass::Control, VOTE, vote(before.1 + 100, 9)),
                (ConnectionClass::Control, VOTE, vote(u64::MAX, 9)),
                (
                    ConnectionClass::Data,
                    APPEND,
                    append_entries(
                        before.1 + 100,
                        9,
                        None,
                        Position { term: before.1 + 100, index: 0 },
                    ),
                ),
                (
                    ConnectionClass::Data,
                    APPEND,
                    append_entries(
                        before.1 + 100,
                        1,
                        None,
                        Position { term: before.1 + 100, index: 0 },
                    ),
                ),
                (ConnectionClass::Data, MARKER, marker(before.1 + 100, 9)),
                (ConnectionClass::Data, APPEND, bytes::Bytes::from_static(b"nonsense")),
            ] {
                let mut probe = connect_as_peer(&cluster, node, class, non_member).await;
                let response =
                    timeout(DEADLINE, probe.call(kind, group, addressed(&body))).await.unwrap();
                // The connection is closed, or the request gets a rejection: the metadata group may
                // have members that this node does not know yet.
                let is_rejected =
                    response.as_ref().map_or(true, |response| response.first() == Some(&1));
                assert!(is_rejected, "{kind} to {group} at {node}: {response:?}");
            }
        }
    }
    assert_eq!(leadership(&cluster).await, before, "no leader was deposed");
    restart_all(&mut cluster).await;
    for node in 0..3 {
        assert_eq!(fetch_values(&cluster, node).await, ["a", "b", "c"]);
    }
    assert_eq!(produce_with_retries(&cluster, 2, "d").await, 3);
    cluster.stop().await;
}

/// Returns the disk ID of a stopped node.
async fn disk_id(cluster: &Cluster, node: usize) -> Uuid {
    let options = StoreOptions {
        dir: cluster.data_dir(node).to_owned(),
        engine: EngineKind::Segment,
        disk: Arc::new(RealDisk),
        segment_bytes: 1 << 20,
        tail_cache_bytes: 1 << 20,
    };
    let store = tokio::task::spawn_blocking(move || Store::open(options)).await.unwrap().unwrap();
    let disk = Identity::read(store.state()).unwrap().unwrap().disk;
    tokio::task::spawn_blocking(move || store.close()).await.unwrap().unwrap();
    disk
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_raft_member_cannot_roll_back_committed_entries() {
    let (mut cluster, _dir) = start_with_secret().await;
    for value in ["a", "b", "c"] {
        produce_with_retries(&cluster, 0, value).await;
    }
    cluster.stop_node(2).await;
    let member = Sender { node_id: 3, disk_id: disk_id(&cluster, 2).await };
    // This term is higher than that of any group.
    let mut term = leadership(&cluster).await.1 + 1000;
    for node in 0..2 {
        for group in GROUPS.map(GroupId::new) {
            for (class, kind, body) in [
                (ConnectionClass::Control, VOTE, vote(u64::MAX, 3)),
                (ConnectionClass::Control, VOTE, vote(term + 1, 1)),
                (
                    ConnectionClass::Data,
                    APPEND,
                    append_entries(u64::MAX, 3, None, Position { term: 0, index: 0 }),
                ),
                (ConnectionClass::Data, MARKER, marker(u64::MAX, 3)),
                (ConnectionClass::Data, MARKER, bytes::Bytes::from_static(b"nonsense")),
            ] {
                let mut probe = connect_as_peer(&cluster, node, class, member).await;
                let response =
                    timeout(DEADLINE, probe.call(kind, group, addressed(&body))).await.unwrap();
                assert!(response.is_err(), "{kind} to {group} at {node}: {response:?}");
            }
            // These would lower the commit index and then replace committed entries. A correct
            // leader sends them too after a majority has lost entries, so the connection stays.
            let mut probe = connect_as_peer(&cluster, node, ConnectionClass::Data, member).await;
            for (previous, commit) in [(None, 0), (Some(1), 1)] {
                // The replica adopts the term, and its elections continue from there.
                term += 1000;
                let at = |index| Position { term, index };
                let body = addressed(&append_entries(term, 3, previous.map(at), at(commit)));
                let response = timeout(DEADLINE, probe.call(APPEND, group, body)).await.unwrap();
                let response = response.unwrap();
                assert_eq!(response.first(), Some(&1), "{group} at {node}: {response:?}");
            }
        }
    }
    assert_eq!(produce_with_retries(&cluster, 0, "d").await, 3);
    restart_all(&mut cluster).await;
    for node in 0..3 {
        assert_eq!(fetch_values(&cluster, node).await, ["a", "b", "c", "d"]);
    }
    cluster.stop().await;
}

/// The message kind bytes of the broker calls that these tests send.
const APPEND_BATCH: u8 = 2;
const REGISTER: u8 = 20;
const CHANGE: u8 = 17;

/// Encodes a broker call: a control part with the request, timeout and tracing flag, followed by
/// the payload.
fn encode_call(call: impl Serialize, payload: &[u8]) -> bytes::Bytes {
    let control = storage::codec::encode(&(call, (Duration::from_secs(5), false)));
    [&(control.len() as u32).to_le_bytes()[..], &control, payload].concat().into()
}

/// Returns whether a reply reports success, skipping its stage timings.
fn is_success(reply: &[u8]) -> bool {
    let stages = u32::from_le_bytes(reply[..4].try_into().unwrap()) as usize;
    reply[4 + stages..].get(5) == Some(&0)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_node_itself_can_register_its_address() {
    let (cluster, _dir) = start_with_secret().await;
    let before = cluster.broker(0).cluster().view();
    let register = |id: u64, disk: Uuid| {
        let broker = (id, "127.0.0.1:1", "127.0.0.1:2", None::<String>, disk);
        let initial_members = Vec::<u64>::new();
        let listeners = Vec::<(String, String)>::new();
        encode_call((broker, ("0.1.0", 1_u32), initial_members, listeners), b"")
    };
    for node in 0..3 {
        let non_member = Sender { node_id: 9, disk_id: Uuid::new_v4() };
        let mut probe = connect_as_peer(&cluster, node, ConnectionClass::Call, non_member).await;
        for (id, disk) in [
            (2, non_member.disk_id),
            (2, Uuid::nil()),
            (9, Uuid::new_v4()),
            (8, non_member.disk_id),
        ] {
            let response = probe.call(REGISTER, GroupId::ZERO, register(id, disk)).await.unwrap();
            let text = String::from_utf8_lossy(&response).into_owned();
            assert!(text.contains(&format!("node 9 tried to register node {id} with")), "{text}");
        }
        // An unregistered peer cannot delete a topic or append records either.
        let delete = encode_call((1_u32, "t"), b"");
        probe.call(CHANGE, GroupId::ZERO, delete).await.unwrap();
        let produce = encode_call((0_u32, None::<u64>), batch_of(&["x"]).bytes());
        probe.call(APPEND_BATCH, GroupId::new(1), produce).await.unwrap();
    }
    assert_eq!(cluster.broker(0).cluster().view().brokers, before.brokers);
    assert_eq!(produce_with_retries(&cluster, 0, "a").await, 0, "nothing was appended or deleted");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_from_a_peer_is_validated_by_the_node_that_appends_it() {
    let (mut cluster, _dir) = start_with_secret().await;
    produce_with_retries(&cluster, 0, "a").await;
    cluster.stop_node(2).await;
    let member = Sender { node_id: 3, disk_id: disk_id(&cluster, 2).await };
    produce_with_retries(&cluster, 0, "b").await;
    // Build batches with a valid length and checksum, but malformed records or false record counts.
    let with_valid_crc = |change: fn(&mut Vec<u8>)| {
        let mut bytes = batch_of(&["record"]).bytes().to_vec();
        change(&mut bytes);
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes
    };
    let malformed = with_valid_crc(|bytes| bytes[61..].fill(0xff));
    let overcounted = with_valid_crc(|bytes| {
        bytes[23..27].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
        bytes[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    });
    for payload in [malformed, overcounted, b"none".to_vec(), Vec::new()] {
        for node in 0..2 {
            let mut probe = connect_as_peer(&cluster, node, ConnectionClass::Call, member).await;
            let produce = encode_call((0_u32, None::<u64>), &payload);
            let response = probe.call(APPEND_BATCH, GroupId::new(1), produce).await.unwrap();
            assert!(!is_success(&response), "the batch was not rejected: {response:?}");
        }
    }
    let mut accepted = 0;
    for node in 0..2 {
        let mut probe = connect_as_peer(&cluster, node, ConnectionClass::Call, member).await;
        let produce = encode_call((0_u32, None::<u64>), batch_of(&["sound"]).bytes());
        let response = probe.call(APPEND_BATCH, GroupId::new(1), produce).await.unwrap();
        accepted += usize::from(is_success(&response));
    }
    assert_eq!(accepted, 1, "the leader accepts a valid batch");
    assert_eq!(produce_with_retries(&cluster, 0, "c").await, 3);
    assert_eq!(fetch_values(&cluster, 1).await, ["a", "b", "sound", "c"]);
    let out_of_range =
        cluster.broker(0).replicas().trim(&topic("t"), P0, 9, Instant::now() + DEADLINE).await;
    assert_eq!(out_of_range.unwrap_err().kind, ErrorKind::OffsetOutOfRange);
    cluster.stop().await;
}
