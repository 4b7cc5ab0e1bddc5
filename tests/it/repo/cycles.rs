//! Modules in one directory must not form a dependency cycle, because a reader would need all of them to understand
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The intentional cycles, each given as one member module and a reason. At most [`ALLOWED_MAX`] are allowed.
const ALLOWED: &[(&str, &str)] = &[
    ("protocol/src/batch/record_batch", "a batch, its header and its builder are one format"),
    ("storage/src/backing", "the logs and their commit thread share the backing storage"),
];
const ALLOWED_MAX: usize = 2;

/// Returns the source directory of each crate of the workspace, and that of the fuzzer.
fn source_directories() -> Vec<String> {
    let manifest: toml::Table = toml::from_str(include_str!("../../../Cargo.toml")).unwrap();
    let members = manifest["workspace"]["members"].as_array().unwrap();
    let members = members.iter().map(|member| format!("{}/src", member.as_str().unwrap()));
    members.chain(["src".to_owned(), "fuzz/src".to_owned()]).collect()
}

/// A module path, as its segments from the crate root.
type Module = Vec<String>;

/// The modules of a crate, and the names that each module re-exports from its submodules.
#[derive(Default)]
struct Crate {
    sources: BTreeMap<Module, String>,
    exports: BTreeMap<Module, BTreeMap<String, Module>>,
}

impl Crate {
    fn read(src: &Path) -> Self {
        let mut parsed = Self::default();
        let mut dirs: Vec<PathBuf> = vec![src.to_owned()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(&dir).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    dirs.push(path);
                } else if path.extension().is_some_and(|extension| extension == "rs")
                    && !is_test_file(&path)
                    // An alias is imported by the module that has its target.
                    && !path.ends_with("compat.rs")
                {
                    let text = fs::read_to_string(&path).unwrap();
                    parsed.sources.insert(module_of(src, &path), strip_comments_and_tests(&text));
                }
            }
        }
        let modules: Vec<Module> = parsed.sources.keys().cloned().collect();
        for module in modules {
            let mut names = BTreeMap::new();
            for used in paths(&parsed.sources[&module]) {
                let submodule: Module = module.iter().chain(used.first()).cloned().collect();
                if used.len() > 1 && parsed.sources.contains_key(&submodule) {
                    names.insert(used.last().unwrap().clone(), submodule);
                }
            }
            parsed.exports.insert(module, names);
        }
        parsed
    }

    /// Resolves `path`, as written in the module `from`, to a module of this crate. Returns `None` if it cannot be
    /// resolved.
    fn resolve(&self, from: &Module, path: &[String]) -> Option<Module> {
        let mut current: Module = match path.first()?.as_str() {
            "crate" => Module::new(),
            "super" => from[..from.len().checked_sub(1)?].to_vec(),
            "self" => from.clone(),
            _ => return None,
        };
        for name in &path[1..] {
            let submodule: Module = current.iter().chain([name]).cloned().collect();
            if name == "super" {
                current.pop()?;
            } else if self.sources.contains_key(&submodule) {
                current = submodule;
            } else {
                return Some(self.exports.get(&current)?.get(name).cloned().unwrap_or(current));
            }
        }
        Some(current)
    }

    /// Returns, for each directory, the dependency graph between its modules.
    fn dependency_graphs(&self) -> BTreeMap<Module, BTreeMap<String, BTreeSet<String>>> {
        let mut graphs: BTreeMap<Module, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
        for (from, text) in &self.sources {
            for to in paths(text).iter().filter_map(|path| self.resolve(from, path)) {
                let shared = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
                if let (Some(a), Some(b)) = (from.get(shared), to.get(shared)) {
                    let graph = graphs.entry(from[..shared].to_vec()).or_default();
                    graph.entry(a.clone()).or_default().insert(b.clone());
                }
            }
        }
        graphs
    }
}

