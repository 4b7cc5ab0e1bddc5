//! Style is a failing test, not a wish: floors, sizes, names and heads of every source file.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The floors inside `server/src/`, lowest first. A module may use its own floor and those below.
const FLOORS: &[(u32, &[&str])] = &[
    (2, &["config", "error", "tasks", "process", "callers", "stages"]),
    (3, &["partition", "retention", "producers", "compaction", "security"]),
    (4, &["metadata", "coordinator"]),
    (5, &["broker"]),
    (6, &["http", "kafka"]),
    (7, &["server"]),
];
/// A file reads in one sitting; beyond this a noun is missing.
const FILE_LINES_MAX: usize = 700;
/// Names that say nothing.
const EMPTY_NAMES: &[&str] =
    &["util", "utils", "common", "helper", "helpers", "manager", "misc", "info", "types"];

/// Words of earlier versions of this code that said nothing to those who knew the field.
const PRIVATE_WORDS: &[&str] =
    &["allotment", "clerk", "crew", "door", "doors", "errand", "steward"];

struct Source {
    path: PathBuf,
    text: String,
}

impl Source {
    fn stem(&self) -> &str {
        self.path.file_stem().unwrap().to_str().unwrap()
    }

    /// The lines before the unit tests, without comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text
            .lines()
            .enumerate()
            .take_while(|(_, line)| !line.starts_with("#[cfg(test)]"))
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
            .map(|(number, line)| (number + 1, line))
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn sources(folders: &[&str]) -> Vec<Source> {
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = folders.iter().map(|folder| root().join(folder)).collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.ends_with("tests/releases") {
                // The programs of earlier releases stay as they were written.
            } else if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                let path = path.strip_prefix(root()).unwrap().to_owned();
                found.push(Source { path, text });
            }
        }
    }
    assert!(!found.is_empty(), "no sources found below {}", root().display());
    found
}

fn every_source() -> Vec<Source> {
    sources(&[
        "src",
        "server/src",
        "protocol/src",
        "raft/src",
        "raft/entropy/src",
        "raft/simulation/src",
        "storage/src",
        "client/src",
        "jepsen/src",
        "jepsen/ioctl/src",
        "tests",
        "protocol/tests",
        "raft/tests",
        "storage/tests",
        "jepsen/tests",
        "examples",
    ])
}

fn floor_of(module: &str) -> Option<u32> {
    FLOORS.iter().find(|(_, modules)| modules.contains(&module)).map(|(floor, _)| *floor)
}

fn assert_none(broken: &[String], rule: &str) {
    assert!(broken.is_empty(), "{rule}:\n  {}", broken.join("\n  "));
}

#[test]
fn imports_point_down_never_up() {
    let mut broken = Vec::new();
    for source in sources(&["server/src"]) {
        let inside = source.path.strip_prefix("server/src").unwrap();
        let first = inside.components().next().unwrap().as_os_str().to_str().unwrap();
        let module = first.strip_suffix(".rs").unwrap_or(first);
        if module == "lib" {
            continue;
        }
        let Some(floor) = floor_of(module) else {
            broken.push(format!("{}: on no floor; name it in FLOORS", source.path.display()));
            continue;
        };
        for (line, text) in source.code() {
            for used in text.split("crate::").skip(1) {
                let used: String =
                    used.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                if floor_of(&used).is_some_and(|other| other > floor) {
                    broken.push(format!("{}:{line}: uses {used} above it", source.path.display()));
                }
            }
        }
    }
    assert_none(&broken, "an import points up");
}

#[test]
fn the_lower_crates_do_not_know_what_stands_on_them() {
    let mut broken = Vec::new();
    let forbidden: &[(&str, &[&str])] = &[
        ("protocol/src", &["openraft", "tokio", "axum", "reqwest", "storage::", "raft::"]),
        ("storage/src", &["openraft", "tokio", "axum", "raft::"]),
        ("raft/src", &["axum", "sled::", "server::"]),
        ("client/src", &["openraft", "sled::", "axum", "storage::", "raft::", "server::"]),
        ("server/src", &["openraft::", "sled::"]),
        ("src", &["openraft::", "sled::"]),
    ];
    for (folder, words) in forbidden {
        for source in sources(&[folder]) {
            for (line, text) in source.code() {
                for word in *words {
                    if text.contains(&format!("use {word}")) || text.contains(&format!(" {word}::"))
                    {
                        broken.push(format!("{}:{line}: {word}", source.path.display()));
                    }
                }
            }
        }
    }
    assert_none(&broken, "a crate names what it must not know");
}

#[test]
fn the_rest_proxy_dialects_do_not_import_the_native_one() {
    let mut broken = Vec::new();
    for source in
        sources(&["server/src/http/rest2", "server/src/http/rest3", "server/src/http/records"])
    {
        for (line, text) in source.code() {
            if text.contains("native::") || text.contains("http::native") {
                broken.push(format!("{}:{line}", source.path.display()));
            }
        }
    }
    assert_none(&broken, "what dialects share belongs in server/src/http/records");
}

