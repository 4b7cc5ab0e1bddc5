//! Compares the state or a range of records, and records the result.

use super::calls::{GetContents, GetStateDigest, StateDigest};
use super::replica::CATCHING_UP;
use super::session::{RETRY_PAUSE, Session};
use super::sides::{Reply, difference};
use crate::census::difference_view;
use raft::{Difference, Index, Member, Subject};
use server_core::partition::{Contents, Digest};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The number of digests in one scan, which then reads about 32 MiB.
const STEPS_MAX: usize = 8;

/// The result of comparing a prefix of a range.
#[derive(Default)]
pub(super) struct Scan {
    /// The end of the prefix.
    pub(super) end: u64,
    /// The digest of the compared records, taken from the replica with the most where they differ.
    pub(super) digest: Digest,
    pub(super) differences: Vec<Difference>,
}

/// The digests of all remaining replicas for the same offsets.
struct Step {
    offsets: Range<u64>,
    /// Empty if a replica has released the offsets.
    replies: Vec<Reply>,
}

impl Step {
    fn differs(&self) -> bool {
        self.replies.windows(2).any(|pair| matches!(pair, [(_, a), (_, b)] if a != b))
    }
}

impl Session<'_> {
    /// Compares the replicated state. All replicas must take its digest at the same entry, so on a
    /// busy log that entry has to lie a little in the future.
    pub(super) async fn compare_state(&mut self) -> Option<Difference> {
        let log = self.group.log();
        let log_end = || log.state().last.map_or(0, |last| last.index.get());
        let retry_until = Instant::now() + self.effort.patience;
        let mut lead = 0;
        let mut best: Vec<Reply> = Vec::new();
        loop {
            let end = log_end();
            let at = Index::new(end + lead);
            let replies = self.call_all(|replica| GetStateDigest { replica, at }).await;
            let digests: Vec<Reply> = replies.iter().filter_map(state_reply).collect();
            let is_complete = digests.len() == replies.len();
            if is_complete || digests.len() > best.len() {
                best = digests;
            }
            if is_complete || Instant::now() >= retry_until {
                break;
            }
            let was_passed = replies.iter().any(|(_, reply)| *reply == StateDigest::Passed);
            lead = if was_passed { 2 * log_end().saturating_sub(end).max(1) } else { 0 };
            sleep(RETRY_PAUSE).await;
        }
        let compared: Vec<Member> = best.iter().map(|(member, _)| *member).collect();
        for member in self.members.iter().filter(|member| !compared.contains(member)) {
            self.unchecked.insert(member.node, CATCHING_UP.to_owned());
        }
        let found = difference(Subject::State, &best, &self.voters);
        self.record(&Subject::State, &compared, found.as_slice()).await;
        found
    }

    /// Returns the offset below which records can be compared, which is 0 in a log of commands.
    pub(super) fn stable_end(&self) -> u64 {
        let watermark = self.group.watermark();
        let state = self.repairs.replicas.replicated(self.group.id());
        state.map_or(0, |state| state.transactions.last_stable_offset(&watermark))
    }

    /// Compares the records at the start of `offsets`, which must end at or below the stable end.
    pub(super) async fn scan(&mut self, offsets: Range<u64>) -> Scan {
        let mut scan = Scan { end: offsets.start, ..Scan::default() };
        for _ in 0..STEPS_MAX {
            if scan.end >= offsets.end {
                break;
            }
            let started_at = Instant::now();
            let step = self.step(scan.end..offsets.end).await;
            if step.differs() {
                let mut found = Box::pin(self.narrow(step.offsets.clone())).await;
                if self.members.len() < step.replies.len() {
                    // A replica dropped out while the range was narrowed. Use the original replies,
                    // so that its failure does not hide the difference.
                    found = difference(
                        Subject::Records(step.offsets.clone()),
                        &step.replies,
                        &self.voters,
                    );
                }
                // Compaction or a trim may have removed the difference. Compare the range again
                // then.
                let Some(found) = found else { continue };
                append_difference(&mut scan.differences, found);
            } else if step.replies.iter().any(|(_, digest)| digest.is_none()) {
                let reason = format!("it has lost the offsets below {}", step.offsets.end);
                self.unchecked.extend(self.members.iter().map(|it| (it.node, reason.clone())));
            }
            let digests = step.replies.iter().filter_map(|(_, digest)| *digest);
            let digest = digests.max_by_key(|digest| digest.records).unwrap_or_default();
            if step.replies.len() > 1 {
                self.repairs
                    .comparisons
                    .compared_records
                    .fetch_add(digest.records, Ordering::Relaxed);
            }
            self.has_skipped |= step.replies.is_empty();
            scan.digest += digest;
            scan.end = step.offsets.end;
            let micros = digest.bytes.saturating_mul(1_000_000) / self.effort.bytes_per_second;
            sleep_until(started_at + Duration::from_micros(micros)).await;
        }
        let subject = Subject::Records(offsets.start..scan.end);
        self.record(&subject, &self.members, &scan.differences).await;
        scan
    }

    /// Compares all of `offsets`. Returns their digest, or `None` at the first difference.
    pub(super) async fn verify(&mut self, offsets: Range<u64>) -> Option<Digest> {
        let mut digest = Digest::default();
        let mut next = offsets.start;
        while next < offsets.end {
            let scan = self.scan(next..offsets.end).await;
            if !scan.differences.is_empty() || scan.end == next {
                return None;
            }
            digest += scan.digest;
            next = scan.end;
        }
        self.record(&Subject::Records(offsets), &self.members, &[]).await;
        Some(digest)
    }

    /// Collects the digests of the longest prefix of `offsets` that every replica reads in one
    /// call.
    async fn step(&mut self, mut offsets: Range<u64>) -> Step {
        let Some(state) = self.repairs.replicas.replicated(self.group.id()) else {
            let reason = || "the leader has closed its replica".to_owned();
            self.unchecked.extend(self.members.drain(..).map(|member| (member.node, reason())));
            return Step { offsets, replies: Vec::new() };
        };
        let _same_goal = state.goal_lock.read().await;
        // Make the replicas apply the whole log. The state machine runs ahead of the watermark, so
        // the watermark may not cover the entries that moved the stable end and the goal.
        let applied = self.group.log().state().last.map(|last| last.index);
        let goal = state.compactions.snapshot().goal();
        loop {
            let call = |replica| GetContents { replica, applied, goal, offsets: offsets.clone() };
            match align(&offsets, &self.call_all(call).await) {
                Ok(step) => return step,
                Err(end) => offsets.end = end,
            }
        }
    }

    /// Finds the first and the last differing offset by bisection. Returns the difference only if
    /// the replicas confirm it in another reading.
    async fn narrow(&mut self, offsets: Range<u64>) -> Option<Difference> {
        let mut first = offsets.clone();
        while first.end - first.start > 1 {
            let middle = first.start.midpoint(first.end);
            if self.agrees(first.start..middle).await {
                first.start = middle;
            } else {
                first.end = middle;
            }
        }
        let mut last = first.start..offsets.end;
        while last.end - last.start > 1 {
            let middle = last.start.midpoint(last.end);
            if self.agrees(middle..last.end).await {
                last.end = middle;
            } else {
                last.start = middle;
            }
        }
        let step = self.step(first.start..last.end).await;
        difference(Subject::Records(step.offsets), &step.replies, &self.voters)
    }

    async fn agrees(&mut self, offsets: Range<u64>) -> bool {
        let step = self.step(offsets.clone()).await;
        step.offsets == offsets && !step.differs()
    }

    async fn record(&self, subject: &Subject, compared: &[Member], found: &[Difference]) {
        let known = self.group.differences().found;
        if !self.group.edit_differences(|it| it.record(subject, compared, found)) {
            return;
        }
        if let Some(new) = found.iter().find(|difference| !known.contains(difference)) {
            self.repairs.comparisons.differences_found.fetch_add(1, Ordering::Relaxed);
            let name = self.group.name();
            tracing::error!(group = %self.group.id(), "replicas differ: {name}: {}", difference_view(new));
        }
        self.repairs.publish_differences(self.group, &self.members).await;
    }
}

