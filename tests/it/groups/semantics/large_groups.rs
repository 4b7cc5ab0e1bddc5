//! A large classic group is stored once for each rebalance, and all its members learn if it cannot
//! be stored.

use super::members::ClassicMember;
use crate::harness::embedded::Cluster;
use crate::kafka::Connection;
use bytes::Bytes;
use futures::future::join_all;
use protocol::kafka::{ErrorCode, sync_group};

const MEMBERS: usize = 100;
const MIB: usize = 1 << 20;

/// Returns members that have their ids, and whose subscriptions total about `bytes` bytes.
async fn joining_members(cluster: &Cluster, bytes: usize) -> Vec<ClassicMember> {
    // Each of a member's two protocols lists every name after its two bytes of length.
    let topics: Vec<String> = (0..bytes / MEMBERS / 2 / 200).map(|n| format!("{n:0198}")).collect();
    let mut first = ClassicMember::new(Connection::to_node(cluster, 0).await, "g", &topics);
    first.join().await;
    assert_eq!(first.sync(&[]).await.error_code, 0);
    // The next rebalance waits for every member that was given an id.
    let mut members = vec![first];
    while members.len() < MEMBERS {
        let mut member = ClassicMember::new(Connection::to_node(cluster, 0).await, "g", &topics);
        assert_eq!(member.join_once().await.error_code, ErrorCode::MEMBER_ID_REQUIRED.0);
        members.push(member);
    }
    members
}

/// Runs a rebalance, and returns the error code of each member's `SyncGroup` response.
async fn rebalance(members: &mut [ClassicMember], leader_first: bool) -> Vec<ErrorCode> {
    // A member whose metadata is unchanged would receive the current generation instead of waiting
    // for the next.
    for protocol in members.iter_mut().flat_map(|member| &mut member.request.protocols) {
        protocol.metadata = [&protocol.metadata[..], &[0]].concat().into();
    }
    let leader = join_all(members.iter_mut().map(ClassicMember::join)).await.remove(0).leader;
    members.sort_by_key(|member| (member.request.member_id == leader) != leader_first);
    let ids = members.iter().map(|member| member.request.member_id.clone());
    let assignments: Vec<_> = ids.map(|id| (id.clone(), Bytes::from(id))).collect();
    for member in &mut *members {
        let is_leader = member.request.member_id == leader;
        let request = member.sync_request(if is_leader { &assignments } else { &[] });
        member.connection.send(5, &request).await;
    }
    let mut codes = Vec::new();
    for member in members {
        let (_, response) = member.connection.receive::<sync_group::Request>(5).await;
        assert!(response.error_code != 0 || response.assignment == member.request.member_id);
        codes.push(ErrorCode(response.error_code));
    }
    codes
}

async fn written_bytes(cluster: &Cluster) -> usize {
    let metrics = cluster.client(0).get("/metrics").send().await.unwrap().text().await.unwrap();
    let name = "ottla_storage_payload_written_bytes_total ";
    metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_stored_once_whichever_sync_comes_first() {
    let cluster = Cluster::start_with(1, |config| config.coordinators = 1).await;
    // The state uses more than half of the coordinator's capacity, so it must replace its
    // predecessor instead of adding to it.
    let mut members = joining_members(&cluster, 7 * MIB).await;
    for leader_first in [true, false] {
        let before = written_bytes(&cluster).await;
        assert_eq!(rebalance(&mut members, leader_first).await, [ErrorCode::NONE; MEMBERS]);
        let written = written_bytes(&cluster).await - before;
        assert!((6 * MIB..8 * MIB).contains(&written), "{written} bytes were written");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_learns_that_its_group_is_too_large_and_the_coordinator_keeps_working() {
    let cluster = Cluster::start_with(1, |config| config.coordinators = 1).await;
    // This is also more than a replica could decode as one command.
    let mut members = joining_members(&cluster, 17 * MIB).await;
    let codes = rebalance(&mut members, false).await;
    assert_eq!(codes, [ErrorCode::GROUP_MAX_SIZE_REACHED; MEMBERS]);
    assert!(written_bytes(&cluster).await < MIB);

    let mut other = ClassicMember::new(Connection::to_node(&cluster, 0).await, "other", &[]);
    other.join().await;
    assert_eq!(other.sync(&[]).await.error_code, 0);
    cluster.stop().await;
}
