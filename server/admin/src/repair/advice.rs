//! Describes a finding: its reason, the awaited event, and the command that overrides the wait.
//! Health, moves, the node's log and `ottla cluster diagnose` all show the same reason.

use super::plan::Awaited;
use protocol::api::{Advice, RaftGroupName};
use raft::{Finding, MissingRecords, NodeId};
use storage::damage::Damage;

const OPERATOR: &str = Advice::OPERATOR;
const LEADER: &str = "the leader, which sends the entries again";

/// The log that a finding concerns.
#[derive(Default)]
pub(super) struct Context<'a> {
    pub(super) name: &'a str,
    pub(super) cluster: &'a str,
    /// The broker that has the finding.
    pub(super) node: u64,
    pub(super) leader: Option<NodeId>,
    /// Whether `repair-after-ms` is 0, which stops replicas from copying entries to heal.
    pub(super) is_healing_off: bool,
    /// The other replicas whose brokers do not respond.
    pub(super) down: &'a [NodeId],
    /// The offset below which the replica can read its records from the tier.
    pub(super) uploaded_end: u64,
}

/// A command, and the loss that it accepts.
type Consent = Option<(String, String)>;

pub(super) fn list(nodes: &[NodeId], separator: &str) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(separator)
}

impl Context<'_> {
    /// Explains damage that an attempt has not healed.
    pub(super) fn on_damage(&self, damage: &Damage, awaited: &Awaited) -> Advice {
        let forced = || self.accept(damage, true);
        let (cause, waits_for, consent): (String, String, _) = match awaited {
            Awaited::Replicas(nodes) if self.is_healing_off => (
                format!("and node {} may have them, but healing is off", list(nodes, " or ")),
                OPERATOR.into(),
                Some(("ottla config set repair-after-ms 900000".into(), "nothing".into())),
            ),
            Awaited::Replicas(nodes) => {
                let holders = format!("node {}", list(nodes, " or "));
                let running = nodes.iter().find(|it| !self.down.contains(it));
                let consent =
                    damage.tail.and(running).map_or_else(forced, |node| self.continue_from(*node));
                let hint = match (self.is_metadata(), damage.tail) {
                    (true, Some(_)) => {
                        "; start the other nodes. If a majority has lost the end of this log, run \
                         `ottla recover metadata --damaged NODES` on the node that has not"
                    }
                    (true, None) => {
                        "; start them, or see `ottla recover metadata` if they are lost"
                    }
                    (false, Some(_)) => {
                        "; if every node runs and this lasts, see `ottla recover plan`"
                    }
                    (false, None) => "",
                };
                (format!("and {holders} may have them{hint}"), holders, consent)
            }
            Awaited::Rebuild => {
                let cause = "and the other replicas have purged them; this replica purges them too \
                             or is replaced, or see `ottla recover plan` if there is no leader";
                (cause.into(), "the replacement of the replica".into(), None)
            }
            Awaited::ConsentToSkip => {
                let purged = |(command, loses)| {
                    (command, format!("{loses}, which the partition has already removed"))
                };
                let cause = "and the other replicas have purged them, but cannot elect a leader \
                             without this one; a forced discard skips them, and keeps all later records";
                (cause.into(), OPERATOR.into(), forced().map(purged))
            }
            Awaited::Tier => (
                "and the tier may have them, but cannot be read".into(),
                "the tier".into(),
                forced(),
            ),
            Awaited::Controller => {
                let cause = "and the controller has not confirmed which nodes may have them";
                (cause.into(), "the controller".into(), forced())
            }
            Awaited::Consent => {
                let consent = self.accept(damage, false);
                let remedy = match (&consent, self.group()) {
                    (None, _) => {
                        let reason = format!(
                            "{damage}, but the tier has them; reads use it, and the damage ends \
                             when they are evicted"
                        );
                        return Advice::new(reason, "their eviction".into(), None);
                    }
                    (Some((command, _)), RaftGroupName::Partition(_)) => {
                        format!("accept the loss with `{command}`")
                    }
                    (_, RaftGroupName::Coordinator(_)) => "see `ottla recover plan`".into(),
                    _ => "see `ottla recover metadata`".into(),
                };
                (format!("and no other replica has them; {remedy}"), OPERATOR.into(), consent)
            }
        };
        Advice::new(format!("{damage}, {cause}"), waits_for, consent)
    }

    /// Explains any other finding.
    pub(super) fn on_finding(&self, finding: &Finding) -> Advice {
        let repair = |loses: &str| {
            let command = format!("ottla cluster compare {:?} --repair-from ", self.name);
            Some((format!("{command}{}", self.leader?), loses.to_owned()))
        };
        let (hint, waits_for, consent): (String, String, _) = match finding {
            Finding::Damaged(_) => (String::new(), "the next attempt to heal it".into(), None),
            Finding::Doubtful { silent, .. } if !silent.is_empty() => {
                let holders = format!("node {}", list(silent, " or "));
                // Name this node as damaged, because an offline command cannot see that its replica
                // counts towards no quorum.
                let abstains = format!(" --damaged {}", self.node);
                let consent = self.without(silent, if self.is_metadata() { &abstains } else { "" });
                (format!(", and {holders} may have them"), holders, consent)
            }
            Finding::Doubtful { .. } | Finding::Short { is_replaced: false, .. } => {
                (String::new(), LEADER.into(), None)
            }
            Finding::Short { .. } => {
                (String::new(), "a restart of the node, which clears this report".into(), None)
            }
            Finding::Diverged(_) => {
                let hint = "; save its records with `ottla log dump`, and then repair it with \
                            `ottla cluster compare --repair-from`";
                (hint.into(), OPERATOR.into(), repair("the records that only this replica has"))
            }
            Finding::Incomplete(MissingRecords { offsets, holders: Some(holders), .. }) => {
                let waits_for = format!("node {}", list(holders, " or "));
                let trim = self.group().partition().map(|at| {
                    let (topic, number, end) = (&at.topic, at.partition.0, offsets.end);
                    let command = format!("ottla topic trim {topic} -p {number} --before {end}");
                    (command, format!("the offsets below {end}"))
                });
                (String::new(), if holders.is_empty() { OPERATOR.into() } else { waits_for }, trim)
            }
            Finding::Incomplete(_) => (String::new(), OPERATOR.into(), repair("nothing")),
            Finding::Outvoted => {
                let hint = "; the majority can be wrong, so first see the offsets and counts that \
                            `ottla cluster compare` prints";
                (hint.into(), OPERATOR.into(), repair("whatever only the outvoted replicas have"))
            }
        };
        Advice::new(format!("{finding}{hint}"), waits_for, consent)
    }

    /// Returns the command that continues without these brokers, with further `flags`.
    pub(super) fn without(&self, lost: &[NodeId], flags: &str) -> Consent {
        let lost = list(lost, ",");
        let loses = format!(
            "all data of any log that no broker but {lost} has; `ottla recover plan --lost {lost}` \
             lists the logs"
        );
        let loses = if self.is_metadata() {
            format!("all changes that no broker but {lost} has")
        } else {
            loses
        };
        self.recover(&format!("--lost {lost}{flags}"), loses)
    }

    /// Returns the command that continues without these brokers, which have all replicas.
    pub(super) fn without_any(&self, lost: &[NodeId]) -> Consent {
        let Some(topic) = self.group().partition().map(|at| at.topic.clone()) else {
            return self.without(lost, " --recreate-coordinators");
        };
        let loses = "the whole topic, so first save its other partitions".to_owned();
        Some((format!("ottla topic delete {topic}"), loses))
    }

    fn continue_from(&self, source: NodeId) -> Consent {
        let group = match self.group() {
            RaftGroupName::Partition(at) => {
                format!("--partition {at} --from {source} --reuse-offsets")
            }
            RaftGroupName::Coordinator(number) => {
                format!("--coordinator {number} --from {source} --reuse-offsets")
            }
            RaftGroupName::Unknown(_) | _ => "--damaged NODES".to_owned(),
        };
        self.recover(&group, format!("any entries that broker {source} lacks"))
    }

    /// Returns the command that gives up the damaged entries, or `None` if the tier has all of
    /// them.
    fn accept(&self, damage: &Damage, is_forced: bool) -> Consent {
        let at = match self.group() {
            RaftGroupName::Partition(at) => at,
            RaftGroupName::Coordinator(_) => {
                let loses = "the offsets and transactions of its groups".to_owned();
                return self.recover("--recreate-coordinators", loses);
            }
            RaftGroupName::Unknown(_) | _ => {
                return self.recover("--damaged NODES", "the changes in those entries".to_owned());
            }
        };
        // Keep the holes without offsets, because they held commands or a pack, which are never
        // uploaded.
        let mut lost = damage.clone();
        lost.holes.retain(|it| it.offsets.is_empty() || it.offsets.end.get() > self.uploaded_end);
        let (offset, loses) = match lost.runs().first() {
            Some(run) => (run.offsets.start, run.subject()),
            None => lost.tail.map(|it| (it.offset, format!("offsets from {} on", it.offset)))?,
        };
        let (topic, number, force) =
            (at.topic, at.partition.0, if is_forced { " --force" } else { "" });
        Some((format!("ottla topic discard {topic} -p {number} --offset {offset}{force}"), loses))
    }

    #[expect(clippy::unnecessary_wraps, reason = "every caller returns an option")]
    fn recover(&self, flags: &str, loses: String) -> Consent {
        let command = if self.is_metadata() { "metadata --data DIR" } else { "apply" };
        Some((format!("ottla recover {command} {flags} --cluster {}", self.cluster), loses))
    }

    fn is_metadata(&self) -> bool {
        matches!(self.group(), RaftGroupName::Unknown(_))
    }

    fn group(&self) -> RaftGroupName {
        self.name.to_owned().into()
    }
}
