//! `ottla search`: conditions, positions, exit codes, and searches that take several requests.

use super::selection::{produce_lines, run_failing, single_node, sorted_lines, words};
use crate::harness::cli::ottla;
use crate::harness::{Cluster, DEADLINE, Options, eventually};
use client::{Client, PartitionId, SearchEvent, SearchFilter, TopicName};
use serde_json::{Value, json};
use std::process::Stdio;
use testbed::{Fault, Link};
use tokio::io::AsyncReadExt as _;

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
        ("--field user.id=17.00", "0"),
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
        ("t --until 1700000002000", 2, "write @1700000002000"),
        ("t -o 1700000002000", 2, "write @1700000002000"),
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

#[test]
fn a_time_range_selects_every_record_in_it_although_timestamps_are_out_of_order() {
    let demo = single_node();
    demo.stdout_of(&words("topic create t -p 1"));
    let record = |hour| json!({ "value": "v", "timestamp": format!("2026-12-01T0{hour}:00:00Z") });
    let lines = [1, 2, 5, 3, 1, 2, 6, 4].map(|hour| record(hour).to_string());
    produce_lines(&demo, "t --input json", &lines.join("\n"));
    let printed = demo.stdout_of(&words("consume t -o 1 -n 1 -f %d"));
    for command in ["search", "consume"] {
        for (range, offsets) in [
            ("-o @2026-12-01T02:00:00Z --until @2026-12-01T04:00:00Z", "1 3 5"),
            (&format!("--until {}", printed.trim()), "0 4"),
            ("-o @2026-12-01T02:00:00Z --until 5", "1 2 3"),
            ("-o 2 --until 4", "2 3"),
            ("-o 6 --until 100", "6 7"),
            ("--until -6", "0 1"),
        ] {
            let found = sorted_lines(&demo, &format!("{command} t {range} -f %o\\n"));
            assert_eq!(found.join(" "), offsets, "{command} {range}");
        }
        for (range, cause) in [
            ("-o @-1h --until @-2h", "--until is before --offset"),
            ("--until @20270104", "a date; write it with hyphens"),
        ] {
            let (code, stderr) = run_failing(&demo, &format!("{command} t {range}"));
            assert!(code == 2 && stderr.contains(cause), "{command} {range}: {code} {stderr}");
        }
    }
    assert_eq!(run_failing(&demo, "consume t -g g --until 1").0, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_names_a_partition_without_a_leader_and_returns_the_other_matches() {
    let mut cluster = Cluster::start(Options::with_nodes(3).with_stable_leaders()).await;
    cluster.http(0).create_topic("t", json!({ "partitions": 3, "replication_factor": 1 })).await;
    let records = [0, 1, 2].map(|partition| json!({ "partition": partition, "value": "hit" }));
    cluster.produce_until_accepted(0, "t", &records).await;
    let dead = cluster.leader("t", 1).await;
    let live = (dead + 1) % 3;
    cluster.kill(dead);

    let client = cluster.http(live);
    let search = async |query: &str| -> Option<Vec<Value>> {
        let response = client.get(&format!("/v1/topics/t/search?{query}")).send().await.ok()?;
        let text = response.error_for_status().ok()?.text().await.ok()?;
        Some(text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
    };
    let hits = |lines: &[Value]| lines.iter().filter(|line| line["value"] == "hit").count();
    assert_eq!(search("contains=hit").await, None, "a client must ask for a partial result");
    let lines = eventually("the other partitions are searched", async || {
        search("contains=hit&partial=true").await.filter(|lines| hits(lines) == 2)
    })
    .await;
    let last = lines.last().unwrap();
    assert_eq!((&last["end"], &last["missing"][0]["partition"]), (&json!("partial"), &json!(1)));

    eventually("the command prints the other matches", async || {
        let mut command = ottla();
        command.args(["--server", &cluster.nodes[live].http, "--timeout", "3s"]);
        command.args(words("search t hit -f %p")).env_remove("OTTLA_FORMAT");
        let output = tokio::process::Command::from(command).output().await.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(6), "{stderr}");
        let has_matches = [b"02", b"20"].iter().any(|expected| output.stdout == **expected);
        (has_matches && stderr.contains("partition 1 of topic t could not be searched"))
            .then_some(())
    })
    .await;

    cluster.start_node(dead);
    let rest = format!("contains=hit&offsets={}", last["offsets"].as_str().unwrap());
    let lines = eventually("the search resumes", async || search(&rest).await).await;
    assert_eq!((hits(&lines), &lines[0]["partition"]), (1, &json!(1)));
    assert_eq!(lines.last().unwrap()["end"], "all");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finishes_the_other_partitions_if_one_loses_its_leader_midway() {
    // More matches than one response holds, and more output than a pipe does.
    const MATCHES: usize = 10_500;
    let mut cluster = Cluster::start(Options::with_nodes(3).with_stable_leaders()).await;
    cluster.http(0).create_topic("t", json!({ "partitions": 2, "replication_factor": 1 })).await;
    for partition in [0, 1] {
        let records = vec![json!({ "partition": partition, "value": "hit" }); MATCHES / 3];
        for _ in 0..3 {
            cluster.http(0).produce_records("t", &records).await;
        }
    }
    let (dead, live) = (cluster.leader("t", 0).await, cluster.leader("t", 1).await);
    let mut command = tokio::process::Command::from(ottla());
    command.args(["--server", &cluster.nodes[live].http, "--timeout", "15s"]);
    command.args(["search", "t", "hit", "-f", &format!("%p{}\\n", " ".repeat(100))]);
    command.env_remove("OTTLA_FORMAT").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut search = command.kill_on_drop(true).spawn().unwrap();
    let first = search.stdout.as_mut().unwrap().read_u8().await.unwrap();
    cluster.kill(dead);

    let output = search.wait_with_output().await.unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(6), "{stderr}");
    assert!(stderr.contains("partition 0 of topic t could not be searched"), "{stderr}");
    let printed = output.stdout.into_iter().chain([first]);
    assert_eq!(printed.filter(|byte| *byte == b'1').count(), MATCHES);
}
