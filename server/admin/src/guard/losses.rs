//! Decides what a change destroys, and whether a request may make it. These are pure functions.
//!
//! | effect on a partition | the topic | a queue | a consumer group |
//! |---|---|---|---|
//! | removal | `Records` | `Jobs`, `ScheduledJobs` | `Unread` |
//! | removal by the default retention, which waits for readers | `Records` | | |
//! | compaction, which waits for queues | `Records` | | `Unread` |
//! | a queue skips | | `SkippedJobs`, `ScheduledJobs` | |
//! | a queue stops holding its dead jobs | | `Jobs` | |
//! | a group skips, or its offsets expire | | | `Unread` |
//! | keys move | `KeyOrder`, or `StaleValues` if it is compacted | `JobOrder` if it is ordered | |
//!
//! A removal that reaches past the last stable offset also loses `OpenTransactions`.
//!
//! Invariant: a count that failed is a loss of unknown size, and never zero.

use protocol::api::{Impact, JobsAtRisk, Loss, LossKind};
use server_core::error::{Error, ErrorCause, ErrorKind};
use server_core::removal::WaitsFor;
use server_core::security::ResourceKind;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

/// The maximum number of queues and groups that an [`Impact`] names. The others are summed.
const READERS_MAX: usize = 100;
/// The maximum number of losses in the message of a refusal.
const MESSAGE_LOSSES_MAX: usize = 5;

/// The losses that a request accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent<'a> {
    /// Accepts no loss of unfinished work.
    None,
    /// Accepts every loss except that of jobs. The request has Kafka's semantics, and no way to
    /// accept more.
    AsInKafka,
    /// Accepts the losses of the dry run that returned this [`Impact::confirm`].
    Previewed(&'a str),
    All,
}

/// The losses in ascending severity. An assessment counts only those from some severity on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// No reader needs what is lost.
    Records,
    /// Unfinished work that Kafka also gives up on request.
    Work,
    Jobs,
}

impl Severity {
    pub(super) const fn of(kind: LossKind) -> Self {
        match kind {
            LossKind::Records | LossKind::KeyOrder => Self::Records,
            LossKind::StaleValues
            | LossKind::Unread
            | LossKind::SkippedJobs
            | LossKind::Subscription
            | LossKind::OpenTransactions => Self::Work,
            LossKind::Jobs
            | LossKind::ScheduledJobs
            | LossKind::JobOrder
            | LossKind::DeadLetterTopic => Self::Jobs,
        }
    }
}

impl Consent<'_> {
    /// Returns the lowest severity that the request needs counted.
    pub(super) const fn counts_from(self) -> Severity {
        match self {
            Self::None | Self::Previewed(_) => Severity::Work,
            Self::AsInKafka | Self::All => Severity::Jobs,
        }
    }
}

/// What a change does to the records of a partition below some offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Effect {
    Removal,
    /// The records are removed within [`RETENTION_HORIZON`](super::RETENTION_HORIZON), or at a time
    /// that depends on later writes.
    Expiry(WaitsFor),
    QueueSkips(String),
    /// A queue stops holding its dead jobs, or the one at the offset where the effect ends.
    DeadReleased(String),
    GroupSkips(String),
    /// The offsets of some groups expire, unless they are used in time.
    OffsetsExpire,
    KeysMove {
        is_compacted: bool,
    },
}

/// A number of records or jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Amount {
    Exactly(u64),
    UpTo(u64),
    Unknown,
}

impl Amount {
    fn plus(self, other: Self) -> Self {
        match (self, other) {
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
            (Self::Exactly(a), Self::Exactly(b)) => Self::Exactly(a + b),
            (Self::Exactly(a) | Self::UpTo(a), Self::Exactly(b) | Self::UpTo(b)) => {
                Self::UpTo(a + b)
            }
        }
    }

    const fn number(self) -> Option<u64> {
        match self {
            Self::Exactly(number) | Self::UpTo(number) => Some(number),
            Self::Unknown => None,
        }
    }

    fn bound(self) -> Self {
        self.number().map_or(Self::Unknown, Self::UpTo)
    }
}

