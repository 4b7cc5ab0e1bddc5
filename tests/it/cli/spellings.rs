//! The spellings of `rpk`, `kcat` and Kafka's tools: each one works, or its error names the
//! equivalent.

use super::selection::{produce_lines, run_failing, single_node, words};
use serde_json::Value;

#[test]
fn the_spellings_of_other_tools_work_or_point_to_the_equivalent() {
    let demo = single_node();
    let run = |line: &str| demo.stdout_of(&words(line));
    run(&format!("topic create --bootstrap-server {} --topic t --partitions 1", demo.servers));
    produce_lines(&demo, "t", "a\nb\n");
    for line in [
        "topic consume t -n 2",
        "sub t -e",
        "consume --topic t --from-beginning --max-messages 2",
        "consume -t t -o beginning -c 2 -f %s\\n",
    ] {
        assert_eq!(run(line), "a\nb\n", "{line}");
    }
    assert_eq!(run("consume t -e -f json"), run("consume t -e --format json"));
    assert_eq!(run("cluster config get log-level"), run("config get log-level"));
    assert!(run("cluster status").contains(&demo.servers));
    let (code, stderr) = run_failing(&demo, "group seek g --to end --topics t");
    assert!(code == 0 && stderr.contains("pass --execute"), "{stderr}");
    let (code, stderr) = run_failing(&demo, "consume t -e -f csv");
    assert!(code == 0 && stderr.contains("warning: -f has no % placeholder"), "{stderr}");

    for (line, equivalent) in [
        ("-b 127.0.0.1:1 -t t -C", "ottla consume TOPIC"),
        ("container start", "ottla demo"),
        ("topic --topic t --create", "ottla topic create NAME"),
        ("topic --list", "ottla topic list"),
        ("topic add-partitions t --num 2", "the new total"),
        ("topic consume -r t.*", "--topic-pattern"),
        ("consume t --property print.key=true", "-f json"),
        ("consume t --format %v", "with -f"),
        ("consume t -o :end", "--no-follow"),
        ("group reset g --to-datetime 2026-12-24T08:00:00", "--to @"),
        ("cluster maintenance enable 1", "ottla broker drain"),
        ("topic list -X user=ada", "--credentials"),
    ] {
        let (code, stderr) = run_failing(&demo, line);
        assert!(code == 2 && stderr.contains(equivalent), "{line}: {code} {stderr}");
        assert_eq!(stderr.matches("tip:").count(), 1, "{line}: {stderr}");
        let (_, json) = run_failing(&demo, &format!("{line} --format json"));
        let json: Value = serde_json::from_str(&json).unwrap();
        assert!(json["error"]["hint"].as_str().unwrap().contains(equivalent), "{line}: {json}");
    }

    for line in ["topic delete missing", "topic trim missing -p 0 --before 1"] {
        let (code, stderr) = run_failing(&demo, line);
        assert!(
            code == 3 && stderr.contains("topic list") && !stderr.contains("create"),
            "{stderr}"
        );
    }
}
