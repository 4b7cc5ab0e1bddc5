//! `ottla search`: conditions, positions, exit codes, and searches that take several requests.

use super::selection::{produce_lines, run_failing, single_node, sorted_lines, words};
use crate::harness::DEADLINE;
use client::{Client, PartitionId, SearchEvent, SearchFilter, TopicName};
use serde_json::json;
use testbed::{Fault, Link};

#[test]
fn a_search_prints_the_matching_records_and_exits_like_grep() {
    let demo = single_node();
    demo.stdout_of(&words("topic create t -p 2"));
    let records = [
        json!({ "key": "ada", "value": { "user": { "id": 17 } }, "timestamp": 1_700_000_001_000_u64 }),
        json!({ "key": "bob", "value": "a&b=50%+é", "timestamp": 1_700_000_002_000_u64 }),
        json!({ "key": "ada", "value": null, "timestamp": 1_700_000_003_000_u64 }),
        json!({
            "key": "/2FkYQ==", "key_encoding": "base64", "value": "/w==", "value_encoding": "base64",
            "headers": [{ "name": "h", "value": "/w==", "encoding": "base64" }, { "name": "s", "value": "web" }],
        }),
    ];
    produce_lines(
        &demo,
        "t -p 1 --input json",
        &records.map(|record| record.to_string()).join("\n"),
    );
    for (args, offsets) in [
        ("ada", "0 2 3"),
        ("a&b=50%+é", "1"),
        ("--key ada", "0 2"),
        ("-i ADA", "0 2 3"),
        ("-i A&B=50%+É", "1"),
        ("--ignore-case --key Ada", "0 2"),
        ("-i -H s=WEB", "3"),
        ("id --key ada", "0"),
        ("-H s=web", "3"),
        ("--field user.id=17", "0"),
        ("--field /user/id=17", "0"),
        ("ada -n 2", "0 2"),
        ("ada -o 1 --until 3", "2"),
        ("ada -o -2 -p 1", "2 3"),
        ("a -o @1700000002000 --until @1700000003000", "1"),
    ] {
        let found = sorted_lines(&demo, &format!("search t {args} -f %o\\n"));
        assert_eq!(found.join(" "), offsets, "{args}");
    }
    let consumed = demo.stdout_of(&words("consume t -e --format json"));
    assert_eq!(demo.stdout_of(&words("search t a -f json")), consumed);
    assert_eq!(demo.stdout_of(&words("search t a --format json")), consumed);

    for (args, exit, message) in [
        ("t ADA", 1, "no match in 4 offsets"),
        ("t -i --field USER.id=17", 1, "no match in 4 offsets"),
        ("t ada -p 0", 1, "no match in 0 offsets"),
        ("t", 2, "required"),
        ("t --field id", 2, "FIELD=VALUE"),
        ("t ada --ca /", 2, "error"),
        ("missing ada", 3, "missing"),
        ("t ada -p 2", 3, "has no partition 2"),
    ] {
        let (code, stderr) = run_failing(&demo, &format!("search {args}"));
        assert!(code == exit && stderr.contains(message), "{args}: {code} {stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_returns_each_match_once_across_responses() {
    // More matches than one response holds.
    const MATCHES: u64 = 10_500;
    let demo = single_node();
    demo.stdout_of(&words("topic create t"));
    produce_lines(&demo, "t", &"hit\nmiss\n".repeat(MATCHES.try_into().unwrap()));
    let expected: Vec<u64> = (0..MATCHES).map(|index| 2 * index).collect();
    let printed = demo.stdout_of(&words("search t hit -f %o\\n"));
    assert!(printed.lines().map(|line| line.parse::<u64>().unwrap()).eq(expected.iter().copied()));

    let proxy = Link::start(&demo.servers, Fault::CutAfter(200_000)).unwrap();
    let client = Client::new(&[proxy.address()], DEADLINE);
    let filter = SearchFilter { contains: Some("hit".into()), ..SearchFilter::default() };
    let topic = TopicName::new("t").unwrap();
    let mut search = client.search(&topic, filter, [(PartitionId(0), 0..2 * MATCHES)]);
    let mut found = Vec::new();
    while let Some(event) = search.next().await.unwrap() {
        if let SearchEvent::Match(record) = event {
            found.push(record.offset);
        }
    }
    assert!(found == expected, "{} matches", found.len());
}