/// The state of a partition, as far as a change concerns it. `None` stands for a failed lookup.
#[derive(Debug, Clone, Default)]
pub(super) struct PartitionState {
    pub(super) log: Option<LogState>,
    pub(super) queues: Vec<QueueState>,
    /// The next offset of each group.
    pub(super) groups: Option<BTreeMap<String, u64>>,
    pub(super) may_have_keys: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct LogState {
    /// The number of committed records from each offset of interest on.
    pub(super) records_from: BTreeMap<u64, u64>,
    /// The offsets behind an open transaction, which no count covers.
    pub(super) unstable: Range<u64>,
}

#[derive(Debug, Clone)]
pub(super) struct QueueState {
    pub(super) name: String,
    pub(super) is_ordered: bool,
    /// The first offset that the queue needs from the log, and the number of its unfinished jobs
    /// that are not parked. Dead jobs count unless they have dead letters.
    pub(super) backlog: Option<(u64, u64)>,
    /// The parked jobs that the change takes away.
    pub(super) parked: Amount,
    /// Whether `backlog` includes dead jobs.
    pub(super) has_dead: bool,
    /// The scheduled jobs that the change takes away.
    pub(super) scheduled: JobsAtRisk,
}

/// A part of a [`Loss`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) kind: LossKind,
    pub(super) reader: Option<String>,
    pub(super) amount: Amount,
    /// Whether `amount` may include dead jobs, which no listing of a queue's backlog shows.
    pub(super) has_dead: bool,
}

impl LogState {
    fn count(&self, start: u64, end: u64) -> Amount {
        let from = |offset| self.records_from.get(&offset).copied();
        let Some((from_start, from_end)) = from(start).zip(from(end)) else {
            return Amount::Unknown;
        };
        let counted = from_start.saturating_sub(from_end);
        match self.unstable.end.min(end).saturating_sub(self.unstable.start.max(start)) {
            0 => Amount::Exactly(counted),
            unstable => Amount::UpTo(counted + unstable),
        }
    }
}

impl PartitionState {
    fn records(&self, start: u64, end: u64) -> Amount {
        if start >= end {
            return Amount::Exactly(0);
        }
        self.log.as_ref().map_or(Amount::Unknown, |log| log.count(start, end))
    }

    /// Returns the unfinished jobs of a queue below `end`.
    fn jobs(&self, queue: &QueueState, end: u64) -> Amount {
        // A reset to the log start skips no job, even if the backlog is unknown.
        if self.records(0, end) == Amount::Exactly(0) {
            return Amount::Exactly(0);
        }
        let Some((first, backlog)) = queue.backlog else { return Amount::Unknown };
        let (below, all) = (self.records(first, end), self.records(first, u64::MAX));
        match (below, all) {
            (Amount::Exactly(below), Amount::Exactly(all)) if below == all => {
                Amount::Exactly(backlog.min(below))
            }
            (Amount::Exactly(below), Amount::Exactly(all)) if backlog == all => {
                Amount::Exactly(below)
            }
            // The queue has finished some of the records, and the counts do not show which.
            (Amount::Exactly(below), _) => Amount::UpTo(backlog.min(below)),
            (Amount::UpTo(_) | Amount::Unknown, _) => below,
        }
    }
}

