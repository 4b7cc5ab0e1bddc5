//! A seeded test of backups, restores and mirrors on real clusters.
//!
//! Each seed interleaves writes, tombstones, compaction, trims, recreated topics, one recovery and
//! commits with backups, restores and mirrors, some of which are killed. The model tracks only
//! which write is at each offset in the source, in each backup and in the target. This determines
//! whether a target topic is a prefix of the data that is copied into it. If it is, the command
//! must make the two equal. If not, the command must fail, name the topic and leave it unchanged.
//!
//! `COPY_SEEDS=FIRST..END` chooses other seeds. `.ci/nightly copies` runs many, and checks that
//! planted bugs are found.

use super::site::{COMPACTED, CommandOutput, Site, Topic, age_files, backup_dir};
use crate::harness::eventually;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const TOPICS: [&str; 2] = ["events", "table"];
const PARTITIONS: usize = 2;
const STEPS: usize = 60;
/// The number of steps for which node 1 is down before the cluster is recovered from that node
/// alone.
const LAGGING_STEPS: usize = 8;

/// The history of a topic: its id in the source, and the number of the write at each offset of each
/// partition.
#[derive(Debug, Clone, Default)]
struct History {
    source_id: String,
    partitions: [Vec<u64>; PARTITIONS],
}

/// The topics of the source at one time, with their histories.
type State = BTreeMap<&'static str, (Topic, History)>;

struct Model {
    rng: StdRng,
    source: Site,
    target: Site,
    backups_dir: (tempfile::TempDir, String),
    write_count: u64,
    source_history: BTreeMap<&'static str, History>,
    /// The history that each topic of the target is a prefix of.
    target_history: BTreeMap<&'static str, History>,
    backups: BTreeMap<String, State>,
    is_lagging: bool,
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_equals_the_source_or_nothing_changes() {
    let seeds = std::env::var("COPY_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let (first, end) = seeds.split_once("..").expect("COPY_SEEDS=FIRST..END");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        Box::pin(Model::start(seed).await.run()).await;
    }
}

impl Model {
    async fn start(seed: u64) -> Self {
        let (source, target) = tokio::join!(Site::start(3, &[]), Site::start(1, &[]));
        let mut model = Self {
            rng: StdRng::seed_from_u64(seed),
            source,
            target,
            backups_dir: backup_dir(),
            write_count: 0,
            source_history: BTreeMap::new(),
            target_history: BTreeMap::new(),
            backups: BTreeMap::new(),
            is_lagging: false,
        };
        for topic in TOPICS {
            model.create(topic).await;
        }
        model.source.commit("first", TOPICS[0], 0, 0).await;
        model
    }

    async fn run(mut self) {
        let lag_start = self.rng.random_range(STEPS / 4..STEPS * 3 / 4);
        for step in 0..STEPS {
            if step == lag_start {
                self.source.cluster.wait_until_healthy().await;
                self.source.cluster.kill(0);
                self.is_lagging = true;
                self.produce_everywhere().await;
            } else if step == lag_start + LAGGING_STEPS {
                self.recover().await;
            }
            let topic = *TOPICS.choose(&mut self.rng).unwrap();
            let partition = self.rng.random_range(0..PARTITIONS);
            match self.rng.random_range(0..100) {
                0..20 => self.produce_random_keys(topic, partition).await,
                20..32 => self.delete_key(partition).await,
                32..38 => self.trim(partition).await,
                38..46 => self.commit(topic, partition).await,
                46..50 => self.alter(topic).await,
                50..54 if !self.is_lagging => self.create(topic).await,
                50..57 => self.write_to_target(topic, partition).await,
                57..71 => self.back_up().await,
                71..84 => self.restore().await,
                _ => self.mirror().await,
            }
        }
    }

    /// Creates a topic in the source, after deleting any existing topic of that name.
    async fn create(&mut self, topic: &'static str) {
        println!("create {topic}");
        self.source.send(&format!("DELETE /v1/topics/{topic}?accept_loss=true"), Value::Null).await;
        let settings = if topic == "table" { COMPACTED } else { "" };
        let created =
            self.source.run_ok(&format!("topic create {topic} -p {PARTITIONS} {settings}")).await;
        let source_id = created.result["topic"]["id"].as_str().unwrap().to_owned();
        let previous =
            self.source_history.insert(topic, History { source_id, ..History::default() });
        if topic == "table" {
            // A key that is never overwritten keeps the log start from moving past deleted ones.
            self.append(topic, 0, &[Some(9)]).await;
        }
        // Sometimes grow the new topic past the old one and trim the overlap, so that comparing
        // records cannot distinguish them.
        if let Some(previous) = previous.filter(|_| topic == "events" && self.rng.random()) {
            for (partition, old) in previous.partitions.iter().enumerate() {
                self.append(topic, partition, &vec![Some(0); old.len() + 1]).await;
                self.source
                    .run_ok(&format!(
                        "topic trim {topic} -p {partition} --before {} --yes",
                        old.len()
                    ))
                    .await;
            }
        }
    }

