//! The steps of a history, grouped by the record that they concern.

use std::collections::{BTreeMap, BTreeSet};

use protocol::api::ReceiptStatus;

use crate::check::anomaly::{Evidence, Findings, Name};
use crate::history::queue::{Action, Delivery, FinalState, Position, QueueNote, QueueStep};
use crate::index::Index;

/// The name of the harness's clock fault, and the size of its jump.
const CLOCK_JUMP: (&str, u64) = ("clock-jump", 3_600_000);

/// A delivery, which the leader made between two events.
#[derive(Clone, Copy)]
pub(super) struct Received<'a> {
    pub(super) began: u32,
    pub(super) ended: u32,
    pub(super) delivery: &'a Delivery,
}

/// A request to settle a delivery, or its result.
struct Decision<'a> {
    event: u32,
    action: Action,
    delivery: &'a Delivery,
    /// The result, or `None` for the request.
    status: Option<ReceiptStatus>,
}

/// Everything that the clients know about one offset.
#[derive(Default)]
pub(super) struct Record<'a> {
    /// The event that acknowledged its append.
    pub(super) produced: Option<u32>,
    /// The jobs that were seen at the offset.
    pub(super) jobs: BTreeSet<u64>,
    /// The deliveries, in the order of their responses.
    pub(super) received: Vec<Received<'a>>,
    /// The wall-clock time by which a worker had first received it.
    pub(super) arrived_ms: Option<i64>,
    /// The deliveries that a worker has tried to release without counting them.
    pub(super) uncounted: BTreeSet<&'a Delivery>,
    /// The event from which a redrive may have taken effect.
    pub(super) redriven_from: Option<u32>,
    /// The number of redrives that found it dead.
    pub(super) redrives: u64,
    /// Whether a cancellation was requested and not refused.
    pub(super) may_be_cancelled: bool,
    /// The event that confirmed its cancellation.
    pub(super) cancelled: Option<u32>,
    decisions: Vec<Decision<'a>>,
}

impl Record<'_> {
    /// Returns whether a redrive may have started a new series of deliveries before an event.
    pub(super) fn may_be_redriven_at(&self, event: u32) -> bool {
        self.redriven_from.is_some_and(|from| from < event)
    }

    fn events(&self, action: Action, status: Option<ReceiptStatus>) -> Vec<(u32, &Delivery)> {
        let matching =
            self.decisions.iter().filter(|it| (it.action, it.status) == (action, status));
        matching.map(|it| (it.event, it.delivery)).collect()
    }

    pub(super) fn requests(&self, action: Action) -> Vec<(u32, &Delivery)> {
        self.events(action, None)
    }

    pub(super) fn confirmations(&self, action: Action) -> Vec<(u32, &Delivery)> {
        self.events(action, Some(ReceiptStatus::Ok))
    }

    /// Returns the event from which `action` has certainly taken effect.
    pub(super) fn certain_from(&self, action: Action) -> Option<u32> {
        self.confirmations(action).first().map(|(event, _)| *event)
    }

    /// Returns the event from which `action` may have taken effect, unless every request for it was
    /// refused.
    pub(super) fn possible_from(&self, action: Action) -> Option<u32> {
        let requests = self.requests(action);
        let refusals = self.events(action, Some(ReceiptStatus::LockLost)).len();
        requests.first().map(|(event, _)| *event).filter(|_| requests.len() > refusals)
    }
}

/// The records of a history up to some event.
#[derive(Default)]
pub(super) struct Records<'a> {
    pub(super) all: BTreeMap<Position, Record<'a>>,
    /// The final state, if it is the last step.
    pub(super) end: Option<(u32, &'a FinalState)>,
    trims: Vec<(u32, Position)>,
    /// The delivery times of the scheduled jobs.
    schedule: BTreeMap<u64, i64>,
}

