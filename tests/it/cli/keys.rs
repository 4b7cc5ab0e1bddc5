//! `ottla key`: versions, conditions, output formats and exit codes.

use super::selection::{produce_lines, run_failing, single_node, sorted_lines, words};

#[test]
fn a_key_is_read_written_and_followed_from_the_command_line() {
    let demo = single_node();
    let stdout = |line: &str| demo.stdout_of(&words(line));
    stdout("topic create t -p 3");
    let first = stdout("key put t user/ada London --if-absent");
    let first = first.trim_end();
    assert_eq!(stdout("key get t user/ada --with-version"), format!("{first}\nLondon\n"));
    let second = demo.json(&words(&format!("key put t user/ada Paris --if-version {first}")));
    let record = demo.json(&words("key get t user/ada --with-version"));
    assert_eq!(record["value"], "Paris");
    for field in ["version", "partition", "offset"] {
        assert_eq!(record[field], second[field], "{field}");
    }
    stdout("topic create copy");
    produce_lines(&demo, "copy --input json", &record.to_string());

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "two\nlines\n").unwrap();
    demo.stdout_of(&[
        "key",
        "put",
        "t",
        "/wA=",
        "--base64",
        "--file",
        file.path().to_str().unwrap(),
    ]);
    assert_eq!(stdout("key get t _wA --base64 -f %v"), "two\nlines\n");
    stdout("key put t split a -p 0");
    stdout("key put t split b -p 1");
    assert_eq!(stdout("key get t split -p 1"), "b\n");

    let stale = format!("put t user/ada Rome --if-version {first}");
    for (args, exit, message) in [
        (stale.as_str(), 5, second["version"].as_str().unwrap()),
        ("delete t nobody --if-present", 5, "the key has no record"),
        ("put t user/ada -", 2, "--file -"),
        ("get t split", 1, "--partition"),
        ("get t nobody", 3, "has no value"),
        ("get missing ada", 3, "topic create missing"),
        ("get t ? --base64", 2, "is not base64"),
        ("put t ada", 2, "required"),
        ("put t ada v --if-version *", 2, "is not the version of a key"),
        ("put t ada v --if-absent --if-present", 2, "cannot be used with"),
    ] {
        let (code, stderr) = run_failing(&demo, &format!("key {args}"));
        assert!(code == exit && stderr.contains(message), "{args}: {code} {stderr}");
    }

    stdout("key put t user/bob Oslo");
    stdout("key delete t user/ada --if-present");
    assert_eq!(run_failing(&demo, "key get t user/ada").0, 3);
    assert_eq!(stdout("key history t user/ada"), "London\nParis\n\n");
    assert_eq!(stdout("key history t user/ada --newest-first -n 2"), "\nParis\n");
    assert_eq!(stdout("key history t nobody"), "");
    assert_eq!(
        stdout("key follow t user/ada -n 3 -f json"),
        stdout("key history t user/ada -f json")
    );
    assert_eq!(
        sorted_lines(&demo, "key follow t user/ --prefix -n 4 -f %k=%v\\n"),
        ["user/ada=", "user/ada=London", "user/ada=Paris", "user/bob=Oslo"]
    );
}
