//! Checks that the links of the manual resolve, and that the tests and planted bugs that it names
//! exist.

use super::{files, pages, read, root};
use std::collections::BTreeSet;

/// Returns the link targets of a page.
fn links(page: &str) -> Vec<&str> {
    let tails = page.split("](").skip(1);
    tails.filter_map(|rest| rest.split_once(')').map(|(target, _)| target)).collect()
}

/// Returns the anchors of the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase();
        let chars = text.chars().filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
        chars.map(|c| if c == ' ' { '-' } else { c }).collect()
    };
    headings.map(anchor).collect()
}

/// Returns the rows of the table whose header is `header`.
fn rows<'a>(page: &'a str, header: &str) -> Vec<Vec<&'a str>> {
    let table = page.split_once(header).unwrap().1;
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// Returns the names in backticks.
fn names(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[test]
fn each_guarantee_names_existing_tests_and_planted_bugs() {
    let page = read("docs/internals/fault-tests.md");
    let sources = ["tests/it", "raft/tests", "storage/tests"].map(|dir| root().join(dir));
    let files = sources.iter().flat_map(|dir| files(dir, "rs"));
    let tests: String = files.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let rows = rows(&page, "| promise | test | planted bugs |");
    assert!(rows.len() > 10, "only {} promises were found", rows.len());
    for row in rows {
        let [guarantee, test_names, bugs] = row.as_slice() else {
            panic!("a row of {}", row.len())
        };
        assert!(names(test_names).count() > 0 && names(bugs).count() > 0, "{guarantee}");
        for test in names(test_names) {
            assert!(tests.contains(&format!("fn {test}(")), "{guarantee}: no test {test}");
        }
        for bug in names(bugs) {
            assert!(storage::sabotage::Bug::named(bug).is_some(), "{guarantee}: no bug {bug}");
        }
    }
}

#[test]
fn links_resolve() {
    let mut broken = Vec::new();
    for (path, page) in pages() {
        let path = root().join(path);
        for link in links(&page).into_iter().filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
            let text = std::fs::read_to_string(&target);
            let resolves = target.exists()
                && (anchor.is_empty() || text.is_ok_and(|text| anchors(&text).contains(anchor)));
            if !resolves {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn every_page_is_in_the_book_and_the_readme_links_to_it() {
    let contents = read("docs/SUMMARY.md");
    let readme = read("README.md");
    assert!(readme.lines().count() <= 120, "README.md is an introduction");
    assert!(readme.contains("(docs/SUMMARY.md)"), "README.md does not link to the contents");
    for (path, _) in pages() {
        if let Some(name) = path.strip_prefix("docs/").filter(|name| *name != "SUMMARY.md") {
            assert!(contents.contains(&format!("({name})")), "{name} is not in SUMMARY.md");
        }
    }
}
