//! Checks the dependency rules that Cargo cannot enforce.

use super::sources::{assert_no_violations, root, sources};
use std::path::Path;
use std::process::Command;

#[test]
fn crates_do_not_use_forbidden_dependencies() {
    let mut violations = Vec::new();
    let forbidden: &[(&str, &[&str])] = &[
        ("protocol/src", &["openraft", "tokio", "axum", "reqwest", "storage::", "raft::"]),
        (
            "storage/planted/src",
            &["openraft", "tokio", "axum", "protocol::", "storage::", "raft::"],
        ),
        ("storage/src", &["openraft", "tokio", "axum", "raft::"]),
        ("raft/src", &["axum", "sled::", "server::"]),
        ("client/src", &["openraft", "sled::", "axum", "storage::", "raft::", "server::"]),
        ("tools/testbed/src", &["protocol::", "storage::", "raft::", "client::", "server::"]),
        ("server", &["openraft::", "sled::"]),
        ("src", &["openraft::", "sled::"]),
        ("tools", &["openraft::", "sled::"]),
    ];
    for (dir, crates) in forbidden {
        for source in sources(&[dir]) {
            for (line, text) in source.code() {
                for name in *crates {
                    if text.contains(&format!("use {name}")) || text.contains(&format!(" {name}::"))
                    {
                        violations.push(format!("{}:{line}: {name}", source.path.display()));
                    }
                }
            }
        }
    }
    assert_no_violations(&violations, "a crate uses a forbidden dependency");
}

#[test]
fn the_rest_proxy_dialects_do_not_import_the_native_one() {
    let mut violations = Vec::new();
    for source in
        sources(&["server/http/src/rest2", "server/http/src/rest3", "server/http/src/records"])
    {
        for (line, text) in source.code() {
            if text.contains("native::") || text.contains("http::native") {
                violations.push(format!("{}:{line}", source.path.display()));
            }
        }
    }
    assert_no_violations(
        &violations,
        "code shared between dialects belongs in server/http/src/records",
    );
}

#[test]
fn only_the_codec_uses_bincode() {
    let violations: Vec<String> = sources(&[
        "src",
        "tools",
        "server",
        "protocol/src",
        "client/src",
        "raft/src",
        "storage/src",
    ])
    .iter()
    .filter(|source| source.path != Path::new("storage/src/codec.rs"))
    .flat_map(|source| source.code().map(move |(line, text)| (source, line, text)))
    .filter(|(_, _, text)| text.contains("bincode::"))
    .map(|(source, line, _)| format!("{}:{line}", source.path.display()))
    .collect();
    assert_no_violations(&violations, "bincode outside storage/src/codec.rs");
}

/// Such code compiles everywhere, so the build for macOS cannot find it.
#[test]
fn only_the_platform_layers_use_proc_and_sys() {
    // Without `/proc/stat`, the commit delay is zero.
    let allowed = [
        "server/core/src/process/linux.rs",
        "server/core/src/process/cgroup.rs",
        "storage/src/commit/delay.rs",
        // Other systems refuse to isolate a node, and have no network namespaces.
        "tools/testbed/src/owner.rs",
        "tools/commands/src/demo/control/socket.rs",
        // Other systems adopt no orphans, so only the process group is killed there.
        "tools/chaos/src/supervisor.rs",
    ]
    .map(Path::new);
    let violations: Vec<String> =
        sources(&["src", "server", "client/src", "raft/src", "storage/src", "tools"])
            .iter()
            .filter(|source| !allowed.contains(&source.path.as_path()))
            .flat_map(|source| source.code().map(move |(line, text)| (source, line, text)))
            .filter(|(_, _, text)| text.contains("\"/proc") || text.contains("\"/sys/"))
            .map(|(source, line, _)| format!("{}:{line}", source.path.display()))
            .collect();
    assert_no_violations(
        &violations,
        "a path that only Linux has belongs in server/core/src/process",
    );
}

/// Returns the names of the packages that are linked into `package`.
fn dependencies_of(package: &str) -> Vec<String> {
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--package", package, "--edges", "normal", "--prefix", "none", "--offline"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let tree = String::from_utf8(tree.stdout).unwrap();
    assert!(tree.contains("reqwest"), "unexpected dependency tree: {tree}");
    tree.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

#[test]
fn the_client_does_not_depend_on_the_server() {
    let server =
        ["axum", "ottla", "openraft", "planted", "raft", "server", "sled", "storage", "utoipa"];
    let mut violations = dependencies_of("client");
    violations.retain(|package| server.contains(&package.as_str()));
    assert_no_violations(&violations, "the client depends on a part of the server");
}

#[test]
fn an_installation_does_not_compile_the_openapi_generator() {
    let mut violations = dependencies_of("ottla");
    violations.retain(|package| package.starts_with("utoipa"));
    // The tests build with that feature, so they would not notice an attribute that needs it.
    for source in sources(&["protocol/src", "server/core", "server/broker", "server/kafka"]) {
        let needs_it = |line: &str| line.contains("#[schema(") || line.contains("utoipa::");
        let lines = source.code().filter(|(_, line)| needs_it(line));
        let unguarded = lines
            .filter(|(_, line)| line.trim_start().starts_with("#[") && !line.contains("cfg_attr"));
        violations
            .extend(unguarded.map(|(number, _)| format!("{}:{number}", source.path.display())));
    }
    assert_no_violations(&violations, "only the feature `openapi` may need utoipa");
}
