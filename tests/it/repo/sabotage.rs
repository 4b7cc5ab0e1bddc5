//! Planted bugs exist only in builds with the `sabotage` feature. A normal server binary contains
//! neither their descriptions nor the variable that enables them; the binary that `jepsen sabotage`
//! builds contains all of them.

use storage::sabotage::{Bug, VARIABLE};

#[test]
fn the_binary_contains_planted_bugs_only_with_the_sabotage_feature() {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_ottla")).unwrap();
    let text = String::from_utf8_lossy(&binary);
    let has = |needle: &str| text.contains(needle);
    assert!(has("high_watermark"), "the search finds strings in the binary");
    let is_enabled = cfg!(feature = "sabotage");
    assert_eq!(has(VARIABLE), is_enabled);
    for bug in Bug::ALL {
        assert_eq!(has(bug.about()), is_enabled, "{}", bug.name());
    }
}
