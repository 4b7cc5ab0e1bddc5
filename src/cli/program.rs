//! Determines how to invoke this program, so that suggested commands work when they are pasted.

use std::env;
use std::path::{Path, PathBuf};

/// Returns the command that runs this executable from the current directory: `ottla` if `PATH` resolves to it,
/// otherwise its path.
pub(crate) fn name() -> String {
    let Ok(program) = env::current_exe().and_then(|program| program.canonicalize()) else {
        return "ottla".to_owned();
    };
    let path = env::var_os("PATH").unwrap_or_default();
    let here = env::current_dir().and_then(|here| here.canonicalize()).ok();
    called(&program, env::split_paths(&path), here.as_deref())
}

fn called(program: &Path, path: impl Iterator<Item = PathBuf>, here: Option<&Path>) -> String {
    let found = path.map(|folder| folder.join("ottla")).find(|file| file.is_file());
    if found.and_then(|found| found.canonicalize().ok()).as_deref() == Some(program) {
        return "ottla".to_owned();
    }
    let inside = here.and_then(|here| program.strip_prefix(here).ok());
    let shown = match inside {
        Some(inside) if inside.components().count() == 1 => format!("./{}", inside.display()),
        Some(inside) => inside.display().to_string(),
        None => program.display().to_string(),
    };
    quoted(shown)
}

/// Quotes `word` for the shell if necessary.
fn quoted(word: String) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+@%".contains(letter);
    if word.chars().all(is_plain) { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_displayed_program_path_is_runnable_from_a_shell() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        for folder in ["bin", "other", "a b"] {
            fs::create_dir(root.join(folder)).unwrap();
            fs::write(root.join(folder).join("ottla"), "").unwrap();
        }
        let program = root.join("bin/ottla");
        let shown = |path: &[&str], here: &str| {
            let path: Vec<PathBuf> = path.iter().map(|folder| root.join(folder)).collect();
            called(&program, path.into_iter(), Some(&root.join(here)))
        };
        assert_eq!(shown(&["bin", "other"], "other"), "ottla");
        assert_eq!(shown(&["other", "bin"], ""), "bin/ottla", "the shell would find another one");
        assert_eq!(shown(&["nowhere"], "bin"), "./ottla");
        assert_eq!(shown(&[], "other"), program.display().to_string());
        let spaced = called(&root.join("a b/ottla"), [].into_iter(), Some(&root));
        assert_eq!(spaced, "'a b/ottla'");
    }
}
