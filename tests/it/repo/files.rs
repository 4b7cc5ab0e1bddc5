//! Files from users are read through `protocol::text`, so that every file accepts the same
//! encodings.

use super::sources::{assert_no_violations, sources};

/// The calls that read a file or standard input without `protocol::text`.
const DIRECT_READS: &[&str] =
    &["fs::read(", "read_to_string(", "File::open(", ".read(true)", "stdin()", "_pem_file("];

/// Text that marks a line which reads the kernel's files, or reads nothing.
const EXEMPT_LINES: &[&str] = &["\"/proc/", "\"/sys/", "stdin().is_terminal()"];

/// The sources that may read directly, by the start of their path, each with what it reads.
const EXEMPT_SOURCES: &[(&str, &str)] = &[
    ("protocol/schema/src/avro/resolve.rs", "a text in memory, without its comments"),
    ("server/admin/src/monitor/history/file.rs", "the events that the node wrote"),
    ("server/core/src/process", "the kernel's statistics"),
    ("server/core/src/security/folder/files.rs", "nothing; it syncs a directory"),
    ("tools/chaos/src/supervisor.rs", "the kernel's table of processes"),
    ("tools/cli/src/input.rs", "standard input, which it passes to `protocol::text`"),
    ("tools/cli/src/output.rs", "the answer to a prompt"),
    ("tools/commands/src/demo/plan.rs", "the state that the demo wrote"),
    ("src/local/offline.rs", "a data directory"),
    ("tools/commands/src/produce/read/stream.rs", "records, which may not fit in memory"),
    ("src/local/server/pod/volume.rs", "nothing; it syncs a directory"),
];

/// The statement with which the server waits for its parent to exit. It discards what it reads.
const PARENT_WATCH: (&str, &str) = ("src/local/server.rs", "let mut stdin = tokio::io::stdin();");

#[test]
fn files_from_users_are_read_only_through_one_module() {
    let mut violations = Vec::new();
    let mut uses = 0;
    for source in sources(&[
        "src",
        "tools/cli",
        "tools/commands",
        "tools/bench",
        "tools/chaos",
        "server",
        "client/src",
        "protocol/schema/src",
    ]) {
        let path = source.path.to_str().unwrap();
        if path.ends_with("tests.rs")
            || EXEMPT_SOURCES.iter().any(|exempt| path.starts_with(exempt.0))
        {
            continue;
        }
        for (line, text) in source.code() {
            uses += usize::from(text.contains("protocol::text::read"));
            let has = |needle: &&str| text.contains(needle);
            let is_exempt = EXEMPT_LINES.iter().any(has) || (path, text.trim()) == PARENT_WATCH;
            if DIRECT_READS.iter().any(has) && !is_exempt {
                violations.push(format!("{path}:{line}: {}", text.trim()));
            }
        }
    }
    assert!(uses > 0, "the search finds no use of protocol::text");
    assert_no_violations(
        &violations,
        "read a user's file with protocol::text, or add to EXEMPT_SOURCES",
    );
}
