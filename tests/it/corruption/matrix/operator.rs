//! An operator who runs the commands that the cluster names, but accepts no avoidable loss.

use super::case::{Stop, Subject};
use super::files::number_after;
use super::loss::Loss;
use super::model::{Model, PARTITION, TOPIC};
use super::stage::Stage;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The advice of a replica that has lost its end, and cannot tell whether another has all of it.
const UNCERTAIN_TAIL: &str = "on are damaged, and node";

pub struct Operator {
    pub cluster_id: String,
    /// The most that the operator accepts.
    pub loss: Loss,
    /// Whether the damage followed a crash, after which the end of a log may be unknown.
    pub has_crashed: bool,
    /// The commands that have succeeded.
    pub commands: BTreeSet<&'static str>,
}

impl Operator {
    /// Follows the advice of the nodes that have exited. Fails if there are any.
    pub async fn attend_to_exits(
        &mut self,
        stage: &mut impl Stage,
        model: &mut Model,
        may_replace: bool,
    ) -> Result<(), String> {
        let nodes = stage.nodes();
        let exit = |node| Some((node, stage.exit_message(node)?));
        let exits: Vec<(u64, String)> = nodes.into_iter().filter_map(exit).collect();
        let is_uncertain =
            |node: u64| exits.iter().any(|exit| exit.0 == node && exit.1.contains(UNCERTAIN_TAIL));
        let survivor = self.survivor(is_uncertain).filter(|_| exits.len() == 2);
        for (node, message) in &exits {
            tracing::warn!("matrix: node {node} has exited: {message}");
            if may_replace && message.contains("ottla broker replace") {
                self.replace(stage, *node).await;
            } else if message.contains("restart the node to repair") {
                self.has_crashed = true;
            } else if message.contains("ottla recover node") {
                self.run_offline(stage, *node, &["recover", "node"]);
                self.commands.insert("recover node");
                if self.loss == Loss::AnyLog {
                    model.give_up_everything();
                }
            } else if message.contains("ottla recover metadata")
                && (self.may_lose_metadata() || survivor.is_some())
            {
                // The command needs the stores of all nodes.
                if !exits.iter().any(|(_, it)| it.contains("ottla recover node")) {
                    self.recover_metadata(stage, model, survivor).await;
                    break;
                }
            } else {
                panic!("node {node} exits without a remedy that keeps the intact data: {message}");
            }
        }
        stage.start(&stage.nodes()).await;
        exits.first().map_or(Ok(()), |(node, message)| Err(format!("node {node}: {message}")))
    }

    /// Follows the advice in a health report or an error.
    pub async fn follow(
        &mut self,
        stage: &mut impl Stage,
        model: &mut Model,
        advice: &str,
    ) -> Result<(), String> {
        let is_broken = |node: u64| advice.contains(&format!(" on node {node}: "));
        let may_lose_coordinator = matches!(self.loss, Loss::Coordinator | Loss::AnyLog);
        let offset = number_after(advice, "ottla topic discard t -p 0 --offset ");
        // The message about a tiered object suggests no command, so take the offset from its text.
        let offset =
            offset.or_else(|| number_after(advice, "tiered storage: cannot read offsets "));
        if advice.contains("ottla recover metadata") && self.may_lose_metadata() {
            self.recover_metadata(stage, model, None).await;
        } else if let Some(offset) = offset.filter(|_| self.loss.includes_records()) {
            self.discard(stage, model, offset).await?;
        } else if advice.contains("has them; see `ottla recover plan`") && may_lose_coordinator {
            self.recreate_coordinator(stage, model).await?;
        } else if let Some(survivor) =
            self.survivor(is_broken).filter(|_| advice.contains(UNCERTAIN_TAIL))
        {
            let log = if advice.contains("t-0 on node") { "t-0" } else { "coordinator 0" };
            let id = &self.cluster_id;
            // Passing `reuse_offsets` hides nothing, because the model still fails the case if an
            // offset is reused.
            let body = json!({
                "cluster_id": id, "lost": [], "partition": log, "from": survivor,
                "reuse_offsets": true,
            });
            stage.try_call("POST /v1/cluster/recovery", &body).await?;
            self.commands.insert("recover apply");
        } else if advice.contains("ottla recover tier") && self.loss == Loss::AnyLog {
            self.recover_tier(stage).await;
        } else if advice.contains("replaced by other entries") && self.loss != Loss::Nothing {
            // Restart the node, as the manual advises for this report.
            for node in stage.nodes().into_iter().filter(|node| is_broken(*node)) {
                stage.stop(node, Stop::Clean).await;
                stage.start(&[node]).await;
            }
            self.commands.insert("restart");
        }
        Ok(())
    }

    /// Restores the topic and the use of the tier after an accepted loss of metadata.
    pub async fn redeclare(&self, stage: &impl Stage, model: &mut Model) {
        let is_accepted =
            ["recover metadata", "recover node"].map(|command| self.commands.contains(command));
        if self.loss == Loss::AnyLog && is_accepted.contains(&true) {
            if stage.get(TOPIC).await.is_err() {
                model.give_up_everything();
            }
            model.may_redeliver = true;
            if stage.call("GET /v1/tiering", Value::Null).await["has_location"] == true {
                self.recover_tier(stage).await;
            }
            model.declare(stage).await;
        }
    }

    async fn recover_tier(&self, stage: &impl Stage) {
        let body = json!({ "cluster_id": self.cluster_id });
        stage.call("POST /v1/cluster/tier-takeover", body).await;
    }

