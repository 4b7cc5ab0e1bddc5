//! The corruption matrix. The simulator runs all of it, and the integration tests a sample.
//!
//! A [case](Case) fills a log, [damages](damage) files, and lets an [operator] follow the cluster's
//! advice. The [model] must then hold, also after further writes and a restart of all nodes.

pub mod case;
mod damage;
pub mod files;
mod loss;
pub mod model;
mod operator;
pub mod stage;

use case::{Case, Engine, File, Spread, Stop, Subject};
use damage::MISSED_WRITES;
use files::Segment;
use loss::Loss;
use model::{Model, PARTITION, TOPIC};
use operator::Operator;
use serde_json::{Value, json};
use stage::{Stage, until};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Enough writes for three sealed segments and a part of a fourth.
const WRITES: u64 = 50;
/// Enough writes for two sealed segments, of which a log of commands keeps only the second.
const COMMAND_WRITES: u64 = 34;
/// The number of writes in the active segment. It leaves room for the entries of elections.
const ACTIVE_WRITES: std::ops::Range<usize> = 4..10;
/// How long the operator leaves the cluster to itself before each command.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a damaged replica and a stale one run without the intact one.
const ABSENCE: Duration = Duration::from_secs(8);
/// The size of a batch that a leader appends without waiting for the commit of the previous one.
const UNHELD_BYTES: usize = 256 << 10;

struct Trial<'a, S> {
    stage: &'a mut S,
    case: Case,
    model: Model,
    operator: Operator,
    /// The directory of the subject's log, below that of a node.
    log: PathBuf,
    /// The index that the files of each replica must reach.
    end_index: u64,
}

/// Runs a case on a new cluster. Returns the commands that it needed.
pub async fn run<S: Stage>(stage: &mut S, case: Case, seed: u64) -> BTreeSet<&'static str> {
    stage.poll("/v1/cluster/health", |it| it["healthy"] == true).await;
    let cluster = stage.call("GET /v1/cluster", Value::Null).await;
    let cluster_id = cluster["cluster_id"].as_str().unwrap().to_owned();
    let operator =
        Operator { cluster_id, loss: Loss::Nothing, has_crashed: false, commands: BTreeSet::new() };
    // Groups are numbered in the order of their creation.
    let group = [Subject::Metadata, Subject::Plain, Subject::Coordinator];
    let group = group.iter().position(|it| *it == case.subject).unwrap_or(1);
    let log = PathBuf::from(format!("segments/{group}"));
    let mut trial = Trial { stage, case, model: Model::new(case), operator, log, end_index: 0 };
    Box::pin(trial.fill()).await;
    Box::pin(trial.damage(seed)).await;
    Box::pin(trial.recover()).await;
    Box::pin(trial.go_on()).await;
    trial.operator.commands
}

