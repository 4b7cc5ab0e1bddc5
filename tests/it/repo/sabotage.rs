//! Planted bugs exist only in builds with the `sabotage` feature. A normal server binary contains neither their
//! descriptions nor the variable that enables them; the binary that `jepsen sabotage` builds contains all of them.

use storage::sabotage::{Bug, VARIABLE};

#[test]
fn a_build_without_the_feature_has_no_planted_bug_in_it() {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_ottla")).unwrap();
    let text = String::from_utf8_lossy(&binary);
    let has = |words: &str| text.contains(words);
    assert!(has("high_watermark"), "the search finds strings in the binary");
    let asked_for = cfg!(feature = "sabotage");
    assert_eq!(has(VARIABLE), asked_for);
    for bug in Bug::ALL {
        assert_eq!(has(bug.about()), asked_for, "{}", bug.name());
    }
}