    /// Appends a value for each `Some(key)`, and a tombstone for the first live key for each
    /// `None`.
    async fn append(&mut self, topic: &'static str, partition: usize, keys: &[Option<u8>]) {
        let mut records = Vec::new();
        for key in keys {
            self.write_count += 1;
            self.source_history.get_mut(topic).unwrap().partitions[partition]
                .push(self.write_count);
            records.push(match key {
                Some(key) => format!("k{key}={}", self.write_count),
                None => self
                    .source
                    .partition(topic, partition)
                    .await
                    .live_records()
                    .into_keys()
                    .next()
                    .unwrap_or("k0".into()),
            });
        }
        println!("produce {topic}-{partition}: {records:?}");
        // A write with an unknown outcome is retried and may be duplicated, so extend the model to
        // the actual end offset.
        self.source.produce(topic, partition, &records.join(" ")).await;
        let end = usize::try_from(self.source.partition(topic, partition).await.end).unwrap();
        self.source_history.get_mut(topic).unwrap().partitions[partition]
            .resize(end, self.write_count);
    }

    async fn produce_random_keys(&mut self, topic: &'static str, partition: usize) {
        let keys: Vec<_> =
            (0..self.rng.random_range(1..6)).map(|_| Some(self.rng.random_range(0..5))).collect();
        self.append(topic, partition, &keys).await;
    }

    async fn produce_everywhere(&mut self) {
        for (topic, partition) in
            TOPICS.into_iter().flat_map(|it| (0..PARTITIONS).map(move |index| (it, index)))
        {
            self.produce_random_keys(topic, partition).await;
        }
    }

    async fn delete_key(&mut self, partition: usize) {
        let is_between_backups = self.rng.random_bool(0.3);
        if is_between_backups {
            self.produce_random_keys("table", partition).await;
            self.back_up().await;
        }
        self.append("table", partition, &[None]).await;
        // Tombstones stay while a replica is down.
        if self.rng.random_bool(0.7) && !self.is_lagging {
            println!("compact table-{partition}");
            self.source.wait_for_compaction("table", partition).await;
        }
        if is_between_backups {
            self.back_up().await;
            self.restore().await;
        }
    }

    async fn trim(&mut self, partition: usize) {
        let log = self.source.partition("events", partition).await;
        let offset = self.rng.random_range(log.start..=log.end);
        println!("trim events-{partition} to {offset}");
        let line = format!("POST /v1/topics/events/partitions/{partition}/trim?accept_loss=true");
        self.source.call(&line, json!({"offset": offset})).await;
    }

    /// Commits an offset in the source, and sometimes commits the end offset in the target.
    async fn commit(&mut self, topic: &'static str, partition: usize) {
        let end = self.source.partition(topic, partition).await.end;
        let offset = self.rng.random_range(0..=end / 2);
        println!("commit {topic}-{partition} at {offset}");
        self.source.commit("g", topic, partition, offset).await;
        if let Some(copy) = self.target.topic(topic).await.filter(|_| self.rng.random()) {
            self.target.commit("g", topic, partition, copy.partitions[partition].end).await;
        }
    }

    async fn alter(&mut self, topic: &'static str) {
        let hours = self.rng.random_range(1..1000_u64);
        println!("alter {topic}");
        let change = json!({"retention.ms": (hours * 3_600_000).to_string()});
        self.source
            .call(&format!("PATCH /v1/topics/{topic}/config?accept_loss=true"), change)
            .await;
    }

    async fn write_to_target(&mut self, topic: &'static str, partition: usize) {
        let Some(copy) = self.target.topic(topic).await else { return };
        println!("write to the target's {topic}-{partition}");
        self.write_count += 1;
        self.target.produce(topic, partition, &format!("own={}", self.write_count)).await;
        let writes = &mut self.target_history.get_mut(topic).unwrap().partitions[partition];
        writes.truncate(usize::try_from(copy.partitions[partition].end).unwrap());
        writes.push(self.write_count);
    }

