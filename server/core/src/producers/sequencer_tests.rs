//! Tests of claims: which batches wait, and the state left by each outcome of a proposal.

use super::*;
use futures::FutureExt;
use storage::Index;

const T1: Term = Term::new(1);
const T2: Term = Term::new(2);
const OFFSET: Offset = Offset::new(40);

fn batch(sequence: i32) -> Sequenced {
    Sequenced { producer_id: 7, epoch: 0, first: sequence, last: sequence }
}

fn claim(manager: &Arc<ProducerStateManager>, term: Term, sequence: i32) -> ClaimResult {
    manager.claim(term, &batch(sequence), GapWait::Over)
}

fn granted(manager: &Arc<ProducerStateManager>, term: Term, sequence: i32) -> Arc<Claim> {
    match claim(manager, term, sequence) {
        ClaimResult::Mine(claim) => claim,
        other @ (ClaimResult::Duplicate(_)
        | ClaimResult::Twin(_)
        | ClaimResult::After(_)
        | ClaimResult::Early(_)
        | ClaimResult::Refused(_)
        | ClaimResult::Unchecked
        | ClaimResult::Deposed) => panic!("{} instead of a claim", describe(&other)),
    }
}

fn describe(claimed: &ClaimResult) -> String {
    match claimed {
        ClaimResult::Mine(_) => "mine".into(),
        ClaimResult::Duplicate(offset) => format!("duplicate of {offset}"),
        ClaimResult::Twin(_) => "twin".into(),
        ClaimResult::After(_) => "after".into(),
        ClaimResult::Early(_) => "early".into(),
        ClaimResult::Refused(reason) => format!("refused: {reason}"),
        ClaimResult::Unchecked => "unchecked".into(),
        ClaimResult::Deposed => "deposed".into(),
    }
}

fn waiter_of(claimed: ClaimResult) -> ProducerChange {
    match claimed {
        ClaimResult::Twin(change) | ClaimResult::After(change) | ClaimResult::Early(change) => {
            change
        }
        other @ (ClaimResult::Mine(_)
        | ClaimResult::Duplicate(_)
        | ClaimResult::Refused(_)
        | ClaimResult::Unchecked
        | ClaimResult::Deposed) => panic!("{} does not wait", describe(&other)),
    }
}

fn submit_and_place(claim: &Claim) {
    claim.submitted();
    claim.placed(OFFSET);
}

fn apply(manager: &ProducerStateManager, term: Term, sequence: i32) {
    manager.applied(Position::new(term, Index::new(9)), &batch(sequence), OFFSET);
}

fn is_woken(change: &mut ProducerChange) -> bool {
    change.changed().now_or_never().is_some()
}

#[test]
fn the_next_batch_proceeds_once_the_previous_one_has_a_log_position() {
    let manager = Arc::default();
    let first = granted(&manager, T1, 0);
    let mut waiter = waiter_of(claim(&manager, T1, 1));
    first.submitted();
    assert!(!is_woken(&mut waiter), "a submitted batch is not placed yet");
    first.placed(OFFSET);
    assert!(is_woken(&mut waiter));
    let second = granted(&manager, T1, 1);
    assert_eq!(describe(&claim(&manager, T1, 2)), "after");
    submit_and_place(&second);
    granted(&manager, T1, 2);
}

#[test]
fn queued_batches_follow_each_other_and_are_all_released_by_a_rejection() {
    let manager = Arc::default();
    let claims = [0, 1, 2].map(|sequence| {
        let claim = granted(&manager, T1, sequence);
        claim.queued();
        claim
    });
    drop(claims);
    assert!(manager.lock().pending.is_empty());
    granted(&manager, T1, 0);
}

#[test]
fn an_in_flight_batch_is_not_claimed_again_until_its_outcome_is_known() {
    let manager = Arc::default();
    let first = granted(&manager, T1, 0);
    assert_eq!(describe(&claim(&manager, T1, 0)), "twin");
    submit_and_place(&first);
    let mut waiter = waiter_of(claim(&manager, T1, 0));
    // The proposer is gone and openraft has finished, but the batch is in the local log.
    drop(first);
    assert!(!is_woken(&mut waiter));
    assert_eq!(describe(&claim(&manager, T1, 0)), "twin");
    apply(&manager, T1, 0);
    assert!(is_woken(&mut waiter));
    assert_eq!(describe(&claim(&manager, T1, 0)), "duplicate of 40");
}

#[test]
fn a_batch_that_never_reached_the_log_can_be_claimed_again() {
    let manager = Arc::default();
    let first = granted(&manager, T1, 0);
    let mut twin = waiter_of(claim(&manager, T1, 0));
    drop(first);
    assert!(is_woken(&mut twin));
    granted(&manager, T1, 0);
}

#[test]
fn a_submitted_batch_with_an_unknown_outcome_stays_claimed() {
    let manager = Arc::default();
    let first = granted(&manager, T1, 0);
    first.submitted();
    drop(first);
    assert_eq!(describe(&claim(&manager, T1, 0)), "twin");
    assert_eq!(describe(&claim(&manager, T1, 1)), "after");
}

