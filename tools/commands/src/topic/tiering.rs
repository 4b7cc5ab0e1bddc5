//! The part of `ottla topic describe` that is about tiered storage.

use cli::size::Size;
use cli::table::Table;
use client::{Call, Client};
use protocol::api::TopicView;
use serde::Deserialize;
use server_core::tier::{LocationProblem, PartitionTierStatus, UnreadableOffsets};

/// The tiered partitions of a topic whose leaders have responded, and their problems.
#[derive(Default)]
pub(super) struct TopicTiering {
    pub(super) partitions: Vec<PartitionTierStatus>,
    pub(super) warnings: Vec<String>,
}

#[derive(Deserialize)]
struct TieringView {
    nodes: Vec<NodeTiering>,
}

#[derive(Deserialize)]
struct NodeTiering {
    node: u64,
    error: Option<LocationProblem>,
    partitions: Vec<PartitionTierStatus>,
}

impl TopicTiering {
    pub(super) async fn read(client: &Client, topic: &TopicView) -> Self {
        let mut tiering = Self::default();
        let is_tiered =
            topic.config.iter().any(|it| it.name == "remote.storage.enable" && it.value == "true");
        let are_settings_hidden = topic.config.is_empty();
        if !is_tiered && !are_settings_hidden {
            return tiering;
        }
        let response = client.call(&Call::get(format!("/v1/tiering?topic={}", topic.name))).await;
        match response.and_then(|response| response.json::<TieringView>()) {
            Ok(view) => view.nodes.into_iter().for_each(|node| tiering.add(node)),
            Err(error) if is_tiered => {
                tiering.warnings.push(format!("the state of tiered storage is unknown: {error}"));
            }
            // A topic that is not tiered has nothing to report.
            Err(_) => {}
        }
        // Two brokers can report a partition while its leader changes.
        tiering.partitions.sort_by_key(|it| it.partition);
        tiering.partitions.dedup_by_key(|it| it.partition);
        tiering
    }

    fn add(&mut self, status: NodeTiering) {
        let is_unusable = matches!(status.error, Some(LocationProblem::Unusable(_)));
        if let Some(error) = &status.error {
            let effect = if is_unusable { "cannot use the tier location: " } else { "" };
            self.warnings.push(format!("node {} {effect}{error}", status.node));
        }
        for PartitionTierStatus { topic, partition, error, unreadable, .. } in &status.partitions {
            if let (Some(error), false) = (error, is_unusable) {
                self.warnings.push(format!("uploads of partition {partition} fail: {error}"));
            }
            for UnreadableOffsets { first_offset, last_offset, reason, .. } in unreadable {
                self.warnings.push(format!(
                    "offsets {first_offset} to {last_offset} of partition {partition} are unreadable: {reason}; if they \
                     cannot be restored, run `ottla topic discard {topic} -p {partition} --offset {first_offset}`"
                ));
            }
        }
        self.partitions.extend(status.partitions);
    }

    /// Returns the size of the topic in the tier location, if it is tiered.
    pub(super) fn remote_size(&self) -> Option<Size> {
        (!self.partitions.is_empty())
            .then(|| Size(self.partitions.iter().map(|it| it.remote_bytes).sum()))
    }

    /// Returns the table of the partitions, if the topic is tiered.
    pub(super) fn table(&self) -> Option<String> {
        let headers = ["PARTITION", "LOCAL-START", "REMOTE-END", "REMOTE", "OBJECTS", "UPLOAD-LAG"];
        let mut table = Table::new(headers).right_align([0, 1, 2, 3, 4, 5]);
        for status in &self.partitions {
            table.row([
                status.partition.to_string(),
                status.local_start_offset.to_string(),
                status.remote_end_offset.to_string(),
                Size(status.remote_bytes).to_string(),
                status.objects.to_string(),
                match status.upload_lag_bytes {
                    0 => "none".to_owned(),
                    bytes => format!("{}, {} s", Size(bytes), status.upload_lag_ms / 1000),
                },
            ]);
        }
        (!self.partitions.is_empty()).then(|| table.render())
    }
}