fn state_reply((member, reply): &(Member, StateDigest)) -> Option<Reply> {
    let StateDigest::Digest(hash) = *reply else { return None };
    Some((*member, Some(Digest { hash, ..Digest::default() })))
}

/// Combines the replies for `offsets`, or returns the lower end for which they must be requested
/// again.
fn align(offsets: &Range<u64>, contents: &[(Member, Contents)]) -> Result<Step, u64> {
    let end_of = |contents: Contents| contents.end().clamp(offsets.start + 1, offsets.end);
    let mut replies = Vec::new();
    for (member, contents) in contents {
        match *contents {
            Contents::Records { digest, .. } => replies.push((*member, Some(digest))),
            Contents::Missing { .. } => replies.push((*member, None)),
            Contents::Released { .. } => {
                return Ok(Step { offsets: offsets.start..end_of(*contents), replies: Vec::new() });
            }
        }
    }
    let end = contents.iter().map(|(_, it)| end_of(*it)).min().unwrap_or(offsets.end);
    if contents.iter().any(|(_, it)| end_of(*it) != end) {
        return Err(end);
    }
    Ok(Step { offsets: offsets.start..end, replies })
}

/// Adds a difference, and joins it with the previous one if that ends where it begins.
fn append_difference(differences: &mut Vec<Difference>, next: Difference) {
    if let Some(previous) = differences.last_mut()
        && let (Subject::Records(before), Subject::Records(after)) =
            (&previous.subject, &next.subject)
        && before.end == after.start
        && previous.absorb(&next)
    {
        return;
    }
    differences.push(next);
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::NodeId;

    #[test]
    fn digests_are_compared_only_over_the_same_offsets() {
        let records =
            |end, hash| Contents::Records { end, digest: Digest { hash, ..Digest::default() } };
        for (contents, expected) in [
            ([records(50, 1), records(50, 1)], Ok((50, false))),
            ([records(50, 1), records(50, 2)], Ok((50, true))),
            ([records(50, 1), records(40, 2)], Err(40)),
            ([records(50, 1), Contents::Missing { end: 90 }], Err(50)),
            ([records(50, 0), Contents::Missing { end: 50 }], Ok((50, true))),
            ([records(50, 1), Contents::Released { end: 70 }], Ok((70, false))),
            // The step advances by at least one offset, even if a reply is faulty.
            ([records(0, 1), records(500, 1)], Err(11)),
        ] {
            let replies: Vec<_> = (1..).map(NodeId).map(Member::initial).zip(contents).collect();
            let step = align(&(10..100), &replies).map(|step| (step.offsets.end, step.differs()));
            assert_eq!(step, expected, "{contents:?}");
        }
    }
}
