//! A topic without retention or compaction, in which every other rewrite meets overlapping
//! transactions. Each of its batches has its own segment, so packs and objects can end anywhere.

use super::Feature;
use super::consumers::Read;
use super::model::Fate;
use super::world::{ARCHIVE, World, agree};
use super::writers::PRODUCERS;
use crate::tiering::{objects_in, offsets_of};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::json;
use std::collections::BTreeSet;

/// The queue for which the topic is repacked.
pub const ARCHIVE_QUEUE: &str = "audit";
/// The number of batches that [`World::fill_archive`] writes.
const BATCHES: usize = 12;

impl World {
    /// Writes overlapping transactions and plain batches, and ends all transactions.
    pub async fn fill_archive(&mut self) {
        for _ in 0..BATCHES {
            if !self.has(Feature::Transactions) || self.rng.random_bool(0.15) {
                self.produce_to(ARCHIVE).await;
                continue;
            }
            let producer = self.rng.random_range(0..PRODUCERS);
            self.write_to(producer, ARCHIVE).await;
            if self.rng.random_bool(0.7) {
                self.end_transaction().await;
            }
        }
        self.end_all_transactions().await;
    }

    /// Writes until a repack has removed a new aborted record, and reads the packs.
    pub async fn repack(&mut self) {
        self.note("repack");
        // Pause the uploads, because records that are evicted first would never be repacked.
        self.set_uploads(false).await;
        let known = self.model.log(ARCHIVE).writes.len();
        let mut aborted = None;
        while aborted.is_none() {
            self.fill_archive().await;
            let mut written = self.model.log(ARCHIVE).writes[known..].iter();
            aborted = written.rfind(|write| write.fate == Fate::Aborted).map(|write| write.offset);
        }
        let offsets = aborted.map(|offset| offset..offset + 1).unwrap();
        let read =
            Read { at: ARCHIVE, offsets, is_committed: false, fetch_bytes: 1, follower: None };
        agree("the size of the archive", async || {
            self.produce_to(ARCHIVE).await;
            let records = read.run(&self.source).await;
            records.first().map_or(Ok(()), |record| Err(format!("{record} is not repacked away")))
        })
        .await;
        self.read_in_every_way(self.source_subject(), &[ARCHIVE]).await;
        self.set_uploads(true).await;
    }

    async fn set_uploads(&mut self, is_enabled: bool) {
        if self.has(Feature::Tiering) {
            let settings = json!({
                "remote.log.copy.disable": (!is_enabled).to_string(),
                "local.retention.ms": if is_enabled { "1" } else { "-2" },
            });
            self.call(&format!("PATCH topics/{}/config?accept_loss=true", ARCHIVE.0), settings)
                .await;
        }
    }

    /// Loses an evicted object, gives up its offsets, and reads across the gap.
    pub async fn discard(&mut self) {
        let cluster = self.source.get("/v1/cluster").await["cluster_id"].take();
        let topic = self.source.get(&format!("/v1/topics/{}", ARCHIVE.0)).await["id"].take();
        let directory =
            self.tier.path().join(cluster.as_str().unwrap()).join(topic.as_str().unwrap());
        let known = self.model.log(ARCHIVE).writes.len();
        self.fill_archive().await;
        let written = self.model.log(ARCHIVE).writes[known..].iter();
        let committed: Vec<u64> =
            written.filter(|it| it.fate == Fate::Committed).map(|it| it.offset).collect();
        let Some(&offset) = committed.choose(&mut self.rng) else { return };
        // An upload that has lost a race leaves an unlisted object with the same offset.
        let objects = || {
            objects_in(&directory).into_iter().filter(|object| offsets_of(object).contains(&offset))
        };
        agree("the eviction of the archive", async || {
            self.produce_to(ARCHIVE).await;
            let local_start = self.bounds(ARCHIVE).await.local_start;
            let end = objects().map(|object| offsets_of(&object).end).max();
            if end.is_some_and(|end| end <= local_start) {
                Ok(())
            } else {
                Err(format!("{offset} is local"))
            }
        })
        .await;
        // A sweep may remove an unlisted object first.
        objects().for_each(|object| drop(std::fs::remove_file(object)));
        let line = format!("POST topics/{}/partitions/0/discard", ARCHIVE.0);
        let discarded = self.call(&line, json!({ "offset": offset })).await;
        self.note(format!("discard {discarded}"));
        let [first, last] =
            ["first_offset", "last_offset"].map(|name| discarded[name].as_u64().unwrap());
        self.model.log(ARCHIVE).discarded.push(first..last + 1);
        self.source.cluster.wait_until_healthy().await;
        self.read_in_every_way(self.source_subject(), &[ARCHIVE]).await;
    }

    /// Checks that the queue delivers every remaining record once.
    pub async fn drain_archive_queue(&mut self) {
        let mut delivered = BTreeSet::new();
        agree("the queue of the archive", async || {
            let line = format!("POST queues/{ARCHIVE_QUEUE}/receive");
            let response = self.call(&line, json!({ "max": 1000 })).await;
            let log = self.model.log(ARCHIVE);
            for record in response["records"].as_array().unwrap() {
                let write = log.identify(ARCHIVE, record);
                assert!(delivered.insert(write.offset), "{write:?} is delivered twice");
            }
            let missing =
                log.required().find(|it| it.due_ms.is_none() && !delivered.contains(&it.offset));
            missing.map_or(Ok(()), |write| Err(format!("{write:?} is not delivered")))
        })
        .await;
    }
}
