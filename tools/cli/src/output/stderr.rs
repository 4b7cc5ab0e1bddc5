//! Writes lines to standard error without garbling a spinner, and remembers the recent ones.

use indicatif::{ProgressBar, WeakProgressBar};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

/// The maximum number of lines that are remembered.
const RECENT_LINES_MAX: usize = 64;
/// How long a line is remembered after it was last printed or looked up.
const RECENT_AGE_MAX: Duration = Duration::from_mins(1);

/// The spinner that was started last.
static SPINNER: Mutex<Option<WeakProgressBar>> = Mutex::new(None);
/// The recent lines, oldest first, with the time of their last use.
static RECENT: Mutex<VecDeque<(String, Instant)>> = Mutex::new(VecDeque::new());

/// Makes later lines appear above `spinner`.
pub(super) fn set_spinner(spinner: &ProgressBar) {
    *SPINNER.lock() = Some(spinner.downgrade());
}

/// Writes a line. Write errors are ignored, because there is nowhere to report them.
pub fn print(line: &str) {
    let write = || drop(writeln!(io::stderr(), "{line}"));
    let spinner = SPINNER.lock().as_ref().and_then(WeakProgressBar::upgrade);
    match spinner.filter(|spinner| !spinner.is_finished()) {
        Some(spinner) => spinner.suspend(write),
        None => write(),
    }
    let mut recent = RECENT.lock();
    if recent.len() == RECENT_LINES_MAX {
        recent.pop_front();
    }
    recent.push_back((line.to_owned(), Instant::now()));
}

/// Returns whether a recent line contains `text`. That line then stays recent, so a lasting
/// condition is printed once.
pub(crate) fn was_printed(text: &str) -> bool {
    let mut recent = RECENT.lock();
    recent.retain(|(_, used_at)| used_at.elapsed() < RECENT_AGE_MAX);
    let found = recent.iter_mut().find(|(line, _)| line.contains(text));
    found.map(|(_, used_at)| *used_at = Instant::now()).is_some()
}
