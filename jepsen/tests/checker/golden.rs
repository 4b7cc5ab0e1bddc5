//! Checks each history `golden/NAME.ndjson` against the expected verdict and anomaly names in
//! `NAME.txt`.

use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;

use jepsen::check::check;
use jepsen::history::Reader;
use jepsen::index::Index;

#[test]
fn every_golden_history_gets_its_verdict() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden");
    let mut mismatches = Vec::new();
    let mut checked = 0;
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "ndjson") {
            continue;
        }
        let reader = Reader::open(BufReader::new(File::open(&path).unwrap())).unwrap();
        let summary = check(&Index::read(reader).unwrap());
        let names = summary.anomalies.keys().map(|name| name.word().to_owned());
        let got: Vec<String> = [summary.verdict.to_string()].into_iter().chain(names).collect();
        let expected = fs::read_to_string(path.with_extension("txt")).unwrap();
        if expected.lines().collect::<Vec<_>>() != got {
            mismatches.push(format!("{}: {got:?}", path.display()));
        }
        checked += 1;
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    assert!(checked >= 10, "{checked} golden histories");
}
