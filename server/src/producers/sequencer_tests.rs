//! Tests of claims: which batches wait, and the state left by each outcome of a proposal.

use super::*;
use futures::FutureExt;
use storage::Index;

const T1: Term = Term::new(1);
const T2: Term = Term::new(2);
const AT: Offset = Offset::new(40);

fn batch(number: i32) -> Sequenced {
    Sequenced { producer_id: 7, epoch: 0, first: number, last: number }
}

fn claim(ledger: &Arc<Ledger>, term: Term, number: i32) -> Claimed {
    ledger.claim(term, &batch(number), Patience::Over)
}

fn mine(ledger: &Arc<Ledger>, term: Term, number: i32) -> Arc<Claim> {
    match claim(ledger, term, number) {
        Claimed::Mine(claim) => claim,
        other @ (Claimed::Duplicate(_)
        | Claimed::Twin(_)
        | Claimed::After(_)
        | Claimed::Early(_)
        | Claimed::Refused(_)
        | Claimed::Deposed) => panic!("{} instead of a claim", name(&other)),
    }
}

fn name(claimed: &Claimed) -> String {
    match claimed {
        Claimed::Mine(_) => "mine".into(),
        Claimed::Duplicate(at) => format!("duplicate of {at}"),
        Claimed::Twin(_) => "twin".into(),
        Claimed::After(_) => "after".into(),
        Claimed::Early(_) => "early".into(),
        Claimed::Refused(why) => format!("refused: {why}"),
        Claimed::Deposed => "deposed".into(),
    }
}

fn change(claimed: Claimed) -> Change {
    match claimed {
        Claimed::Twin(change) | Claimed::After(change) | Claimed::Early(change) => change,
        other @ (Claimed::Mine(_)
        | Claimed::Duplicate(_)
        | Claimed::Refused(_)
        | Claimed::Deposed) => panic!("{} does not wait", name(&other)),
    }
}

fn place(claim: &Claim) {
    claim.submitted();
    claim.placed(AT);
}

fn apply(ledger: &Ledger, term: Term, number: i32) {
    ledger.applied(Position::new(term, Index::new(9)), &batch(number), AT);
}

fn is_woken(change: &mut Change) -> bool {
    change.heard().now_or_never().is_some()
}

#[test]
fn the_next_batch_proceeds_once_the_previous_one_has_a_log_position() {
    let ledger = Arc::default();
    let first = mine(&ledger, T1, 0);
    let mut waits = change(claim(&ledger, T1, 1));
    first.submitted();
    assert!(!is_woken(&mut waits), "a submitted batch is not placed yet");
    first.placed(AT);
    assert!(is_woken(&mut waits));
    let second = mine(&ledger, T1, 1);
    assert_eq!(name(&claim(&ledger, T1, 2)), "after");
    place(&second);
    mine(&ledger, T1, 2);
}

#[test]
fn an_in_flight_batch_is_not_claimed_again_until_its_outcome_is_known() {
    let ledger = Arc::default();
    let first = mine(&ledger, T1, 0);
    assert_eq!(name(&claim(&ledger, T1, 0)), "twin");
    place(&first);
    let mut waits = change(claim(&ledger, T1, 0));
    // The proposer is gone and openraft has finished, but the batch is in the local log.
    drop(first);
    assert!(!is_woken(&mut waits));
    assert_eq!(name(&claim(&ledger, T1, 0)), "twin");
    apply(&ledger, T1, 0);
    assert!(is_woken(&mut waits));
    assert_eq!(name(&claim(&ledger, T1, 0)), "duplicate of 40");
}

#[test]
fn a_batch_that_never_reached_the_log_can_be_claimed_again() {
    let ledger = Arc::default();
    let first = mine(&ledger, T1, 0);
    let mut twin = change(claim(&ledger, T1, 0));
    drop(first);
    assert!(is_woken(&mut twin));
    mine(&ledger, T1, 0);
}