/// Returns what an effect on the records below `end` destroys in one partition.
pub(super) fn tally(effect: &Effect, end: u64, state: &PartitionState) -> Vec<Tally> {
    let mut tallies = Vec::new();
    let is_expiry = matches!(effect, Effect::Expiry(_) | Effect::OffsetsExpire);
    let mut add = |kind, reader: Option<&str>, amount: Amount| {
        if amount.number() != Some(0) {
            // Retention removes a scheduled job at a known time, unlike compaction and eviction.
            let is_certain = !is_expiry || (kind == LossKind::ScheduledJobs && end < u64::MAX);
            let amount = if is_certain { amount } else { amount.bound() };
            let has_dead =
                state.queues.iter().any(|it| it.has_dead && reader == Some(it.name.as_str()));
            tallies.push(Tally { kind, reader: reader.map(str::to_owned), amount, has_dead });
        }
    };
    let own = match effect {
        Effect::Removal | Effect::Expiry(_) => Some(LossKind::Records),
        Effect::KeysMove { is_compacted: true } => Some(LossKind::StaleValues),
        Effect::KeysMove { is_compacted: false } => {
            state.may_have_keys.then_some(LossKind::KeyOrder)
        }
        Effect::QueueSkips(_)
        | Effect::DeadReleased(_)
        | Effect::GroupSkips(_)
        | Effect::OffsetsExpire => None,
    };
    if let Some(kind) = own {
        add(kind, None, state.records(0, end));
    }
    for queue in state.queues.iter().filter(|it| effect.concerns_queue(&it.name, it.is_ordered)) {
        let (name, jobs) = (Some(queue.name.as_str()), state.jobs(queue, end).plus(queue.parked));
        if matches!(effect, Effect::KeysMove { .. }) {
            add(LossKind::JobOrder, name, jobs);
            continue;
        }
        let JobsAtRisk { jobs: scheduled, is_complete, .. } = queue.scheduled;
        let amount = if is_complete { Amount::Exactly(scheduled) } else { Amount::Unknown };
        add(LossKind::ScheduledJobs, name, amount);
        let others = match jobs {
            Amount::Exactly(jobs) => Amount::Exactly(jobs.saturating_sub(scheduled)),
            Amount::UpTo(jobs) => Amount::UpTo(jobs.saturating_sub(scheduled)),
            Amount::Unknown => Amount::Unknown,
        };
        let is_skip = matches!(effect, Effect::QueueSkips(_));
        add(if is_skip { LossKind::SkippedJobs } else { LossKind::Jobs }, name, others);
    }
    match &state.groups {
        Some(groups) => {
            for (name, next) in groups.iter().filter(|(name, _)| effect.concerns_group(name)) {
                add(LossKind::Unread, Some(name), state.records(*next, end));
            }
        }
        None if effect.concerns_all_groups() && state.records(0, end).number() != Some(0) => {
            add(LossKind::Unread, None, Amount::Unknown);
        }
        None => {}
    }
    tallies
}

/// Returns what a removal below `end` takes from open transactions. `unstable` starts at the first
/// record of the oldest one, and is `None` if its lookup failed. It also has the records of other
/// producers, so the count is an upper bound.
pub(super) fn tally_open_transactions(end: u64, unstable: Option<Range<u64>>) -> Option<Tally> {
    let amount = unstable
        .map_or(Amount::Unknown, |it| Amount::UpTo(it.end.min(end).saturating_sub(it.start)));
    let tally = Tally { kind: LossKind::OpenTransactions, reader: None, amount, has_dead: false };
    (amount.number() != Some(0)).then_some(tally)
}

impl Effect {
    pub(super) const fn concerns_all_groups(&self) -> bool {
        matches!(self, Self::Removal | Self::Expiry(WaitsFor::Nobody | WaitsFor::Queues))
    }

    const fn concerns_all_queues(&self) -> bool {
        matches!(self, Self::Removal | Self::Expiry(WaitsFor::Nobody))
    }

    pub(super) fn concerns_queue(&self, name: &str, is_ordered: bool) -> bool {
        self.concerns_all_queues()
            || matches!(self, Self::QueueSkips(queue) | Self::DeadReleased(queue) if queue == name)
            || (is_ordered && matches!(self, Self::KeysMove { .. }))
    }

    /// Returns whether the queues that this effect concerns lose scheduled jobs.
    pub(super) const fn takes_scheduled_jobs(&self) -> bool {
        self.concerns_all_queues() || matches!(self, Self::QueueSkips(_))
    }

    pub(super) fn concerns_group(&self, name: &str) -> bool {
        self.concerns_all_groups()
            || matches!(self, Self::OffsetsExpire)
            || matches!(self, Self::GroupSkips(group) if group == name)
    }
}

