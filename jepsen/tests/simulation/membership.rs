//! What has to hold of the members of groups at any time, whatever the clients see.

use raft::{GroupId, Member};
use server::broker::Broker;
use std::collections::BTreeSet;

/// The members that groups have had.
#[derive(Default)]
pub struct Memberships {
    /// Of the newest metadata that was seen.
    revision: u64,
    present: BTreeSet<(GroupId, Member)>,
    gone: BTreeSet<(GroupId, Member)>,
}

impl Memberships {
    /// Checks that the metadata keeps three voters, and that no replica has the id of one that was deleted.
    pub fn check(&mut self, broker: &Broker) {
        let voters = broker.cluster().metadata_quorum().voters;
        assert!(!matches!(voters.len(), 1 | 2), "only {voters:?} vote on the metadata");
        let image = broker.cluster().metadata();
        if image.revision() <= self.revision {
            return;
        }
        let mut present = BTreeSet::new();
        for node in image.brokers().map(|broker| broker.id) {
            let placed =
                image.hosted_by(node).map(|(_, placed)| placed).chain(image.coordinators_on(node));
            present.extend(placed.map(|it| (it.group, image.member(it.group, node))));
        }
        let returned = present.intersection(&self.gone).next();
        assert!(returned.is_none(), "a member that was deleted is back: {returned:?}");
        self.gone.extend(self.present.difference(&present));
        (self.revision, self.present) = (image.revision(), present);
    }
}