    /// Backs up and mirrors the source, then recovers it from its first node, which loses the
    /// records written since that node went down. Most partitions are then written past their
    /// previous end offsets.
    async fn recover(&mut self) {
        self.back_up().await;
        self.mirror().await;
        println!("recover");
        self.source.recover().await;
        self.is_lagging = false;
        for (topic, partition) in
            TOPICS.into_iter().flat_map(|it| (0..PARTITIONS).map(move |index| (it, index)))
        {
            let end = usize::try_from(self.source.partition(topic, partition).await.end).unwrap();
            let writes = &mut self.source_history.get_mut(topic).unwrap().partitions[partition];
            let lost = writes.drain(end..).count();
            if self.rng.random_bool(0.8) {
                self.append(topic, partition, &vec![Some(1); lost + 1]).await;
            }
        }
    }

    async fn source_state(&self) -> State {
        let mut state = State::new();
        for (name, writes) in &self.source_history {
            state.insert(name, (self.source.topic(name).await.unwrap(), writes.clone()));
        }
        state
    }

    /// Kills a command at a random point. During a restore or a mirror, sometimes kills the
    /// target's node too.
    async fn kill_midway(&mut self, line: &str, is_on_target: bool) {
        let delay = self.rng.random_range(0..250);
        let kills_node = self.rng.random_bool(0.3);
        println!("  killed after {delay} ms");
        let running = if is_on_target { &self.target } else { &self.source }.spawn(line);
        tokio::time::sleep(Duration::from_millis(delay)).await;
        if is_on_target && kills_node {
            self.target.cluster.kill(0);
            drop(running);
            self.target.cluster.start_node(0);
            self.target.cluster.wait_until_healthy().await;
            return;
        }
        drop(running);
        eventually("the target has no requests left", async || {
            let metrics = self
                .target
                .cluster
                .client
                .get(self.target.cluster.url(0, "/metrics"))
                .send()
                .await
                .ok()?;
            metrics.text().await.ok()?.contains("ottla_http_requests_in_flight 1\n").then_some(())
        })
        .await;
    }

    async fn back_up(&mut self) {
        let state = self.source_state().await;
        let location = self.backups_dir.1.clone();
        let keep = if self.rng.random_bool(0.3) { "--keep 2" } else { "" };
        println!("back up {keep}");
        age_files(self.backups_dir.0.path());
        let line = format!("backup create {location} {keep}");
        if self.rng.random_bool(0.25) {
            self.kill_midway(&line, false).await;
        } else {
            self.source.run_ok(&line).await;
        }
        let listed = self.source.run_ok(&format!("backup list {location}")).await.result;
        let complete =
            listed.as_array().unwrap().iter().filter(|backup| backup["is_complete"] == true);
        let names: Vec<&str> = complete.map(|it| it["snapshot"].as_str().unwrap()).collect();
        assert!(names.len() >= self.backups.len().min(2), "complete backups were pruned: {listed}");
        self.backups.retain(|name, _| names.contains(&name.as_str()));
        for name in names {
            self.backups.entry(name.to_owned()).or_insert_with(|| state.clone());
        }
    }

    async fn restore(&mut self) {
        let newest = self.backups.iter().next_back().filter(|_| self.rng.random_bool(0.7));
        let Some((name, state)) = newest.or_else(|| self.backups.iter().choose(&mut self.rng))
        else {
            return;
        };
        let backup = format!("{} --snapshot {name}", self.backups_dir.1);
        let state = state.clone();
        println!("restore {name}");
        self.source.run_ok(&format!("backup verify {backup}")).await;
        if self.rng.random() {
            for topic in TOPICS {
                self.delete_from_target(topic).await;
            }
        }
        self.copy(&format!("backup restore {backup} --accept-loss offsets"), &state, true).await;
    }

    async fn mirror(&mut self) {
        println!("mirror");
        let line = self.source.mirror_command("--once --follow-trims");
        let state = self.source_state().await;
        self.copy(&line, &state, false).await;
    }

    async fn delete_from_target(&mut self, topic: &'static str) {
        println!("  delete the target's {topic}");
        self.target.send(&format!("DELETE /v1/topics/{topic}?accept_loss=true"), Value::Null).await;
        self.target_history.remove(topic);
    }