/// Sums the tallies of each topic. `subject` identifies what the change applies to, and `sees`
/// selects the topics and readers that may be named. A loss in another topic has no count either.
pub(super) fn impact(
    subject: &impl Hash,
    tallies: Vec<(Option<String>, Tally)>,
    sees: impl Fn(ResourceKind, &str) -> bool,
) -> Impact {
    let readers = tallies.iter().filter_map(|(_, tally)| tally.reader.as_deref());
    let readers: BTreeSet<&str> = readers.filter(|name| sees(ResourceKind::Group, name)).collect();
    let named: BTreeSet<String> =
        readers.into_iter().take(READERS_MAX).map(str::to_owned).collect();
    let mut sums: BTreeMap<_, (Amount, bool)> = BTreeMap::new();
    for (topic, Tally { kind, reader, amount, has_dead }) in tallies {
        let is_hidden = topic.as_ref().is_some_and(|name| !sees(ResourceKind::Topic, name));
        let (topic, amount) = if is_hidden { (None, Amount::Unknown) } else { (topic, amount) };
        let key = (kind, reader.filter(|name| named.contains(name)), topic);
        let sum = sums.entry(key).or_insert((Amount::Exactly(0), false));
        *sum = (sum.0.plus(amount), sum.1 || has_dead);
    }
    let mut impact = Impact::default();
    for ((kind, reader, topic), (amount, has_dead)) in sums {
        let mut loss = Loss::default();
        loss.message = describe(kind, topic.as_deref(), reader.as_deref(), amount, has_dead);
        (loss.kind, loss.topic, loss.reader) = (kind, topic, reader);
        let has_count = !matches!(kind, LossKind::Subscription | LossKind::DeadLetterTopic);
        loss.count = amount.number().filter(|_| has_count);
        loss.is_exact = matches!(amount, Amount::Exactly(_));
        impact.losses.push(loss);
    }
    let work: BTreeSet<String> = from_severity(&impact, Severity::Work).map(mark).collect();
    impact.needs_acceptance = !work.is_empty();
    let marks: Vec<String> = std::iter::once(digest(subject)).chain(work).collect();
    impact.confirm = marks.join(".");
    impact
}

/// Fails unless `consent` covers `impact`. The confirmation of a dry run accepts each loss that the
/// dry run showed, whatever its count is now, because counts change all the time.
pub(super) fn admit(impact: &Impact, consent: Consent<'_>) -> Result<(), Error> {
    let refuse = |message: String| {
        Err(Error::new(ErrorKind::PolicyViolation, message).with_cause(ErrorCause::LossNotAccepted))
    };
    let at_stake = from_severity(impact, consent.counts_from());
    let (refused, remedy): (Vec<&Loss>, _) = match consent {
        Consent::All => return Ok(()),
        Consent::None => (
            at_stake.collect(),
            "to accept that, repeat the request with accept_loss=true, or with the confirm of a dry_run",
        ),
        Consent::AsInKafka => {
            (at_stake.collect(), "to accept that, use the `ottla` command or the native API")
        }
        Consent::Previewed(confirm) => {
            let seen: Vec<&str> = confirm.split('.').collect();
            if seen.first().copied() != impact.confirm.split('.').next() {
                return refuse(
                    "nothing was changed, because the dry run was of another change, or its topic \
                     or queue has been recreated or reset since; repeat the dry run"
                        .to_owned(),
                );
            }
            let is_new = |loss: &&Loss| !seen.contains(&mark(loss).as_str());
            (at_stake.filter(is_new).collect(), "the dry run did not show that, so repeat it")
        }
    };
    if refused.is_empty() {
        return Ok(());
    }
    let mut parts: Vec<String> =
        refused.iter().take(MESSAGE_LOSSES_MAX).map(|loss| loss.message.clone()).collect();
    if refused.len() > MESSAGE_LOSSES_MAX {
        parts.push(format!("and {} more", refused.len() - MESSAGE_LOSSES_MAX));
    }
    refuse(format!("nothing was changed, because {}; {remedy}", parts.join("; ")))
}

fn from_severity(impact: &Impact, lowest: Severity) -> impl Iterator<Item = &Loss> {
    impact.losses.iter().filter(move |loss| Severity::of(loss.kind) >= lowest)
}

fn mark(loss: &Loss) -> String {
    digest(&(loss.kind, &loss.reader))
}

