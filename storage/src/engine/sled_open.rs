//! Opens the database of the sled engine, and replaces a damaged one with its readable rows.
//!
//! sled cannot overwrite a page that it cannot read, so entries can be repaired only in a new
//! database. The damaged one is kept, because it may hold the last copy of some records.

use crate::database::{DATA_FILE, Database, catching, from_sled, remove_dir_if_present};
use crate::finding::{Finding, LastStop, Restart};
use crate::flush_counter::{COUNT_KEY, FlushCounts};
use crate::{Fault, numbers, sled_file};
use std::fs;
use std::io;
use std::path::Path;

/// The engine's trees. Each key begins with a group and an index.
const TREES: [&str; 2] = ["entries", "segments"];
/// Marks a database of which sled has skipped a part. Opening it erases the evidence.
const SKIPPED_FILE: &str = "incomplete";

/// The readable part of a damaged database.
#[derive(Debug, Clone, Copy, Default)]
struct Salvaged {
    /// The flush that the rows belong to, or 0 if that is unknown.
    flush: u64,
    rows: u64,
    has_gaps: bool,
}

impl Salvaged {
    /// Returns whether the logs will notice all that these rows lack.
    fn is_safe(self, counts: Option<FlushCounts>, last_stop: LastStop) -> bool {
        let is_complete = !self.has_gaps && counts.is_some_and(|it| self.flush >= it.last);
        let revives = self.rows > 0 && counts.is_none_or(|it| self.flush < it.last_rewrite);
        is_complete || (last_stop == LastStop::Clean && !revives)
    }
}

pub(super) fn open(
    dir: &Path,
    cache_bytes: usize,
    restart: Restart,
) -> io::Result<(Database, Option<Finding>)> {
    let new = dir.with_extension("new");
    if new.exists() && !dir.exists() {
        // A crash came between the two renames below.
        fs::rename(&new, dir)?;
    }
    let counts = FlushCounts::read(dir)?;
    let durable = counts.map_or(u64::from(restart.last_stop != LastStop::Unknown), |it| it.last);
    let checked = sled_file::check(dir)?;
    let skipped = dir.join(SKIPPED_FILE);
    if checked.has_skipped_segment {
        fs::write(&skipped, [])?;
    }
    let is_mixed = skipped.exists();
    let opened = Database::open(dir, cache_bytes);
    let (source, reason) = match opened.map(|database| (verify(&database), database)) {
        Ok((Ok(_), database)) if is_mixed => (Some(database), "a part is unreadable".to_owned()),
        Ok((Ok(last), database)) if last >= durable => {
            let last_rewrite = counts.map_or(last, |it| it.last_rewrite);
            let message = "entries/db has a flipped bit; it is corrected at startup";
            let finding = checked.is_corrected.then(|| Finding::repaired(message.to_owned()));
            return Ok((database.count_flushes(FlushCounts { last, last_rewrite })?, finding));
        }
        Ok((Ok(last), database)) => {
            (Some(database), format!("it went back from flush {durable} to flush {last}"))
        }
        Ok((Err(error), database)) if is_damage(&error) => (Some(database), error.to_string()),
        Err(error) if is_damage(&error) => (None, error.to_string()),
        Ok((Err(error), _)) | Err(error) => return Err(error),
    };

    let damage = format!("the database in entries/ is damaged ({reason})");
    remove_dir_if_present(&new)?;
    let finding = salvage(source, dir, &new, cache_bytes).and_then(|mut salvaged| {
        if is_mixed {
            salvaged.flush = 0;
        }
        if salvaged.is_safe(counts, restart.last_stop) {
            Ok(Finding::repaired(format!("{damage}; its readable entries are kept at startup")))
        } else {
            restart.accept(&damage)
        }
    });
    let finding = finding.inspect_err(|_| drop(fs::remove_dir_all(&new)))?;
    let mut names = (1..u32::MAX).map(|number| dir.with_extension(format!("damaged-{number}")));
    fs::rename(dir, names.find(|name| !name.exists()).ok_or(io::ErrorKind::AlreadyExists)?)?;
    fs::rename(&new, dir)?;
    let counts = FlushCounts::read(dir)?.unwrap_or_default();
    Ok((Database::open(dir, cache_bytes)?.count_flushes(counts)?, Some(finding)))
}

fn is_damage(error: &io::Error) -> bool {
    Fault::of(error) == Fault::Damaged
}