impl<'a> Records<'a> {
    pub(super) fn extend(&mut self, steps: &'a [(u32, QueueStep)]) {
        let mut receives = BTreeMap::new();
        for &(event, ref step) in steps {
            self.end = None;
            match step {
                QueueStep::Produced(jobs) => {
                    for (job, at) in jobs {
                        self.with_job(*at, *job).produced = Some(event);
                    }
                }
                QueueStep::Receiving(worker) => {
                    receives.insert(*worker, event);
                }
                QueueStep::Received(worker, deliveries) => {
                    let began = receives.remove(worker).unwrap_or(0);
                    for delivery in deliveries {
                        let entry = Received { began, ended: event, delivery };
                        self.with_job(delivery.at, delivery.job).received.push(entry);
                    }
                }
                QueueStep::Settling(action, delivery) => {
                    self.add(Decision { event, action: *action, delivery, status: None });
                }
                QueueStep::Settled(action, delivery, status) => {
                    self.add(Decision { event, action: *action, delivery, status: Some(*status) });
                }
                QueueStep::Trimming(end) => self.trims.push((event, *end)),
                QueueStep::ClockShifted(_) => {}
                QueueStep::Final(state) => {
                    self.end = Some((event, state));
                    for letter in &state.dead_letters {
                        self.all.entry(letter.at).or_default().jobs.extend(letter.job);
                    }
                }
            }
        }
    }

    pub(super) fn add_note(&mut self, event: u32, note: &'a QueueNote) {
        match note {
            QueueNote::Scheduling { job, due_ms } => {
                self.schedule.insert(*job, *due_ms);
            }
            QueueNote::Arrived { records, wall_ms } => {
                for at in records {
                    self.all.entry(*at).or_default().arrived_ms.get_or_insert(*wall_ms);
                }
            }
            QueueNote::Uncounting(delivery) => {
                self.all.entry(delivery.at).or_default().uncounted.insert(delivery);
            }
            QueueNote::Redriving(at) => {
                self.all.entry(*at).or_default().redriven_from.get_or_insert(event);
            }
            QueueNote::Redriven(at) => self.all.entry(*at).or_default().redrives += 1,
            QueueNote::Cancelling(at) => self.all.entry(*at).or_default().may_be_cancelled = true,
            QueueNote::Cancelled(at) => self.all.entry(*at).or_default().cancelled = Some(event),
            QueueNote::NotCancelled(at) => {
                self.all.entry(*at).or_default().may_be_cancelled = false;
            }
        }
    }

    /// Returns the delivery time of a record, if it has one.
    pub(super) fn due_ms(&self, record: &Record<'_>) -> Option<i64> {
        self.schedule.get(record.jobs.first()?).copied()
    }

    fn with_job(&mut self, at: Position, job: u64) -> &mut Record<'a> {
        let record = self.all.entry(at).or_default();
        record.jobs.insert(job);
        record
    }

    fn add(&mut self, decision: Decision<'a>) {
        self.all.entry(decision.delivery.at).or_default().decisions.push(decision);
    }

    /// Returns the event from which a trim may have removed a record.
    pub(super) fn trimmed_from(&self, at: Position) -> Option<u32> {
        let covers = |end: Position| end.partition == at.partition && end.offset > at.offset;
        self.trims.iter().find(|(_, end)| covers(*end)).map(|(event, _)| *event)
    }
}

/// The state that the checks share.
pub(super) struct Checker<'a> {
    index: &'a Index,
    /// The largest shift of a wall clock during the history.
    pub(super) clock_shift_ms: u64,
    /// The event up to which all wall clocks agreed.
    pub(super) clocks_agree_until: u32,
    pub(super) findings: Findings,
}

impl<'a> Checker<'a> {
    pub(super) fn new(index: &'a Index) -> Self {
        let simulated = index.queue_steps().iter().filter_map(|(_, step)| {
            if let QueueStep::ClockShifted(ms) = step { Some(*ms) } else { None }
        });
        let simulated_ms = simulated.max().unwrap_or(0);
        let jump = index.faults.iter().find(|(_, _, fault)| fault.name == CLOCK_JUMP.0);
        let clock_shift_ms = simulated_ms.max(jump.map_or(0, |_| CLOCK_JUMP.1));
        // The simulation does not record when it shifted a clock, so distrust the clocks from the
        // start.
        let clocks_agree_until =
            if simulated_ms > 0 { 0 } else { jump.map_or(u32::MAX, |(event, ..)| *event) };
        Self { index, clock_shift_ms, clocks_agree_until, findings: Findings::default() }
    }

    pub(super) fn report(&mut self, name: Name, events: &[Option<u32>], what: String) {
        self.findings.add(self.index, name, None, &Evidence::events(events), || what);
    }
}