impl<S: Stage> Trial<'_, S> {
    fn segments(&self, node: u64) -> Vec<Segment> {
        let (disk, dir) = self.stage.disk(node);
        files::segments(disk, &dir.join(&self.log))
    }

    async fn fill(&mut self) {
        self.model.declare(self.stage).await;
        self.model.append(self.stage, 1).await;
        let writes = if self.case.subject.is_topic() { WRITES } else { COMMAND_WRITES };
        while self.model.writes < writes || !self.has_usable_active_segment() {
            assert!(self.model.writes < 2 * WRITES, "the writes are not in {}", self.log.display());
            self.model.write(self.stage, 1).await;
        }
        let stage = &*self.stage;
        match self.case.subject {
            Subject::Compacted => {
                let config = json!({ "cleanup.policy": "compact" });
                stage.call(&format!("PATCH {TOPIC}/config?accept_loss=true"), config).await;
                let is_done =
                    |it: &Value| it["compaction_applied"]["compacted_below"].as_u64() > Some(0);
                stage.poll(&format!("{PARTITION}/history"), is_done).await;
            }
            Subject::Transactional => {
                let read = async || self.model.has_aborted_records(stage).await;
                assert!(until(S::TIMEOUT, "reads fail", read).await, "no record is aborted");
            }
            Subject::Tiered if self.case.file == File::EvictedObject => self.evict().await,
            Subject::Tiered => self.await_tier(|status| status["upload_lag_bytes"] == 0).await,
            Subject::Plain | Subject::Queue | Subject::Coordinator | Subject::Metadata => {}
        }
        // This also waits until each replica has applied and compacted everything.
        self.compare_replicas().await;
        stage.call("PATCH /v1/cluster/config", json!({ "scrub-every-ms": "2000" })).await;
        if self.case.engine == Engine::Segment {
            let entries = |node| files::intact_entries(&self.segments(node));
            self.end_index = until(S::TIMEOUT, "the replicas have different files", async || {
                let all = stage.nodes().into_iter().map(entries).collect::<Result<Vec<_>, _>>()?;
                all.iter().all(|it| *it == all[0]).then_some(all[0].end).ok_or(format!("{all:?}"))
            })
            .await;
        }
    }

    fn has_usable_active_segment(&self) -> bool {
        let writes =
            |segment: &Segment| segment.frames.iter().filter(|it| it.write.is_some()).count();
        self.case.engine == Engine::Sled
            || self
                .segments(1)
                .last()
                .is_some_and(|segment| ACTIVE_WRITES.contains(&writes(segment)))
    }

    async fn evict(&self) {
        let config = json!({ "local.retention.ms": "1" });
        self.stage.call(&format!("PATCH {TOPIC}/config"), config).await;
        self.await_tier(|status| {
            status["upload_lag_bytes"] == 0
                && status["local_start_offset"] == status["remote_end_offset"]
        })
        .await;
    }

    async fn await_tier(&self, is_done: impl Fn(&Value) -> bool) {
        let is_reported = |status: &Value| {
            let mut all =
                status["nodes"].as_array().unwrap().iter().map(|node| &node["partitions"][0]);
            all.any(|it| it["objects"].as_u64() > Some(0) && is_done(it))
        };
        self.stage.poll("/v1/tiering", is_reported).await;
    }

    async fn damage(&mut self, seed: u64) {
        tracing::warn!("matrix: {} ({})", self.case, self.case.stop(seed).name());
        let mut nodes = self.stage.nodes();
        let has_stale_replica = self.case.spread.has_stale_replica();
        if has_stale_replica {
            nodes = self.leave_leader_behind().await;
        } else {
            let first = usize::try_from(seed / 12).unwrap() % nodes.len();
            nodes.rotate_left(first);
        }
        self.operator.has_crashed = matches!(self.case.stop(seed), Stop::Kill | Stop::PowerCut);
        let damaged = &nodes[..self.case.spread.damaged_nodes()];
        let (loss, torn) = damage::inflict(self.stage, self.case, seed, damaged, &self.log).await;
        self.operator.loss = loss;
        for entry in torn.iter().rev() {
            self.model.give_up_torn(entry);
            self.end_index = self.end_index.min(entry.index);
        }
        if has_stale_replica {
            self.stage.start(&nodes[..2]).await;
            sleep(ABSENCE).await;
        }
        self.stage.start(&nodes).await;
    }

    /// Commits writes without the present leader. Returns a running replica that has them, the
    /// former leader, and a stopped replica that has them.
    async fn leave_leader_behind(&mut self) -> Vec<u64> {
        let topic = self.stage.poll(TOPIC, |it| it["partitions"][0]["leader"].is_u64()).await;
        let stale = topic["partitions"][0]["leader"].as_u64().unwrap();
        let others = [stale % 3 + 1, (stale + 1) % 3 + 1];
        if self.case.spread == Spread::Diverged {
            for node in others {
                self.stage.stop(node, Stop::PowerCut).await;
            }
            self.write_without_quorum(stale).await;
        }
        self.stage.stop(stale, Stop::Kill).await;
        self.stage.start(&others).await;
        for _ in 0..MISSED_WRITES {
            self.model.append(self.stage, others[0]).await;
        }
        self.end_index = files::intact_entries(&self.segments(others[0])).unwrap().end;
        self.stage.stop(others[1], Stop::Kill).await;
        vec![others[0], stale, others[1]]
    }

    /// Appends entries whose indexes and offsets match the last two that the next leader commits.
    async fn write_without_quorum(&self, leader: u64) {
        // The first entry of the next leader has no offsets.
        for count in [1, 2, 3, 3] {
            let record = json!({ "value": "u".repeat(UNHELD_BYTES / count) });
            let body = json!({ "records": vec![record; count] });
            let line = format!("POST {PARTITION}/records?acks=leader");
            self.stage.send(leader, &line, None, &body).await.unwrap();
        }
        let end = files::intact_entries(&self.segments(leader)).unwrap().end;
        assert!(end == self.end_index + 4, "the leader lacks the uncommitted records");
    }

    /// Waits until nothing is wrong, and meanwhile follows the cluster's advice.
    async fn recover(&mut self) {
        let mut last_command = Instant::now();
        let mut refusal = String::new();
        until(S::TIMEOUT, "the cluster does not recover", async || {
            let may_replace = self.case.spread == Spread::One && !self.case.file.is_segment();
            self.operator.attend_to_exits(self.stage, &mut self.model, may_replace).await?;
            let Err(advice) = self.check().await else { return Ok(()) };
            if last_command.elapsed() > PATIENCE {
                if let Err(error) = self.operator.follow(self.stage, &mut self.model, &advice).await
                {
                    refusal = format!("the command fails: {error}; ");
                }
                last_command = Instant::now();
            }
            Err(format!("{refusal}{advice}"))
        })
        .await;
    }

    /// Returns everything that is wrong at present, in the words of the cluster.
    async fn check(&mut self) -> Result<(), String> {
        let health = self.check_health().await;
        if health.is_ok() {
            self.operator.redeclare(self.stage, &mut self.model).await;
        }
        // A read of a partition without a leader would wait for a long time.
        let read = timeout(S::TIMEOUT / 20, self.model.check(self.stage)).await;
        let read = read.unwrap_or_else(|_| Err("a read has timed out".to_owned()));
        if let Err(error) = &read {
            let is_final = error.contains(r#""error_code":50004"#);
            assert!(!is_final || self.operator.loss != Loss::Nothing, "a read gives up: {error}");
        }
        let errors = [health, read, self.check_files()].into_iter().filter_map(Result::err);
        let errors: Vec<String> = errors.collect();
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }

    async fn check_health(&self) -> Result<(), String> {
        let health = self.stage.get("/v1/cluster/health").await?;
        if health["healthy"] != true {
            return Err(format!(
                "health: {} {} {}",
                health["broken"], health["lost"], health["reasons"]
            ));
        }
        for node in self.stage.nodes() {
            self.stage.send(node, "GET /readyz", None, &Value::Null).await?;
        }
        Ok(())
    }

    /// Checks the files, because caches and other replicas can hide their damage from a reader.
    fn check_files(&self) -> Result<(), String> {
        let Operator { commands, loss, .. } = &self.operator;
        if !self.case.file.is_segment() || commands.contains("recover apply") {
            return Ok(());
        }
        for node in self.stage.nodes() {
            let entries = files::intact_entries(&self.segments(node))?;
            let may_end_early = *loss != Loss::Nothing && !commands.is_empty();
            if entries.end < self.end_index && !may_end_early {
                return Err(format!("entry {} is damaged on node {node}", entries.end));
            }
            if entries.start > 0 && self.case.subject == Subject::Plain && commands.is_empty() {
                return Err(format!("the first segment is missing on node {node}"));
            }
        }
        Ok(())
    }

    /// Checks that the cluster accepts writes, and that its recovery is durable.
    async fn go_on(&mut self) {
        tracing::warn!("matrix: recovered with {:?}", self.operator.commands);
        let nodes = self.stage.nodes();
        for node in nodes.iter().cycle().take(3) {
            self.model.write(self.stage, *node).await;
        }
        if self.case.file == File::UploadedObject {
            self.evict().await;
        }
        for node in &nodes {
            self.stage.stop(*node, Stop::PowerCut).await;
        }
        self.stage.start(&nodes).await;
        until(S::TIMEOUT, "after a restart", async || {
            for node in &nodes {
                assert_eq!(self.stage.exit_message(*node), None, "node {node} does not restart");
            }
            self.check_health().await?;
            self.model.check(self.stage).await?;
            self.check_files()
        })
        .await;
        self.compare_replicas().await;
        if self.case.subject == Subject::Queue {
            self.model.drain_queue(self.stage).await;
        }
    }

    async fn compare_replicas(&self) {
        let list = self.stage.call("GET /v1/cluster/comparison", Value::Null).await;
        for log in list["logs"].as_array().unwrap() {
            until(S::TIMEOUT, "replicas cannot be compared", async || {
                let body = json!({ "log": log });
                let page = self.stage.try_call("POST /v1/cluster/comparison", &body).await?;
                assert!(page["differences"] == json!([]), "replicas differ: {log}: {page}");
                (page["unchecked"] == json!([])).then_some(()).ok_or(format!("{log}: {page}"))
            })
            .await;
        }
    }
}
