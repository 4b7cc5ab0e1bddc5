//! Planted bugs exist only in builds with the `sabotage` feature. A normal server binary contains
//! neither their descriptions nor the variable that enables them; the binary that `jepsen sabotage`
//! builds contains all of them.

use std::process::Command;
use storage::sabotage::{Bug, VARIABLE};

/// Returns the occurrences of `needles` in the server binary, one per line. An unoptimized search
/// of that binary would take a minute.
fn search_binary(needles: &[&str]) -> String {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-a", "-o", "-F"]);
    grep.args(needles.iter().flat_map(|needle| ["-e", needle]));
    let output = grep.arg(env!("CARGO_BIN_EXE_ottla")).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_binary_contains_planted_bugs_only_with_the_sabotage_feature() {
    let mut needles = vec!["high_watermark", VARIABLE];
    needles.extend(Bug::ALL.iter().map(|bug| bug.about()));
    let found = search_binary(&needles);
    assert!(found.contains("high_watermark"), "the search finds strings in the binary");
    let is_enabled = cfg!(feature = "sabotage");
    assert_eq!(found.contains(VARIABLE), is_enabled);
    for bug in Bug::ALL {
        assert_eq!(found.contains(bug.about()), is_enabled, "{}", bug.name());
    }
}