    /// Runs a restore or a mirror of `state`, and checks each topic. A restore is all or nothing.
    async fn copy(&mut self, line: &str, state: &State, is_all_or_nothing: bool) {
        let line = format!("{line} --session-timeout 1s");
        let mut before = BTreeMap::new();
        for topic in TOPICS {
            before.insert(topic, self.target.topic(topic).await);
        }
        let has_diverged = |name: &&str| {
            before[name]
                .as_ref()
                .is_some_and(|copy| !is_prefix(copy, &self.target_history[name], &state[name].1))
        };
        let mut rejected: Vec<&'static str> = TOPICS.into_iter().filter(has_diverged).collect();
        let output = if self.rng.random_bool(0.25) {
            self.kill_midway(&line, true).await;
            None
        } else {
            Some(self.target.run(&line).await)
        };
        if let Some(output) = &output {
            // A valid copy cannot be distinguished from a diverged one once a recovered source has
            // removed the records to compare.
            let unverifiable = TOPICS
                .into_iter()
                .filter(|it| reports_topic(output, it, "the source was recovered"));
            rejected.extend(unverifiable);
            assert_eq!(
                output.code,
                if rejected.is_empty() { 0 } else { 5 },
                "{rejected:?} are foreign: {output:?}"
            );
            assert!(
                rejected.iter().all(|topic| reports_topic(output, topic, "not match its source")),
                "{rejected:?} are foreign, but not reported: {output:?}"
            );
        }
        for topic in TOPICS {
            let after = self.target.topic(topic).await;
            if rejected.contains(&topic) || (is_all_or_nothing && !rejected.is_empty()) {
                assert_unchanged(before[topic].as_ref(), after.as_ref(), topic);
                continue;
            }
            let (original, writes) = &state[topic];
            let grew = |copy: &Topic| {
                before[topic]
                    .as_ref()
                    .is_none_or(|old| old.content().1 != copy.content().1 || is_empty(copy))
            };
            if after.as_ref().is_some_and(grew) || output.is_some() {
                self.target_history.insert(topic, writes.clone());
            }
            if let Some(output) = &output {
                let is_kept = output.plan_contains("group g keeps its position");
                assert_equal(original, before[topic].as_ref(), &after.unwrap(), topic, is_kept);
            }
        }
        for topic in rejected {
            if self.rng.random_bool(0.8) {
                self.delete_from_target(topic).await;
            }
        }
    }
}

fn is_empty(topic: &Topic) -> bool {
    topic.partitions.iter().all(|partition| partition.end == 0)
}

/// Returns whether each offset of `copy`, whose history is `copied`, holds the same write as in
/// `source`.
fn is_prefix(copy: &Topic, copied: &History, source: &History) -> bool {
    let partitions = copy.partitions.iter().zip(&copied.partitions).zip(&source.partitions);
    let mut pairs = partitions.map(|((log, copy_writes), source_writes)| {
        (&copy_writes[..usize::try_from(log.end).unwrap()], source_writes)
    });
    is_empty(copy)
        || (copied.source_id == source.source_id
            && pairs.all(|(copy_writes, source_writes)| source_writes.starts_with(copy_writes)))
}

/// Returns whether a line of the command's error message starts with `topic` and contains `text`.
fn reports_topic(output: &CommandOutput, topic: &str, text: &str) -> bool {
    let error: Value =
        serde_json::from_str(output.stderr.lines().last().unwrap_or("")).unwrap_or_default();
    let message = error["error"]["message"].as_str().unwrap_or_default();
    message.lines().any(|line| line.starts_with(topic) && line.contains(text))
}

fn assert_unchanged(before: Option<&Topic>, after: Option<&Topic>, name: &str) {
    let [before, after] =
        [before, after].map(|it| it.map(|topic| (&topic.id, topic.content(), &topic.groups)));
    assert_eq!(after, before, "the refused topic {name} was changed");
}

/// `is_kept` tells whether the command has reported that it leaves a group behind the source.
fn assert_equal(original: &Topic, before: Option<&Topic>, copy: &Topic, name: &str, is_kept: bool) {
    let mut expected = original.content();
    let mut groups = before.map_or_default(|it| it.groups.clone());
    // An older backup does not bring back what the copy has already trimmed.
    for (partition, old) in expected.1.iter_mut().zip(before.iter().flat_map(|it| it.content().1)) {
        partition.start = partition.start.max(old.start);
        partition.records.retain(|record| record["offset"].as_u64() >= Some(old.start));
    }
    assert_eq!(copy.content(), expected, "topic {name} differs from its source");
    for (key, (offset, metadata)) in &original.groups {
        let offset = original.partitions[usize::try_from(key.1).unwrap()].end.min(*offset);
        let stays = is_kept && groups.contains_key(key) && groups.get(key) == copy.groups.get(key);
        if !stays && groups.get(key).is_none_or(|(previous, _)| *previous <= offset) {
            groups.insert(key.clone(), (offset, metadata.clone()));
        }
    }
    assert_eq!(copy.groups, groups, "the groups of topic {name} differ from those of its source");
}