#[test]
fn a_new_term_drops_in_flight_batches_and_wakes_waiters() {
    let manager = Arc::default();
    let first = granted(&manager, T1, 0);
    submit_and_place(&first);
    let mut twin = waiter_of(claim(&manager, T1, 0));
    let retry = granted(&manager, T2, 0);
    assert!(is_woken(&mut twin));
    assert_eq!(describe(&claim(&manager, T1, 0)), "deposed");
    // Dropping the old claim does not release the new one.
    drop(first);
    assert_eq!(describe(&claim(&manager, T2, 0)), "twin");
    drop(retry);
}

#[test]
fn a_committed_batch_of_another_leader_ends_our_term() {
    let manager = Arc::default();
    submit_and_place(&granted(&manager, T1, 0));
    apply(&manager, T2, 5);
    assert_eq!(describe(&claim(&manager, T1, 6)), "deposed");
    assert_eq!(describe(&claim(&manager, T2, 5)), "duplicate of 40");
    granted(&manager, T2, 6);
}

#[test]
fn an_out_of_order_batch_waits_until_its_timeout() {
    let manager: Arc<ProducerStateManager> = Arc::default();
    let early = |sequence| manager.claim(T1, &batch(sequence), GapWait::Left);
    // An unknown producer may start at any sequence number, but its first batch may still arrive.
    let mut second = waiter_of(early(1));
    let first = granted(&manager, T1, 0);
    assert!(!is_woken(&mut second), "a claim alone wakes no waiter");
    submit_and_place(&first);
    assert!(is_woken(&mut second));
    let mut third = waiter_of(early(2));
    submit_and_place(&granted(&manager, T1, 1));
    assert!(is_woken(&mut third));
    let gap = manager.claim(T1, &batch(3), GapWait::Over);
    assert_eq!(describe(&gap), "refused: expected sequence 2 from this producer");
}

#[test]
fn dropped_claims_and_waiters_leave_no_pending_state() {
    let manager: Arc<ProducerStateManager> = Arc::default();
    drop(waiter_of(manager.claim(T1, &batch(3), GapWait::Left)));
    drop(granted(&manager, T1, 0));
    let first = granted(&manager, T1, 0);
    drop(waiter_of(claim(&manager, T1, 1)));
    assert_eq!(manager.lock().pending[&ProducerId::new(7).unwrap()].waiters.len(), 0);
    submit_and_place(&first);
    apply(&manager, T1, 0);
    assert!(manager.lock().pending.is_empty());
}

#[test]
fn a_gap_is_not_rejected_while_an_earlier_batch_waits_for_the_log() {
    let manager = Arc::new(ProducerStateManager::default());
    let first = granted(&manager, T1, 0);
    assert_eq!(describe(&claim(&manager, T1, 1)), "after");
    assert_eq!(describe(&claim(&manager, T1, 2)), "after");
    submit_and_place(&first);
    assert_eq!(
        describe(&claim(&manager, T1, 2)),
        "refused: expected sequence 1 from this producer"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_producer_starts_at_zero_only_shortly_after_a_leader_change() {
    let manager = Arc::new(ProducerStateManager::default());
    let other = Sequenced { producer_id: 8, ..batch(5) };
    let elected_at = Instant::now();
    assert!(
        !manager.may_overtake_first_batch(T1, elected_at, &other),
        "there was no previous leader"
    );
    apply(&manager, T1, 0);

    assert!(manager.may_overtake_first_batch(T2, elected_at, &other));
    assert!(!manager.may_overtake_first_batch(T2, elected_at, &Sequenced { first: 0, ..other }));
    assert!(
        !manager.may_overtake_first_batch(T2, elected_at, &batch(1)),
        "this producer has state"
    );

    tokio::time::advance(OVERTAKEN_BATCH_TIMEOUT).await;
    assert!(!manager.may_overtake_first_batch(T2, elected_at, &other));
}

#[tokio::test(start_paused = true)]
async fn a_gap_may_be_filled_for_a_while_after_a_release_or_a_leader_change() {
    let manager = Arc::new(ProducerStateManager::default());
    let claim = manager.claim(T1, &batch(0), GapWait::Over);
    let elected_at = Instant::now();
    assert!(!manager.may_fill_gap(elected_at));
    drop(claim);
    assert!(manager.may_fill_gap(elected_at));
    tokio::time::advance(OVERTAKEN_BATCH_TIMEOUT).await;
    assert!(!manager.may_fill_gap(elected_at));
    let _claim = manager.claim(T2, &batch(0), GapWait::Over);
    assert!(!manager.may_fill_gap(elected_at), "the time counts from the election");
    let elected_at = Instant::now();
    assert!(manager.may_fill_gap(elected_at));

    let mut table = Table::default();
    table.apply(&batch(0), Offset::ZERO);
    let new_replica = Arc::new(ProducerStateManager::default());
    new_replica.restore(table);
    assert!(matches!(new_replica.claim(T2, &batch(2), GapWait::Over), ClaimResult::Refused(_)));
    assert!(new_replica.may_fill_gap(elected_at));
}