    /// Returns the only one of three nodes that has the end of its log.
    fn survivor(&self, is_damaged: impl Fn(u64) -> bool) -> Option<u64> {
        let intact: Vec<u64> = (1..=3).filter(|node| !is_damaged(*node)).collect();
        intact.first().copied().filter(|_| self.has_crashed && intact.len() == 1)
    }

    fn may_lose_metadata(&self) -> bool {
        matches!(self.loss, Loss::Metadata { .. } | Loss::AnyLog)
    }

    async fn discard(
        &mut self,
        stage: &impl Stage,
        model: &mut Model,
        offset: u64,
    ) -> Result<(), String> {
        let line = format!("POST {PARTITION}/discard");
        let mut response = stage.try_call(&line, &json!({ "offset": offset })).await;
        let lacks_outcome = response.as_ref().is_err_and(|it| it.contains("the outcome of"));
        if lacks_outcome && self.loss.includes_outcomes() {
            response = stage.try_call(&line, &json!({ "offset": offset, "force": true })).await;
        }
        let response = response?;
        tracing::warn!("matrix: discarded {response}");
        for range in response["offsets"].as_array().unwrap() {
            let [first, last] = ["first", "last"].map(|bound| &range[format!("{bound}_offset")]);
            let (first, last) = (first.as_u64().unwrap(), last.as_u64().unwrap());
            let intact =
                (first..=last.min(model.end)).find(|offset| !self.loss.includes_offset(*offset));
            assert!(intact.is_none(), "{response} discards more than {:?}", self.loss);
            model.give_up_records(first, last);
        }
        for note in response["notes"].as_array().into_iter().flatten() {
            if let Some((_, range)) = note.as_str().unwrap().split_once("records among offsets") {
                let [first, last] =
                    [" ", " to "].map(|prefix| number_after(range, prefix).unwrap());
                model.give_up_records(first, last);
            }
        }
        model.may_redeliver |= self.loss.includes_outcomes();
        self.commands.insert("topic discard");
        Ok(())
    }

    async fn recreate_coordinator(
        &mut self,
        stage: &impl Stage,
        model: &mut Model,
    ) -> Result<(), String> {
        let mut body =
            json!({ "lost": [], "cluster_id": self.cluster_id, "recreate_coordinators": true });
        let mut report = stage.try_call("POST /v1/cluster/recovery", &body).await?;
        // A coordinator that still has a leader is emptied only if the request names it.
        if let Some(reason) = report["blocked"][0].as_str()
            && let Some((name, _)) = reason.split_once(": it still serves its groups")
        {
            body["partition"] = json!(name);
            body["from"] = json!(number_after(reason, "--from "));
            report = stage.try_call("POST /v1/cluster/recovery", &body).await?;
        }
        // An intact replica that lacks the last entries loses less than an empty coordinator.
        if let Some(reason) = report["blocked"][0].as_str()
            && let Some((name, _)) = reason.split_once(": the newer entries are lost")
        {
            let body = json!({
                "lost": [], "cluster_id": self.cluster_id, "partition": name,
                "from": number_after(reason, "--from "), "reuse_offsets": true,
            });
            report = stage.try_call("POST /v1/cluster/recovery", &body).await?;
        }
        if report["recreated"][0].is_null() && report["survivors"][0].is_null() {
            return Err(report.to_string());
        }
        model.give_up_changes(Subject::Coordinator, 0);
        self.commands.insert("recover apply");
        Ok(())
    }

    async fn recover_metadata(
        &mut self,
        stage: &mut impl Stage,
        model: &mut Model,
        survivor: Option<u64>,
    ) {
        let nodes = stage.nodes();
        for node in &nodes {
            stage.stop(*node, Stop::Clean).await;
        }
        let source = survivor.unwrap_or(1);
        let others = || nodes.iter().filter(|node| **node != source);
        let list = others().map(u64::to_string).collect::<Vec<_>>().join(",");
        let mut command = vec!["recover", "metadata"];
        if !list.is_empty() {
            command.extend(["--damaged", list.as_str()]);
        }
        let report = self.run_offline(stage, source, &command);
        assert_eq!(report["damage"].is_string(), survivor.is_none(), "{report}");
        for node in others() {
            let number = report["recovery"].to_string();
            self.run_offline(stage, *node, &["recover", "metadata", "--rejoin", &number]);
        }
        stage.start(&nodes).await;
        let from = if let Loss::Metadata { from } = self.loss { from } else { 0 };
        if self.may_lose_metadata() {
            model.give_up_changes(Subject::Metadata, from);
        }
        self.commands.insert("recover metadata");
    }

    fn run_offline(&self, stage: &mut impl Stage, node: u64, command: &[&str]) -> Value {
        let result = stage.run_offline(node, &[command, &["--cluster", &self.cluster_id]].concat());
        tracing::warn!("matrix: {command:?} on node {node}: {result:?}");
        result.unwrap_or_else(|error| panic!("{command:?} fails on node {node}: {error}"))
    }

    async fn replace(&mut self, stage: &mut impl Stage, node: u64) {
        let successor = stage.start_successor(node).await;
        let change = json!({ "state": "leaving", "successor": successor });
        stage.call(&format!("PATCH /v1/brokers/{node}"), change).await;
        stage.poll("/v1/cluster", |it| it["brokers"].as_array().unwrap().len() == 3).await;
        self.commands.insert("broker replace");
    }
}
