//! Tests that cancelling a call while the core is stopping makes later calls return an error
//! instead of panicking.

use crate::transport::HandshakeRejection;
use crate::transport::{Handler, HandlerResult, Hello, Request};
use crate::{ClusterSecret, Group, GroupSpec, NoCommands, Node, NodeId, NodeOptions, Timing};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use std::sync::Arc;
use storage::disk::RealDisk;
use storage::{EngineKind, FlushPolicy, GroupId, Roll, Store, StoreOptions};
use tokio::net::TcpListener;
use tokio::task::{coop, yield_now};
use uuid::Uuid;

struct NoPeers;

impl Handler for NoPeers {
    fn admit(&self, _hello: &Hello) -> Result<(), HandshakeRejection> {
        Err(HandshakeRejection::not_admitted("this node is alone".into()))
    }

    fn handle(self: Arc<Self>, _request: Request) -> BoxFuture<'static, HandlerResult> {
        unreachable!("no peer is admitted")
    }
}

/// Runs a test with a replica that is waiting to be added to its group, so nothing else calls its
/// core.
async fn with_replica(test: impl AsyncFnOnce(Group)) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(StoreOptions {
        dir: dir.path().to_owned(),
        engine: EngineKind::Segment,
        disk: Arc::new(RealDisk),
        segment_bytes: 1 << 20,
        tail_cache_bytes: 1 << 20,
    })
    .unwrap();
    let options = NodeOptions {
        id: NodeId(1),
        disk: Uuid::from_u128(1),
        cluster: Uuid::nil(),
        address: String::new(),
        secret: ClusterSecret::new(b"a secret that nobody asks for"),
        tls: None,
        store: store.clone(),
        timing: Timing::default(),
        proposal_bytes_max: 1 << 20,
        catch_up_bytes_per_second: 0,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = Node::start(options, listener, Arc::new(NoPeers)).unwrap();
    let spec = GroupSpec {
        id: GroupId::new(1),
        name: "alone".into(),
        incarnation: 0,
        takes_over: false,
        voters: Vec::new(),
        voters_are_common: false,
        flush: FlushPolicy::default(),
        roll: Roll::default(),
    };
    test(node.open(spec, Box::new(NoCommands)).await.unwrap()).await;
    node.shutdown().await;
    store.close().unwrap();
}

/// Consumes this task's cooperative budget except for `remaining` operations. Any await after those
/// returns pending.
async fn exhaust_budget_except(remaining: usize) {
    yield_now().await;
    let total = std::iter::from_fn(|| coop::consume_budget().now_or_never()).count();
    yield_now().await;
    for _ in remaining..total {
        coop::consume_budget().await;
    }
}

#[tokio::test]
async fn call_to_a_stopped_core_is_cancel_safe_at_every_await() {
    for operations in 0..4 {
        with_replica(async |group| {
            let handle = &group.inner.raft;
            let panicking =
                handle.call(|raft| async move { raft.external_request(|_| panic!("a bug")).await });
            panicking.await.unwrap();
            let mut metrics = handle.metrics();
            while metrics.changed().await.is_ok() {}

            exhaust_budget_except(operations).await;
            drop(handle.elect(true).now_or_never());
            assert_eq!(handle.elect(true).await, Err(Fatal::Panicked));
        })
        .await;
    }
}

#[tokio::test]
async fn a_shutdown_may_be_cancelled() {
    with_replica(async |group| {
        let handle = &group.inner.raft;
        assert!(handle.shutdown().now_or_never().is_none());
        let mut metrics = handle.metrics();
        while metrics.changed().await.is_ok() {}
        assert_eq!(handle.elect(true).await, Err(Fatal::Stopped));
    })
    .await;
}
