//! Invariants of Raft group membership that must always hold, regardless of what clients observe.

use raft::{GroupId, Member};
use server_admin::Broker;
use std::collections::BTreeSet;

/// The current and former members of all groups.
#[derive(Default)]
pub struct Memberships {
    /// The highest metadata revision seen so far.
    revision: u64,
    present: BTreeSet<(GroupId, Member)>,
    removed: BTreeSet<(GroupId, Member)>,
}

impl Memberships {
    /// Checks that the metadata group keeps at least three voters, and that no replica reuses a
    /// deleted member's id.
    pub fn check(&mut self, broker: &Broker) {
        let voters = broker.cluster().metadata_quorum().voters;
        assert!(
            !matches!(voters.len(), 1 | 2),
            "the metadata group has too few voters: {voters:?}"
        );
        let image = broker.cluster().metadata();
        if image.revision() <= self.revision {
            return;
        }
        let mut present = BTreeSet::new();
        for node in image.brokers().map(|broker| broker.id) {
            let placement = image
                .hosted_by(node)
                .map(|(_, placement)| placement)
                .chain(image.coordinators_on(node));
            present.extend(placement.map(|it| (it.group, image.member(it.group, node))));
        }
        let returned = present.intersection(&self.removed).next();
        assert!(returned.is_none(), "a deleted member has reappeared: {returned:?}");
        self.removed.extend(self.present.difference(&present));
        self.revision = image.revision();
        self.present = present;
    }
}
