//! Backups with restores to a point in time, and mirrors over both protocols that are finally
//! promoted.

use super::Feature;
use super::consumers::{history, log_start};
use super::copier::COPIER;
use super::keyed::KEYED;
use super::model::{At, Fate, Log, Model, Page, Write};
use super::readers::Subject;
use super::rewrites::Rewrite;
use super::world::{OUTPUT, TOPICS, World, agree, read_whole_partition};
use crate::copies::site::{CommandOutput, Site};
use rand::RngExt;
use rand::seq::IteratorRandom;
use serde_json::Value;
use std::collections::BTreeSet;

impl World {
    /// Makes a backup, and restores it whole and up to a point in time.
    pub async fn back_up_and_restore(&mut self) {
        // Let the cluster settle first, because a backup may omit a transaction whose markers are
        // still in flight.
        self.check().await;
        self.note("back up");
        let location = self.restored.as_ref().unwrap().1.path().display();
        self.source.run_ok(&format!("backup create {location}")).await;
        for until in [None, self.time_in_transaction(), self.time_of_output()] {
            if until.is_some() || self.rng.random() {
                self.restore(until).await;
            }
        }
    }

    /// Returns a time between two records of one transaction in one partition.
    fn time_in_transaction(&mut self) -> Option<i64> {
        let logs = self.model.logs.values().filter(|log| !log.cleanup.is_compacted);
        let pairs = logs.flat_map(|log| {
            let bounded = || log.required().filter(|write| write.offset >= log.discarded_below());
            bounded().zip(bounded().skip(1))
        });
        let inside =
            pairs.filter(|(a, b)| a.transaction.is_some() && a.transaction == b.transaction);
        inside.map(|(_, second)| second.timestamp).choose(&mut self.rng)
    }

    /// Returns a time between an input of the copier and its output.
    fn time_of_output(&mut self) -> Option<i64> {
        self.model
            .logs
            .values()
            .flat_map(Log::required)
            .filter_map(|write| write.output)
            .choose(&mut self.rng)
    }

    pub async fn restore(&mut self, until: Option<i64>) {
        self.note(format!("restore until {until:?}"));
        let (target, dir) = self.restored.as_ref().unwrap();
        for topic in TOPICS.into_iter().chain(["dead", KEYED.0]) {
            let (status, body) = target
                .send(&format!("DELETE /v1/topics/{topic}?accept_loss=true"), Value::Null)
                .await;
            assert!(status.is_success() || status == 404, "deleting {topic}: {body}");
        }
        let flag = until
            .map_or_default(|until| format!("--until {}", protocol::timestamp::to_text(until)));
        let mut restore = format!("backup restore {} {flag}", dir.path().display());
        let mut output = target.run(&restore).await;
        for (reason, loss) in [
            ("no backup has an earlier moment", "transactions"),
            ("compaction has passed the time of --until", "records"),
        ] {
            if until.is_some() && output.code == 5 && output.stderr.contains(reason) {
                restore = format!("{restore} --accept-loss {loss}");
                output = target.run(&restore).await;
            }
        }
        assert_eq!(output.code, 0, "{restore}: {output:?}");
        self.note(format!("{restore} has planned {:?} {}", output.plan, output.stderr));
        let (target, _) = self.restored.as_ref().unwrap();
        self.check_copy(target, Rewrite::Restore, until).await;
        if self.has(Feature::Queues) {
            self.drain_copied_queue(target, until.is_none() && !self.model.has_open_transaction())
                .await;
        }
    }

    pub async fn mirror(&mut self) {
        self.check().await;
        self.note("mirror");
        let target = self.mirrored.as_ref().unwrap();
        if self.model.has_open_transaction() && self.check_ends(target).await.is_err() {
            // Only a running mirror copies past open transactions, which a later pass must end.
            let mirror = target.spawn(&self.source.mirror_command("--follow-trims"));
            agree("the mirror", async || self.check_ends(target).await).await;
            assert_eq!(mirror.terminate().await, Some(0));
        }
        target.run_ok(&self.source.mirror_command("--once --follow-trims")).await;
        self.check_copy(target, Rewrite::Mirror, None).await;
    }

    /// Checks that each partition of a copy reaches the last write.
    async fn check_ends(&self, target: &Site) -> Result<(), String> {
        for (at, log) in &self.model.logs {
            let end = log.writes.last().map_or(0, |write| write.offset + 1);
            let view = target.send(&format!("GET /v1/topics/{}", at.0), Value::Null).await.1;
            let copied = view["partitions"][at.1]["high_watermark"].as_u64();
            if copied < Some(end) {
                return Err(format!("{at:?} ends at {copied:?} instead of {end}"));
            }
        }
        Ok(())
    }

