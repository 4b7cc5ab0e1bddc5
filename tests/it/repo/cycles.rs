//! Modules in one directory must not form a dependency cycle, because a reader would need all of
//! them to understand one.

use super::sources::{crate_directories, root, sources_below};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The intentional cycles, each given as one member module and a reason. At most [`ALLOWED_MAX`]
/// are allowed.
const ALLOWED: &[(&str, &str)] = &[
    ("protocol/src/batch/record_batch", "a batch, its header and its builder are one format"),
    ("storage/src/backing", "the logs and their commit threads share the backing storage"),
];
const ALLOWED_MAX: usize = 2;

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
        for source in sources_below(src, &[""]) {
            if !is_test_file(&source.path) {
                let lines: Vec<&str> = source.code().map(|(_, line)| line).collect();
                parsed.sources.insert(source.module(), lines.join("\n"));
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

    /// Resolves `path`, as written in the module `from`, to a module of this crate. Returns `None`
    /// if it cannot be resolved.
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

/// Returns whether a file contains unit tests or their fixtures.
fn is_test_file(path: &Path) -> bool {
    let stem = path.file_stem().unwrap().to_str().unwrap();
    stem.ends_with("tests") || stem == "fixtures"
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
    let mut cycles = BTreeSet::new();
    for package in crate_directories(root()).into_iter().chain([root().join("jepsen/fuzz")]) {
        let src = package.strip_prefix(root()).unwrap().join("src");
        for (dir, graph) in Crate::read(&root().join(&src)).dependency_graphs() {
            for module in graph.keys() {
                let cycle: Vec<String> = reachable(&graph, module)
                    .into_iter()
                    .filter(|other| reachable(&graph, other).contains(module))
                    .collect();
                let path = [vec![src.display().to_string()], dir.clone()].concat().join("/");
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