fn unless_damaged<T>(read: impl FnOnce() -> io::Result<T>) -> io::Result<Option<T>> {
    match catching(read) {
        Err(error) if is_damage(&error) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Reads every row, and returns the number of the last flush.
fn verify(database: &Database) -> io::Result<u64> {
    catching(|| {
        for name in TREES {
            database.tree(name)?.iter().try_for_each(|row| row.map(drop)).map_err(from_sled)?;
        }
        last_flush(database)
    })
}

fn last_flush(database: &Database) -> io::Result<u64> {
    let row = database.root().get(COUNT_KEY).map_err(from_sled)?;
    Ok(row.and_then(|row| numbers::decode(&row)).map_or(0, |[flush]| flush))
}

/// Copies the readable rows of the database in `dir` to a new one. `source` is that database, if it
/// has opened.
fn salvage(
    mut source: Option<Database>,
    dir: &Path,
    new: &Path,
    cache_bytes: usize,
) -> io::Result<Salvaged> {
    let target = Database::open(new, cache_bytes)?;
    let scratch = new.join("source");
    if source.is_none() {
        // sled derives its other files from the data file, but erases all that follows damage.
        fs::create_dir(&scratch)?;
        fs::copy(dir.join(DATA_FILE), scratch.join(DATA_FILE))?;
        source = unless_damaged(|| Database::open(&scratch, cache_bytes))?;
    }
    let mut salvaged = Salvaged::default();
    if let Some(source) = source {
        salvaged.flush = unless_damaged(|| last_flush(&source))?.unwrap_or(0);
        for name in TREES {
            match unless_damaged(|| source.tree(name))? {
                Some(tree) => copy_tree(&tree, &target.tree(name)?, &mut salvaged)?,
                None => salvaged.has_gaps = true,
            }
        }
    }
    remove_dir_if_present(&scratch)?;
    target.count_flushes(FlushCounts::default())?;
    Ok(salvaged)
}

fn copy_tree(from: &sled::Tree, to: &sled::Tree, salvaged: &mut Salvaged) -> io::Result<()> {
    let read =
        |rows: &mut sled::Iter| unless_damaged(|| rows.next().transpose().map_err(from_sled));
    let rows_from = |entry: u128| from.range(entry.to_be_bytes()..);
    let mut entry = 0;
    let mut rows = rows_from(entry);
    loop {
        match read(&mut rows)? {
            Some(Some((key, value))) => {
                entry = key.first_chunk().map_or(entry, |prefix| u128::from_be_bytes(*prefix));
                to.insert(key, value).map_err(from_sled)?;
                salvaged.rows += 1;
            }
            Some(None) => return Ok(()),
            None => {
                salvaged.has_gaps = true;
                let is_readable = |entry| Ok(read(&mut rows_from(entry))?.is_some());
                let Some(next) = first_after(entry, is_readable)? else { return Ok(()) };
                entry = next;
                rows = rows_from(entry);
            }
        }
    }
}

/// Finds the end of the unreadable range that follows `low`, by doubling and then halving a step.
fn first_after(
    mut low: u128,
    is_readable: impl Fn(u128) -> io::Result<bool>,
) -> io::Result<Option<u128>> {
    let mut high = low.saturating_add(1);
    while low < high && !is_readable(high)? {
        (low, high) = (high, high.saturating_add((high - low).saturating_mul(2)));
    }
    while high - low > 1 {
        let middle = low.midpoint(high);
        if is_readable(middle)? {
            high = middle;
        } else {
            low = middle;
        }
    }
    Ok((low < high).then_some(high))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_database_is_safe_only_after_a_clean_stop() {
        let counts = Some(FlushCounts { last: 9, last_rewrite: 5 });
        for (flush, rows, has_gaps, after_clean_stop, after_crash) in [
            (9, 1, false, true, true),
            (9, 1, true, true, false),
            (5, 1, false, true, false),
            (4, 1, false, false, false),
            (0, 0, false, true, false),
        ] {
            let left = Salvaged { flush, rows, has_gaps };
            assert_eq!(left.is_safe(counts, LastStop::Clean), after_clean_stop, "{left:?}");
            assert_eq!(left.is_safe(counts, LastStop::Crash), after_crash, "{left:?}");
        }
    }

    #[test]
    fn the_search_finds_the_first_readable_key() {
        for first in [8, 9, 1000, 3 << 64, u128::MAX] {
            assert_eq!(first_after(7, |key| Ok(key >= first)).unwrap(), Some(first));
        }
        assert_eq!(first_after(7, |_| Ok(false)).unwrap(), None);
    }
}