    /// Fails over. No transaction may be open.
    pub async fn promote(&mut self) {
        self.mirror().await;
        self.fail_over_in_the_wrong_order().await;
        self.note("promote");
        let target = self.mirrored.as_ref().unwrap();
        // Pass `--later-offsets keep`, because the reader may have moved back between two passes.
        let source = self.source.address();
        target.run_ok(&format!("mirror promote --from {source} --later-offsets keep")).await;
        self.check_copy(target, Rewrite::Mirror, None).await;
        if self.has(Feature::Queues) {
            self.drain_copied_queue(target, true).await;
        }
        for (at, log) in &self.model.logs {
            for (group, offset) in &log.offsets {
                let copied = committed_offset(target, group, *at).await;
                // A mirror never moves a group back, and a copy begins at the source's log start.
                assert!(
                    copied >= Some(*offset),
                    "{group} is at {copied:?} in {at:?}, not at {offset}"
                );
            }
        }
    }

    /// Makes the mistakes of a failover. Each is refused, and the later checks show that it has
    /// changed neither cluster.
    async fn fail_over_in_the_wrong_order(&mut self) {
        self.note("fail over in the wrong order");
        let target = self.mirrored.as_ref().unwrap();
        if let Some((other, _)) = &self.restored {
            let promote = format!("mirror promote --from {}", other.address());
            target.run_failing(&promote, 5, "but --from names cluster").await;
        }
        let mirror = target.spawn(&self.source.mirror_command("--follow-trims"));
        for view in target.get("/v1/mirrors").await["topics"].as_array().unwrap() {
            let topic = view["topic"].as_str().unwrap();
            target.wait_for_status(topic, |view| view["state"] == "mirroring").await;
        }
        let failback = target.mirror_command("--once");
        self.source.run_failing(&failback, 5, "in the opposite direction").await;
        assert_eq!(mirror.terminate().await, Some(0));
    }

    pub async fn migrate(&mut self) {
        self.check().await;
        self.note("migrate");
        let target = self.migrated.as_ref().unwrap();
        target.run_ok(&self.source.migration_command("--once --follow-trims")).await;
        self.check_copy(target, Rewrite::Migration, None).await;
    }

    /// Ends the migration. No transaction may be open.
    pub async fn cut_over(&mut self) {
        self.migrate().await;
        self.stop_copier().await;
        self.note("cut over");
        let target = self.migrated.as_ref().unwrap();
        // The queue may still write dead letters, or follow retention.
        agree("the cutover", async || {
            let promote = "promote --later-offsets rewind --accept-loss offsets";
            let output = self.run_despite_expiry(target, promote).await;
            assert!(output.code == 0 || output.stderr.contains("still in use"), "{output:?}");
            if output.code == 0 { Ok(()) } else { Err(output.stderr) }
        })
        .await;
        let verify = format!("verify --topics {}", TOPICS.join("|"));
        let verified = self.run_despite_expiry(target, &verify).await;
        assert_eq!(verified.code, 0, "{verified:?}");
        self.check_copy(target, Rewrite::Migration, None).await;
        for (at, log) in &self.model.logs {
            for (group, offset) in &log.offsets {
                assert_eq!(
                    committed_offset(target, group, *at).await,
                    Some(*offset),
                    "{group} in {at:?}"
                );
            }
        }
        if self.has(Feature::Queues) {
            self.check_migrated_queue(target).await;
        }
    }

    /// Runs a command of the migration. It may report lost records only if the target's retention
    /// is ahead of the source's, and is then repeated with consent.
    async fn run_despite_expiry(&self, target: &Site, command: &str) -> CommandOutput {
        // Read the source's log starts before the command. They only grow, so this misses no
        // difference that the command can have seen.
        let mut source_starts = Vec::new();
        for at in self.model.logs.keys() {
            source_starts.push((*at, log_start(&self.source, *at).await));
        }
        let output = target.run(&self.source.migration_command(command)).await;
        if !output.stderr.contains("--accept-loss records") {
            return output;
        }
        let mut is_ahead = false;
        for (at, start) in source_starts {
            is_ahead |= log_start(target, at).await > start;
        }
        let expires = self.has(Feature::RetentionByTime) || self.has(Feature::RetentionBySize);
        assert!(expires && is_ahead, "the target has expired nothing first: {output:?}");
        target
            .run(&self.source.migration_command(&format!("{command} --accept-loss records")))
            .await
    }

    /// Reads each copy in every way, with every consumer.
    pub async fn read_copies(&self) {
        for (site, copy) in [
            (self.restored.as_ref().map(|(site, _)| site), Rewrite::Restore),
            (self.mirrored.as_ref(), Rewrite::Mirror),
            (self.migrated.as_ref(), Rewrite::Migration),
        ] {
            if let Some(site) = site {
                self.read_everything(Subject { site, copy: Some(copy) }).await;
            }
        }
    }