fn module_of(src: &Path, path: &Path) -> Module {
    let relative = path.strip_prefix(src).unwrap().with_extension("");
    let mut names: Module = relative.iter().map(|name| name.to_str().unwrap().to_owned()).collect();
    if names.last().is_some_and(|last| ["mod", "lib", "main"].contains(&last.as_str())) {
        names.pop();
    }
    names
}

/// Returns whether a file contains unit tests or their fixtures.
fn is_test_file(path: &Path) -> bool {
    let stem = path.file_stem().unwrap().to_str().unwrap();
    stem.ends_with("tests") || stem == "fixtures"
}

/// Returns `text` without its comment lines and unit tests.
fn strip_comments_and_tests(text: &str) -> String {
    let lines = text.lines().take_while(|line| !line.starts_with("#[cfg(test)]"));
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// Returns every path in `code`, with grouped imports expanded.
fn paths(code: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let mut groups: Vec<Vec<String>> = Vec::new();
    let mut path: Vec<String> = Vec::new();
    let mut rest = code;
    while let Some(c) = rest.chars().next() {
        let name_len: usize = rest
            .char_indices()
            .find(|(_, c)| !(c.is_alphanumeric() || *c == '_'))
            .map_or(rest.len(), |(end, _)| end);
        if name_len > 0 {
            path.push(rest[..name_len].to_owned());
            rest = &rest[name_len..];
        } else if let Some(after) = rest.strip_prefix("::") {
            rest = after;
            if let Some(inside) = after.strip_prefix('{') {
                groups.push(path.clone());
                rest = inside;
            }
            continue;
        } else {
            rest = &rest[c.len_utf8()..];
            if c == '}' {
                groups.pop();
            } else if c == '{' && !groups.is_empty() {
                groups.push(groups.last().unwrap().clone());
            }
        }
        if !rest.starts_with("::") {
            let prefix = groups.last().map_or(0, Vec::len);
            if path.len() > prefix.max(1) {
                found.push(path);
            }
            path = groups.last().cloned().unwrap_or_default();
        }
    }
    found
}

/// Returns the sibling modules that `from` depends on, directly or transitively.
fn reachable(graph: &BTreeMap<String, BTreeSet<String>>, from: &str) -> BTreeSet<String> {
    let mut visited = BTreeSet::new();
    let mut stack = vec![from.to_owned()];
    while let Some(module) = stack.pop() {
        for used in graph.get(&module).into_iter().flatten() {
            if visited.insert(used.clone()) {
                stack.push(used.clone());
            }
        }
    }
    visited
}

#[test]
fn modules_have_no_circular_dependencies() {
    assert!(ALLOWED.len() <= ALLOWED_MAX, "too many cycles are allowed");
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut cycles = BTreeSet::new();
    for src in source_directories() {
        for (dir, graph) in Crate::read(&root.join(&src)).dependency_graphs() {
            for module in graph.keys() {
                let cycle: Vec<String> = reachable(&graph, module)
                    .into_iter()
                    .filter(|other| reachable(&graph, other).contains(module))
                    .collect();
                let path = [vec![src.clone()], dir.clone()].concat().join("/");
                let allowed = cycle.iter().any(|member| {
                    ALLOWED.iter().any(|(name, _)| *name == format!("{path}/{member}"))
                });
                if cycle.len() > 1 && !allowed {
                    cycles.insert(format!("{path}: {}", cycle.join(", ")));
                }
            }
        }
    }
    assert!(cycles.is_empty(), "cycles:\n  {}", Vec::from_iter(cycles).join("\n  "));
}

#[test]
fn grouped_imports_are_expanded() {
    let code = "use crate::a::{b, c::{D, e}};\nfn f() { let x = super::g::h(); }";
    let found: Vec<String> = paths(code).iter().map(|path| path.join("::")).collect();
    for path in ["crate::a::b", "crate::a::c::D", "crate::a::c::e", "super::g::h"] {
        assert!(found.contains(&path.to_owned()), "{path}: {found:?}");
    }
}
