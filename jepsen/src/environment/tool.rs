//! Runs the system tools that the harness depends on, such as `ip`, `mount`, `losetup` and
//! `strace`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Runs a program to completion and returns its standard output. On failure, the error includes its
/// standard error.
pub(crate) fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let failure =
        |reason: &str| io::Error::other(format!("{program} {}: {reason}", arguments.join(" ")));
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| failure(&error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(failure(&format!("{} ({})", stderr.trim(), output.status)))
}

/// Converts a path to a command-line argument. Fails if it is not UTF-8.
pub(crate) fn argument(path: &Path) -> io::Result<&str> {
    path.to_str().ok_or_else(|| io::Error::other(format!("{} is not UTF-8", path.display())))
}

/// Returns the path of a program, if it is installed.
pub fn find(program: &str) -> Option<PathBuf> {
    // An unprivileged user's PATH often lacks the sbin directories.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let sbin_dirs = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path)
        .chain(sbin_dirs)
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_program_error_includes_its_output() {
        assert_eq!(run("sh", &["-c", "echo out"]).unwrap(), "out");
        let error = run("sh", &["-c", "echo no luck >&2; exit 3"]).unwrap_err().to_string();
        assert!(error.contains("no luck") && error.contains('3'), "{error}");
        assert!(find("sh").is_some() && find("no-such-program").is_none());
    }
}