    async fn check_copy(&self, target: &Site, copy: Rewrite, until: Option<i64>) {
        let restored = (copy == Rewrite::Restore).then(|| self.model.without_open_transactions());
        let model = restored.as_ref().unwrap_or(&self.model);
        let is_complete = until.is_none() && !model.has_open_transaction();
        for (at, log) in &model.logs {
            agree(&format!("the copy of {at:?}"), async || {
                let mut page =
                    read_whole_partition(target, *at).await.ok_or("the partition is missing")?;
                apply_tombstones(&mut page);
                // A copy ignores an open transaction whose records expired before the fetch.
                let mut known = log.clone();
                known.writes.retain(|it| it.fate != Fate::Open || it.offset >= page.start);
                for record in &page.records {
                    known.assert_readable(*at, record);
                    let is_late = until.is_some() && record["timestamp"].as_i64() >= until;
                    assert!(!is_late, "{at:?}: {record} is restored");
                }
                let end =
                    if is_complete { u64::MAX } else { page.offsets().pop_last().unwrap_or(0) };
                // An earlier moment lacks the transactions that were open then.
                let history = history(target, *at).await;
                let is_cut = history["transactions"]["cut"].is_object();
                let mut required = log.clone();
                required.writes.retain(|it| !is_cut || until.is_none() || it.transaction.is_none());
                required
                    .check_complete(&page, end)
                    .or_else(|_| log.check_complete(&page, end))
                    .map_err(|difference| format!("{difference}; the copy has {history}"))?;
                assert_whole_transactions(*at, log, &page);
                Ok(())
            })
            .await;
        }
        self.sample_reads(Subject { site: target, copy: Some(copy) }).await;
        check_copied_offsets(model, target).await;
        self.check_schemas(target).await;
    }
}

/// Checks that a copier which resumes in the target skips no input whose output the target lacks.
async fn check_copied_offsets(model: &Model, target: &Site) {
    let output = read_whole_partition(target, OUTPUT).await.unwrap();
    let shown = output.records.iter().filter_map(|it| it["timestamp"].as_i64());
    // A mirror also has the records behind an open transaction, and shows them once it ends.
    let topic = target.get(&format!("/v1/topics/{}", OUTPUT.0)).await;
    let end = topic["partitions"][OUTPUT.1]["high_watermark"].as_u64().unwrap();
    let waiting = model.logs[&OUTPUT].writes.iter().skip_while(|it| it.fate != Fate::Open);
    let waiting = waiting.filter(|it| it.offset < end).map(|it| it.timestamp);
    let outputs: BTreeSet<i64> = shown.chain(waiting).collect();
    for (at, log) in &model.logs {
        let Some(offset) = committed_offset(target, COPIER, *at).await else { continue };
        let lacks_output = |write: &Write| write.output.is_none_or(|it| !outputs.contains(&it));
        let skipped = log.required().find(|write| write.offset < offset && lacks_output(write));
        assert!(
            skipped.is_none(),
            "the copier is at {offset} in {at:?}, without the output of {skipped:?}"
        );
    }
}

/// Removes what compaction would. A mirror writes tombstones of its own for keys that it has seen
/// disappear.
fn apply_tombstones(page: &mut Page) {
    let tombstones: Vec<Value> =
        page.records.iter().filter(|it| it["value"].is_null()).cloned().collect();
    page.records.retain(|record| {
        !tombstones.iter().any(|tombstone| {
            tombstone["key"] == record["key"]
                && tombstone["offset"].as_u64() >= record["offset"].as_u64()
        })
    });
}

/// Compaction removes the boundaries of transactions, and a discard those of earlier ones. These
/// transactions are exempt.
fn assert_whole_transactions(at: At, log: &Log, page: &Page) {
    let offsets = page.offsets();
    let shown = log.writes.iter().filter(|write| offsets.contains(&write.offset));
    let mut shown: BTreeSet<u64> = shown.filter_map(|write| write.transaction).collect();
    for write in log.writes.iter().take_while(|write| write.offset < log.discarded_below()) {
        shown.retain(|transaction| Some(*transaction) != write.transaction);
    }
    let is_missing = |write: &&Write| {
        let is_shown = write.transaction.is_some_and(|it| shown.contains(&it));
        is_shown && write.offset >= page.start && !offsets.contains(&write.offset)
    };
    // A committed read ends at an open transaction, even in the middle of another one.
    let mut stable = log.writes.iter().take_while(|write| write.fate != Fate::Open);
    let missing = stable.find(is_missing).filter(|_| !log.cleanup.is_compacted);
    assert!(
        missing.is_none(),
        "the copy of {at:?} has a part of a transaction, without {missing:?}"
    );
}

async fn committed_offset(site: &Site, group: &str, at: At) -> Option<u64> {
    let (topic, partition) = at;
    let (_, view) = site.send(&format!("GET /v1/groups/{group}/offsets"), Value::Null).await;
    let is_partition = |it: &&Value| it["topic"] == topic && it["partition"] == partition;
    view["offsets"].as_array()?.iter().find(is_partition)?["offset"].as_u64()
}
