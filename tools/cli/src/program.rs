//! Determines how to invoke this program, so that suggested commands work when they are pasted.

use std::env;
use std::path::{Path, PathBuf};

/// Returns the command that runs this executable from the current directory: `ottla` if `PATH`
/// resolves to it, otherwise its path.
pub fn name() -> String {
    let Ok(program) = env::current_exe().and_then(|program| program.canonicalize()) else {
        return "ottla".to_owned();
    };
    let path = env::var_os("PATH").unwrap_or_default();
    let cwd = env::current_dir().and_then(|cwd| cwd.canonicalize()).ok();
    invocation(&program, env::split_paths(&path), cwd.as_deref())
}

fn invocation(program: &Path, path: impl Iterator<Item = PathBuf>, cwd: Option<&Path>) -> String {
    let found = path.map(|directory| directory.join("ottla")).find(|file| file.is_file());
    if found.and_then(|found| found.canonicalize().ok()).as_deref() == Some(program) {
        return "ottla".to_owned();
    }
    let relative = cwd.and_then(|cwd| program.strip_prefix(cwd).ok());
    let display = match relative {
        Some(relative) if relative.components().count() == 1 => format!("./{}", relative.display()),
        Some(relative) => relative.display().to_string(),
        None => program.display().to_string(),
    };
    shell_quote(display)
}

/// Quotes `arg` for the shell if necessary.
pub fn shell_quote(arg: String) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "/._-+@%".contains(character);
    if arg.chars().all(is_plain) { arg } else { format!("'{}'", arg.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_displayed_program_path_is_runnable_from_a_shell() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        for directory in ["bin", "other", "a b"] {
            fs::create_dir(root.join(directory)).unwrap();
            fs::write(root.join(directory).join("ottla"), "").unwrap();
        }
        let program = root.join("bin/ottla");
        let invoke_as = |path: &[&str], cwd: &str| {
            let path: Vec<PathBuf> = path.iter().map(|directory| root.join(directory)).collect();
            invocation(&program, path.into_iter(), Some(&root.join(cwd)))
        };
        assert_eq!(invoke_as(&["bin", "other"], "other"), "ottla");
        assert_eq!(
            invoke_as(&["other", "bin"], ""),
            "bin/ottla",
            "the shell would find another one"
        );
        assert_eq!(invoke_as(&["nowhere"], "bin"), "./ottla");
        assert_eq!(invoke_as(&[], "other"), program.display().to_string());
        let spaced = invocation(&root.join("a b/ottla"), [].into_iter(), Some(&root));
        assert_eq!(spaced, "'a b/ottla'");
    }
}
