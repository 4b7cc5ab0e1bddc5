//! Decodes the earlier image formats that checkpoints may contain.

use super::{Image, Placement, Relocation, Topic};
use crate::config::ClusterSettings;
use crate::metadata::access::AccessTable;
use crate::metadata::level::Software;
use crate::metadata::registration::{BrokerState, Listeners, Registration};
use protocol::TopicName;
use raft::NodeId;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage::GroupId;
use storage::codec::decode;
use uuid::Uuid;

/// Image format 1, the original format.
#[derive(Deserialize)]
struct First {
    revision: u64,
    cluster: Uuid,
    brokers: BTreeMap<NodeId, Registration>,
    topics: BTreeMap<TopicName, Arc<Topic>>,
    next_group: GroupId,
    coordinators: Vec<Placement>,
}

impl From<First> for Image {
    fn from(first: First) -> Self {
        let First { revision, cluster, brokers, topics, next_group, coordinators } = first;
        Self { revision, cluster, brokers, topics, next_group, coordinators, ..Self::default() }
    }
}

/// Image format 2, which adds the feature level and the broker versions.
#[derive(Deserialize)]
struct Second {
    first: First,
    software: Software,
    versions: BTreeMap<NodeId, Software>,
}

impl From<Second> for Image {
    fn from(Second { first, software, versions }: Second) -> Self {
        Self { software, versions, ..first.into() }
    }
}

/// Image format 3, which adds the brokers' Kafka listeners.
#[derive(Deserialize)]
struct Third {
    second: Second,
    listeners: BTreeMap<NodeId, Listeners>,
}

impl From<Third> for Image {
    fn from(Third { second, listeners }: Third) -> Self {
        Self { listeners, ..second.into() }
    }
}

/// Image format 4, which adds moves, broker states and removed brokers.
#[derive(Deserialize)]
struct Fourth {
    third: Third,
    relocations: BTreeMap<GroupId, Relocation>,
    states: BTreeMap<NodeId, BrokerState>,
    removed: BTreeMap<NodeId, Uuid>,
}

impl From<Fourth> for Image {
    fn from(Fourth { third, relocations, states, removed }: Fourth) -> Self {
        Self { relocations, states, removed, ..third.into() }
    }
}

/// Image format 5, which adds users and ACLs.
#[derive(Deserialize)]
struct Fifth {
    fourth: Fourth,
    access: Arc<AccessTable>,
}

impl From<Fifth> for Image {
    fn from(Fifth { fourth, access }: Fifth) -> Self {
        Self { access, ..fourth.into() }
    }
}

/// Image format 6, which adds the cluster-wide settings.
#[derive(Deserialize)]
struct Sixth {
    fifth: Fifth,
    settings: ClusterSettings,
}

impl From<Sixth> for Image {
    fn from(Sixth { fifth, settings }: Sixth) -> Self {
        Self { settings, ..fifth.into() }
    }
}

impl Image {
    /// Decodes an image in an earlier format. Returns `None` if `form` is not one of them.
    pub(super) fn decode_earlier(form: u8, bytes: &[u8]) -> io::Result<Option<Self>> {
        Ok(Some(match form {
            1 => decode::<First>(bytes)?.into(),
            2 => decode::<Second>(bytes)?.into(),
            3 => decode::<Third>(bytes)?.into(),
            4 => decode::<Fourth>(bytes)?.into(),
            5 => decode::<Fifth>(bytes)?.into(),
            6 => decode::<Sixth>(bytes)?.into(),
            _ => return Ok(None),
        }))
    }
}
