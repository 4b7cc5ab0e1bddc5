//! State Machine Safety (Raft, figure 3 and §5.4.3): committed entries never change. Any prefix
//! that was read once is a prefix of every later read, on any replica.

/// Checks that the values read `earlier` are a prefix of those read `later`.
pub fn check(earlier: &[String], later: &[String]) {
    assert!(
        later.starts_with(earlier),
        "committed values changed: {} values before, {} after",
        earlier.len(),
        later.len()
    );
}