/// Hashes a value for a confirmation. Another build may hash differently, which can only make it
/// refuse a valid confirmation, not accept a wrong one.
fn digest(value: &impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:012x}", hasher.finish() >> 16)
}

fn describe(
    kind: LossKind,
    topic: Option<&str>,
    reader: Option<&str>,
    amount: Amount,
    has_dead: bool,
) -> String {
    let is_named = topic.is_some();
    let topic = topic.map_or_else(|| "its topics".to_owned(), |name| format!("topic {name}"));
    let count = |noun: &str| {
        let plural = if amount.number() == Some(1) { "" } else { "s" };
        match amount {
            Amount::Exactly(number) => format!("{number} {noun}{plural}"),
            Amount::UpTo(number) => format!("up to {number} {noun}{plural}"),
            Amount::Unknown => format!("an unknown number of {noun}s"),
        }
    };
    let named = |noun: &str| match reader {
        Some(name) => format!("{noun} {name}"),
        None => format!("some {noun}"),
    };
    let job = if has_dead { "unfinished or dead job" } else { "unfinished job" };
    let (queue, jobs) = (named("queue"), count(job));
    match kind {
        LossKind::Records => format!("{topic} would lose {}", count("record")),
        LossKind::KeyOrder => format!(
            "keys of {topic} would move to other partitions, so their new records could be \
             read before {}",
            count("older one")
        ),
        LossKind::StaleValues => format!(
            "keys of the compacted {topic} would move to other partitions, so updates and \
             tombstones could not replace {}",
            count("older record")
        ),
        LossKind::Unread => {
            format!("{} would miss {} of {topic}", named("group"), count("unread record"))
        }
        LossKind::SkippedJobs => format!("{queue} would skip {jobs} of {topic}"),
        LossKind::Subscription => {
            format!("{queue} would stop reading {topic}, and forget its progress there")
        }
        LossKind::Jobs => format!("{queue} would lose {jobs} of {topic}"),
        LossKind::ScheduledJobs => {
            format!("{queue} would lose {} of {topic}", count("scheduled job"))
        }
        LossKind::JobOrder => {
            format!("{queue} is ordered by key, and new jobs of {topic} could overtake {jobs}")
        }
        LossKind::DeadLetterTopic if !is_named => {
            format!("{queue} would lose its dead-letter topic")
        }
        LossKind::DeadLetterTopic => format!("{queue} would lose its dead-letter {topic}"),
        LossKind::OpenTransactions => {
            format!("open transactions would lose {} of {topic}", count("uncommitted record"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Amount::{Exactly, Unknown, UpTo};
    use super::*;
    use LossKind::{
        JobOrder, Jobs, KeyOrder, Records, ScheduledJobs, SkippedJobs, StaleValues, Unread,
    };

    /// A log of 100 records, a queue that has finished 40, and a group that has read 70.
    fn state() -> PartitionState {
        let offsets = (0..=100).chain([u64::MAX]);
        let records_from = offsets.map(|offset| (offset, 100_u64.saturating_sub(offset))).collect();
        PartitionState {
            log: Some(LogState { records_from, unstable: 100..100 }),
            queues: vec![QueueState {
                name: "q".into(),
                is_ordered: false,
                backlog: Some((40, 60)),
                parked: Exactly(0),
                has_dead: false,
                scheduled: JobsAtRisk::default(),
            }],
            groups: Some([("g".into(), 70)].into()),
            may_have_keys: true,
        }
    }

    fn with(change: impl FnOnce(&mut PartitionState, &mut QueueState)) -> PartitionState {
        let mut state = state();
        let mut queue = state.queues.remove(0);
        change(&mut state, &mut queue);
        state.queues.push(queue);
        state
    }

    #[test]
    fn each_effect_has_its_losses() {
        let (all, removal) = (u64::MAX, Effect::Removal);
        let moves = Effect::KeysMove { is_compacted: false };
        let expiry = Effect::Expiry;
        let rows = [
            (removal.clone(), 0, state(), vec![]),
            (removal.clone(), 40, state(), vec![(Records, Exactly(40))]),
            (removal.clone(), 41, state(), vec![(Records, Exactly(41)), (Jobs, Exactly(1))]),
            (
                removal.clone(),
                all,
                state(),
                vec![(Records, Exactly(100)), (Jobs, Exactly(60)), (Unread, Exactly(30))],
            ),
            // The queue has finished records out of order.
            (
                removal.clone(),
                50,
                with(|_, queue| queue.backlog = Some((40, 3))),
                vec![(Records, Exactly(50)), (Jobs, UpTo(3))],
            ),
            (
                removal.clone(),
                50,
                with(|_, queue| queue.scheduled.jobs = 4),
                vec![(Records, Exactly(50)), (ScheduledJobs, Exactly(4)), (Jobs, Exactly(6))],
            ),
            (expiry(WaitsFor::Nobody), 50, state(), vec![(Records, UpTo(50)), (Jobs, UpTo(10))]),
            (expiry(WaitsFor::Everybody), all, state(), vec![(Records, UpTo(100))]),
            (Effect::QueueSkips("q".into()), all, state(), vec![(SkippedJobs, Exactly(60))]),
            (Effect::QueueSkips("q".into()), 10, state(), vec![]),
            (Effect::QueueSkips("other".into()), all, state(), vec![]),
            (Effect::GroupSkips("g".into()), 80, state(), vec![(Unread, Exactly(10))]),
            (Effect::GroupSkips("g".into()), 70, state(), vec![]),
            (Effect::OffsetsExpire, all, state(), vec![(Unread, UpTo(30))]),
            (moves.clone(), all, state(), vec![(KeyOrder, Exactly(100))]),
            (moves.clone(), all, with(|state, _| state.may_have_keys = false), vec![]),
            (
                moves,
                all,
                with(|_, queue| queue.is_ordered = true),
                vec![(KeyOrder, Exactly(100)), (JobOrder, Exactly(60))],
            ),
            (
                Effect::KeysMove { is_compacted: true },
                all,
                state(),
                vec![(StaleValues, Exactly(100))],
            ),
            // Records behind an open transaction are work that no reader has seen.
            (
                Effect::GroupSkips("g".into()),
                all,
                with(|state, _| state.log.as_mut().unwrap().unstable = 100..105),
                vec![(Unread, UpTo(35))],
            ),
            // A failed lookup counts as unknown, never as zero.
            (
                removal.clone(),
                all,
                with(|state, _| state.log = None),
                vec![(Records, Unknown), (Jobs, Unknown), (Unread, Unknown)],
            ),
            (
                removal.clone(),
                10,
                with(|state, queue| (state.groups, queue.backlog) = (None, None)),
                vec![(Records, Exactly(10)), (Jobs, Unknown), (Unread, Unknown)],
            ),
            (
                removal,
                10,
                with(|_, queue| queue.scheduled = JobsAtRisk::unknown()),
                vec![(Records, Exactly(10)), (ScheduledJobs, Unknown)],
            ),
        ];
        for (effect, end, state, expected) in rows {
            let found: Vec<_> = tally(&effect, end, &state)
                .into_iter()
                .map(|loss| (loss.kind, loss.amount))
                .collect();
            assert_eq!(found, expected, "{effect:?} below {end}");
        }
    }

    #[test]
    fn only_a_removal_past_the_last_stable_offset_reaches_open_transactions() {
        for (end, unstable, expected) in [
            (u64::MAX, Some(9..9), None),
            (4, Some(5..9), None),
            (5, Some(5..9), None),
            (6, Some(5..9), Some(UpTo(1))),
            (u64::MAX, Some(5..9), Some(UpTo(4))),
            (1, None, Some(Unknown)),
        ] {
            let found = tally_open_transactions(end, unstable.clone()).map(|loss| loss.amount);
            assert_eq!(found, expected, "{unstable:?} below {end}");
        }
    }

    #[test]
    fn an_accepted_change_asks_a_queue_only_if_it_can_lose_scheduled_jobs() {
        let state = with(|_, queue| (queue.is_ordered, queue.scheduled.jobs) = (true, 4));
        for (effect, expected) in [
            (Effect::Removal, true),
            (Effect::Expiry(WaitsFor::Nobody), true),
            (Effect::Expiry(WaitsFor::Queues), false),
            (Effect::Expiry(WaitsFor::Everybody), false),
            (Effect::QueueSkips("q".into()), true),
            (Effect::GroupSkips("g".into()), false),
            (Effect::KeysMove { is_compacted: true }, false),
        ] {
            assert_eq!(effect.takes_scheduled_jobs(), expected, "{effect:?}");
            let previewed = tally(&effect, u64::MAX, &state);
            assert_eq!(previewed.iter().any(|it| it.kind == ScheduledJobs), expected, "{effect:?}");
        }
        assert!(!Effect::DeadReleased("q".into()).takes_scheduled_jobs());
    }

    #[test]
    fn a_rewind_to_the_first_record_skips_nothing_even_if_the_queue_does_not_respond() {
        let (name, scheduled) = ("q".to_owned(), JobsAtRisk::default());
        let queues = vec![QueueState {
            name: name.clone(),
            is_ordered: false,
            backlog: None,
            parked: Exactly(0),
            has_dead: false,
            scheduled,
        }];
        let state = PartitionState { queues, ..PartitionState::default() };
        let effect = Effect::QueueSkips(name);
        assert_eq!(tally(&effect, 0, &state), []);
        assert_eq!(tally(&effect, 1, &state)[0].amount, Unknown);
    }

    fn impact_of(subject: u32, losses: &[(LossKind, &str, Amount)]) -> Impact {
        let tally = |(kind, reader, amount): &(LossKind, &str, Amount)| {
            let reader = Some((*reader).to_owned()).filter(|name| !name.is_empty());
            (Some("t".to_owned()), Tally { kind: *kind, reader, amount: *amount, has_dead: false })
        };
        impact(&subject, losses.iter().map(tally).collect(), |_, name| !name.starts_with("secret"))
    }

    #[test]
    fn losses_are_summed_and_hidden_readers_are_not_named() {
        let losses = [
            (Jobs, "q", Exactly(2)),
            (Jobs, "q", UpTo(3)),
            (Unread, "secret-1", Exactly(1)),
            (Unread, "secret-2", Exactly(1)),
            (Records, "", Exactly(9)),
            (Records, "", Unknown),
        ];
        let messages: Vec<_> =
            impact_of(1, &losses).losses.into_iter().map(|it| it.message).collect();
        let expected = [
            "topic t would lose an unknown number of records",
            "some group would miss 2 unread records of topic t",
            "queue q would lose up to 5 unfinished jobs of topic t",
        ];
        assert_eq!(messages, expected);
    }

    #[test]
    fn a_request_passes_only_if_its_consent_covers_the_losses() {
        let records = (Records, "", Exactly(9));
        let (unread, jobs) = ((Unread, "g", Exactly(1)), (Jobs, "q", Exactly(1)));
        let seen = impact_of(1, &[records, unread]).confirm;
        let previewed = Consent::Previewed(&seen);
        let rows = [
            (1, vec![records], Consent::None, true),
            (1, vec![unread], Consent::None, false),
            (1, vec![(Unread, "", Unknown)], Consent::None, false),
            (1, vec![unread, (SkippedJobs, "q", Exactly(1))], Consent::AsInKafka, true),
            (1, vec![jobs], Consent::AsInKafka, false),
            (1, vec![(ScheduledJobs, "q", Unknown)], Consent::AsInKafka, false),
            (1, vec![unread, jobs], Consent::All, true),
            (1, vec![(Unread, "g", Exactly(500))], previewed, true),
            (1, vec![], previewed, true),
            (1, vec![unread, jobs], previewed, false),
            (1, vec![(Unread, "other", Exactly(1))], previewed, false),
            (2, vec![], previewed, false),
            (1, vec![], Consent::Previewed(""), false),
        ];
        for (subject, losses, consent, passes) in rows {
            let result = admit(&impact_of(subject, &losses), consent);
            assert_eq!(result.is_ok(), passes, "{losses:?} with {consent:?}");
        }
    }
}
