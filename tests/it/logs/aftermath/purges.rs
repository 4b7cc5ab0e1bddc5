//! A purge of damaged entries.

use super::{lead, start, thin_checkpoints};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::harness::records::batch_of;
use crate::kafka::produce_request;
use crate::kafka::transactions::session::Session;
use crate::logs::loss::{TAG, data_at, frames, offsets, seal};
use protocol::kafka::{self as api, ErrorCode};

/// The last byte of the sequence number in a batch header.
const SEQUENCE_BYTE: usize = 56;

async fn connect(site: &Site) -> Session {
    let addresses: Vec<_> = site.cluster.nodes.iter().map(|node| node.kafka.clone()).collect();
    Session::connect(&addresses).await
}

/// Sends one record as an idempotent producer, and returns the acknowledged offset.
async fn send(session: &mut Session, producer_id: i64, sequence: i32) -> i64 {
    let mut request = produce_request("t", &[TAG]);
    let batch = batch_of(&[TAG]).with_producer(producer_id, 0, sequence);
    request.topic_data[0].partition_data[0].records = Some(batch.into_bytes());
    let (code, response) =
        session.call(9, &request, |it| it.responses[0].partition_responses[0].error_code).await;
    assert_eq!(code, ErrorCode::NONE);
    response.responses[0].partition_responses[0].base_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_gives_new_replicas_no_state_from_a_damaged_batch() {
    let mut site = start(4, "1,2,3", &[]).await;
    let mut session = connect(&site).await;
    let request = api::init_producer_id::Request { transactional_id: None, ..Default::default() };
    let producer_id = session.call(4, &request, |it| it.error_code).await.1.producer_id;
    for sequence in 0..5 {
        send(&mut session, producer_id, sequence).await;
    }
    seal(&site).await;
    seal(&site).await;
    site.cluster.wait_until_in_sync("t").await;
    site.cluster.terminate(0).await;
    thin_checkpoints(&site, 0, 1).await;
    let stored = frames(&site, 0);
    let last_batch = data_at(&stored, 4);
    last_batch.flip(SEQUENCE_BYTE);
    site.cluster.start_node(0);
    lead(&site, 0).await;

    site.run_ok("topic trim t -p 0 --before 6 --yes").await;
    eventually("the leader has met the damaged batch", async || {
        let is_reported = site.cluster.log_text(0).contains("offsets 4 to 4 are damaged");
        (is_reported || !last_batch.path.exists()).then_some(())
    })
    .await;
    site.run_ok("partition move t-0 --to 4,2,3 --wait").await;
    lead(&site, 3).await;
    assert_eq!(send(&mut connect(&site).await, producer_id, 5).await, 9);
    assert_eq!(offsets(&site).await, [6, 7, 8, 9]);
}