#[test]
fn only_the_codec_speaks_bincode() {
    let broken: Vec<String> =
        sources(&["src", "server/src", "protocol/src", "client/src", "raft/src", "storage/src"])
            .iter()
            .filter(|source| source.path != Path::new("storage/src/codec.rs"))
            .flat_map(|source| source.code().map(move |(line, text)| (source, line, text)))
            .filter(|(_, _, text)| text.contains("bincode::"))
            .map(|(source, line, _)| format!("{}:{line}", source.path.display()))
            .collect();
    assert_none(&broken, "bincode outside storage/src/codec.rs");
}

#[test]
fn a_file_reads_in_one_sitting() {
    let broken: Vec<String> = every_source()
        .iter()
        .map(|source| (source, source.text.lines().count()))
        .filter(|(_, lines)| *lines > FILE_LINES_MAX)
        .map(|(source, lines)| format!("{}: {lines} lines", source.path.display()))
        .collect();
    assert_none(&broken, "a file is longer than one noun");
}

#[test]
fn a_file_begins_by_saying_what_it_is() {
    let broken: Vec<String> = every_source()
        .iter()
        .filter(|source| !source.text.starts_with("//!"))
        .map(|source| source.path.display().to_string())
        .collect();
    assert_none(&broken, "a file without a head");
}

#[test]
fn a_file_is_named_after_its_noun() {
    let broken: Vec<String> = every_source()
        .iter()
        .filter(|source| EMPTY_NAMES.contains(&source.stem()))
        .map(|source| source.path.display().to_string())
        .collect();
    assert_none(&broken, "a name that says nothing");
}

#[test]
fn a_doc_comment_says_more_than_two_words() {
    let mut broken = Vec::new();
    for source in every_source() {
        let lines: Vec<&str> = source.text.lines().map(str::trim).collect();
        let is_doc = |at: Option<usize>| {
            at.is_some_and(|at| lines.get(at).is_some_and(|line| line.starts_with("///")))
        };
        for (at, line) in lines.iter().enumerate() {
            let Some(doc) = line.strip_prefix("///") else { continue };
            let is_alone = !is_doc(at.checked_sub(1)) && !is_doc(Some(at + 1));
            // A piece of code or JSON may be all there is to say.
            if is_alone && matches!(doc.split_whitespace().count(), 1 | 2) && !doc.contains('`') {
                broken.push(format!("{}:{}: {line}", source.path.display(), at + 1));
            }
        }
    }
    assert_none(&broken, "a doc comment names the thing and its job");
}

#[test]
fn names_are_those_of_the_field() {
    let mut broken = Vec::new();
    // The compatibility layer keeps the names of the first release.
    let is_exempt =
        |source: &Source| source.stem() == "tidy" || source.path.starts_with("src/compat");
    for source in every_source().iter().filter(|source| !is_exempt(source)) {
        for (line, text) in source.code() {
            let words = text.split(|c: char| !c.is_alphanumeric());
            for word in words.filter(|word| PRIVATE_WORDS.contains(&word.to_lowercase().as_str())) {
                broken.push(format!("{}:{line}: {word}", source.path.display()));
            }
        }
    }
    assert_none(&broken, "a word that only its author understands");
}

#[test]
fn no_type_begins_with_the_products_name() {
    let mut broken = Vec::new();
    for source in every_source() {
        if source.stem() == "tidy" {
            continue;
        }
        for (line, text) in source.code() {
            for keyword in ["struct Ottla", "enum Ottla", "trait Ottla", "type Ottla"] {
                if text.contains(keyword) {
                    broken.push(format!("{}:{line}", source.path.display()));
                }
            }
        }
    }
    assert_none(&broken, "a type begins with the product's name");
}

#[test]
fn tests_do_not_sleep() {
    let mut broken = Vec::new();
    for source in sources(&["tests", "protocol/tests", "raft/tests", "storage/tests"]) {
        if source.stem() == "tidy" {
            continue;
        }
        for (line, text) in source.code() {
            if text.contains("thread::sleep") {
                broken.push(format!("{}:{line}", source.path.display()));
            }
        }
    }
    assert_none(&broken, "wait for a condition with a deadline, never for a time");
}

#[test]
fn a_program_with_the_client_compiles_no_server() {
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--package", "client", "--edges", "normal", "--prefix", "none", "--offline"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let tree = String::from_utf8(tree.stdout).unwrap();
    assert!(tree.contains("reqwest"), "not a tree of the client: {tree}");
    let broken: Vec<String> = tree
        .lines()
        .filter(|line| {
            let package = line.split(' ').next().unwrap_or_default();
            let server =
                ["axum", "ottla", "openraft", "raft", "server", "sled", "storage", "utoipa"];
            server.contains(&package)
        })
        .map(str::to_owned)
        .collect();
    assert_none(&broken, "the client depends on a part of the server");
}
