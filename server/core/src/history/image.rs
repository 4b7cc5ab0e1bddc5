//! The formats 1 to 6 of the metadata image, each of which extends the one before it.

use super::super::access::AccessTable;
use super::super::level::Software;
use super::super::registration::{BrokerState, Listeners, Registration};
use super::{Image, PersistentMap, Placement, Relocation, Topic};
use crate::config::ClusterSettings;
use protocol::TopicName;
use raft::NodeId;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::GroupId;
use uuid::Uuid;

/// Image format 1, the original format.
#[derive(Deserialize)]
pub(super) struct ImageFormatV1 {
    revision: u64,
    cluster: Uuid,
    brokers: BTreeMap<NodeId, Registration>,
    topics: PersistentMap<TopicName, Arc<Topic>>,
    next_group: GroupId,
    coordinators: Vec<Placement>,
}

impl From<ImageFormatV1> for Image {
    fn from(v1: ImageFormatV1) -> Self {
        let ImageFormatV1 { revision, cluster, brokers, topics, next_group, coordinators } = v1;
        Self { revision, cluster, brokers, topics, next_group, coordinators, ..Self::default() }
    }
}

/// Image format 2, which adds the feature level and the broker versions.
#[derive(Deserialize)]
pub(super) struct ImageFormatV2 {
    first: ImageFormatV1,
    software: Software,
    versions: BTreeMap<NodeId, Software>,
}

impl From<ImageFormatV2> for Image {
    fn from(ImageFormatV2 { first, software, versions }: ImageFormatV2) -> Self {
        Self { software, versions, ..first.into() }
    }
}

/// Image format 3, which adds the brokers' Kafka listeners.
#[derive(Deserialize)]
pub(super) struct ImageFormatV3 {
    second: ImageFormatV2,
    listeners: BTreeMap<NodeId, Listeners>,
}

impl From<ImageFormatV3> for Image {
    fn from(ImageFormatV3 { second, listeners }: ImageFormatV3) -> Self {
        Self { listeners, ..second.into() }
    }
}

/// Image format 4, which adds moves, broker states and removed brokers.
#[derive(Deserialize)]
pub(super) struct ImageFormatV4 {
    third: ImageFormatV3,
    relocations: PersistentMap<GroupId, Arc<Relocation>>,
    states: BTreeMap<NodeId, BrokerState>,
    removed: BTreeMap<NodeId, Uuid>,
}

impl From<ImageFormatV4> for Image {
    fn from(ImageFormatV4 { third, relocations, states, removed }: ImageFormatV4) -> Self {
        Self { relocations, states, removed, ..third.into() }
    }
}

/// Image format 5, which adds users and ACLs.
#[derive(Deserialize)]
pub(super) struct ImageFormatV5 {
    fourth: ImageFormatV4,
    access: Arc<AccessTable>,
}

impl From<ImageFormatV5> for Image {
    fn from(ImageFormatV5 { fourth, access }: ImageFormatV5) -> Self {
        Self { access, ..fourth.into() }
    }
}

/// Image format 6, which adds the cluster-wide settings.
#[derive(Deserialize)]
pub(super) struct ImageFormatV6 {
    fifth: ImageFormatV5,
    settings: ClusterSettings,
}

impl From<ImageFormatV6> for Image {
    fn from(ImageFormatV6 { fifth, settings }: ImageFormatV6) -> Self {
        Self { settings, ..fifth.into() }
    }
}