#[test]
fn a_submitted_batch_with_an_unknown_outcome_stays_claimed() {
    let ledger = Arc::default();
    let first = mine(&ledger, T1, 0);
    first.submitted();
    drop(first);
    assert_eq!(name(&claim(&ledger, T1, 0)), "twin");
    assert_eq!(name(&claim(&ledger, T1, 1)), "after");
}

#[test]
fn a_new_term_drops_in_flight_batches_and_wakes_waiters() {
    let ledger = Arc::default();
    let first = mine(&ledger, T1, 0);
    place(&first);
    let mut twin = change(claim(&ledger, T1, 0));
    let again = mine(&ledger, T2, 0);
    assert!(is_woken(&mut twin));
    assert_eq!(name(&claim(&ledger, T1, 0)), "deposed");
    // Dropping the old claim does not release the new one.
    drop(first);
    assert_eq!(name(&claim(&ledger, T2, 0)), "twin");
    drop(again);
}

#[test]
fn a_committed_batch_of_another_leader_ends_our_term() {
    let ledger = Arc::default();
    place(&mine(&ledger, T1, 0));
    apply(&ledger, T2, 5);
    assert_eq!(name(&claim(&ledger, T1, 6)), "deposed");
    assert_eq!(name(&claim(&ledger, T2, 5)), "duplicate of 40");
    mine(&ledger, T2, 6);
}

#[test]
fn an_out_of_order_batch_waits_until_its_timeout() {
    let ledger: Arc<Ledger> = Arc::default();
    let early = |number| ledger.claim(T1, &batch(number), Patience::Left);
    // An unknown producer may start at any sequence number, but its first batch may still arrive.
    let mut second = change(early(1));
    let first = mine(&ledger, T1, 0);
    assert!(!is_woken(&mut second), "a claim alone wakes no waiter");
    place(&first);
    assert!(is_woken(&mut second));
    let mut third = change(early(2));
    place(&mine(&ledger, T1, 1));
    assert!(is_woken(&mut third));
    let gap = ledger.claim(T1, &batch(3), Patience::Over);
    assert_eq!(name(&gap), "refused: expected sequence 2 from this producer");
}

#[test]
fn dropped_claims_and_waiters_leave_no_pending_state() {
    let ledger: Arc<Ledger> = Arc::default();
    drop(change(ledger.claim(T1, &batch(3), Patience::Left)));
    drop(mine(&ledger, T1, 0));
    let first = mine(&ledger, T1, 0);
    drop(change(claim(&ledger, T1, 1)));
    assert_eq!(ledger.lock().pending[&ProducerId::new(7).unwrap()].waiting.len(), 0);
    place(&first);
    apply(&ledger, T1, 0);
    assert!(ledger.lock().pending.is_empty());
}

#[test]
fn a_gap_is_not_rejected_while_an_earlier_batch_waits_for_the_log() {
    let ledger = Arc::new(Ledger::default());
    let first = mine(&ledger, T1, 0);
    assert_eq!(name(&claim(&ledger, T1, 1)), "after");
    assert_eq!(name(&claim(&ledger, T1, 2)), "after");
    place(&first);
    assert_eq!(name(&claim(&ledger, T1, 2)), "refused: expected sequence 1 from this producer");
}

#[tokio::test(start_paused = true)]
async fn a_new_producer_starts_at_zero_only_shortly_after_a_leader_change() {
    let ledger = Arc::new(Ledger::default());
    let other = Sequenced { producer_id: 8, ..batch(5) };
    assert!(!ledger.may_overtake_first_batch(T1, &other), "there was no previous leader");
    apply(&ledger, T1, 0);

    assert!(ledger.may_overtake_first_batch(T2, &other));
    assert!(!ledger.may_overtake_first_batch(T2, &Sequenced { first: 0, ..other }));
    assert!(!ledger.may_overtake_first_batch(T2, &batch(1)), "this producer has state");

    tokio::time::advance(FIRST_BATCH_TIMEOUT).await;
    assert!(!ledger.may_overtake_first_batch(T2, &other));
}
