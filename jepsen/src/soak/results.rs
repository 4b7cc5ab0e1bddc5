//! The results file of a soak test, with one line per run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Intensity;
use crate::check::Verdict;

/// The format version of the lines.
const FORMAT_VERSION: u32 = 1;

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The format version of this line.
    pub form: u32,
    /// The server's version and a checksum of its binary.
    pub server: String,
    /// The run's seed.
    pub seed: u64,
    /// The client workload.
    pub workload: String,
    /// The load level.
    pub intensity: Intensity,
    /// The storage engine.
    pub engine: String,
    /// Whether the cluster was secured with TLS and authentication.
    pub is_closed: bool,
    /// The duration of the run, in seconds.
    pub seconds: f64,
    /// The checker's verdict, or `invalid` if the cluster did not recover.
    pub verdict: Verdict,
    /// The reasons for a verdict other than `valid`.
    pub reasons: Vec<String>,
    /// Records that were acknowledged.
    pub acknowledged: u64,
    /// Acknowledged records that were lost.
    pub lost: u64,
    /// Faults with a measured effect, by name.
    pub faults: BTreeMap<String, u64>,
    /// How long affected partitions acknowledged no writes, in milliseconds, by fault name.
    pub failovers_ms: BTreeMap<String, Vec<u64>>,
}

impl Entry {
    /// Creates an entry without results for a run of `server`.
    pub fn new(server: String, seed: u64, intensity: Intensity) -> Self {
        Self {
            form: FORMAT_VERSION,
            server,
            seed,
            workload: String::new(),
            intensity,
            engine: String::new(),
            is_closed: false,
            seconds: 0.0,
            verdict: Verdict::Unknown,
            reasons: Vec::new(),
            acknowledged: 0,
            lost: 0,
            faults: BTreeMap::new(),
            failovers_ms: BTreeMap::new(),
        }
    }
}

/// The results of all runs of a soak test.
#[derive(Debug)]
pub struct SoakResults {
    path: PathBuf,
    entries: Vec<Entry>,
}

/// The totals over all runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Totals {
    /// The number of runs, by verdict.
    pub runs: BTreeMap<String, u64>,
    /// Hours of load.
    pub hours: f64,
    /// Records that were acknowledged.
    pub acknowledged: u64,
    /// Acknowledged records that were lost.
    pub lost: u64,
    /// Faults with a measured effect, by name.
    pub faults: BTreeMap<String, u64>,
    /// The servers that were tested.
    pub servers: BTreeSet<String>,
}

impl SoakResults {
    /// Loads the results file, if it exists. An incomplete last line is truncated.
    pub fn open(path: &Path) -> io::Result<Self> {
        let text = match fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error),
        };
        let complete_len = text.rfind('\n').map_or(0, |end| end + 1);
        let mut entries = Vec::new();
        for (number, line) in text.get(..complete_len).unwrap_or_default().lines().enumerate() {
            let entry: Entry = serde_json::from_str(line).map_err(|error| {
                io::Error::other(format!("{}: line {}: {error}", path.display(), number + 1))
            })?;
            if entry.form != FORMAT_VERSION {
                let message = format!("{}: unknown format version {}", path.display(), entry.form);
                return Err(io::Error::other(message));
            }
            entries.push(entry);
        }
        if complete_len < text.len() {
            let length = u64::try_from(complete_len).map_err(io::Error::other)?;
            OpenOptions::new().write(true).open(path)?.set_len(length)?;
        }
        Ok(Self { path: path.to_owned(), entries })
    }

    /// Returns the results of all runs so far.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Appends a run's result and syncs it to disk.
    pub fn append(&mut self, entry: Entry) -> io::Result<()> {
        let line = serde_json::to_string(&entry)? + "\n";
        let mut file: File = OpenOptions::new().create(true).append(true).open(&self.path)?;
        file.write_all(line.as_bytes())?;
        file.sync_all()?;
        self.entries.push(entry);
        Ok(())
    }

    /// Returns the totals over all runs. Faults and records of inconclusive runs are not counted.
    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for entry in &self.entries {
            *totals.runs.entry(entry.verdict.to_string()).or_default() += 1;
            totals.servers.insert(entry.server.clone());
            if entry.verdict == Verdict::Unknown {
                continue;
            }
            totals.hours += entry.seconds / 3600.0;
            totals.acknowledged += entry.acknowledged;
            totals.lost += entry.lost;
            for (name, count) in &entry.faults {
                *totals.faults.entry(name.clone()).or_default() += count;
            }
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(seed: u64, verdict: Verdict) -> Entry {
        let faults = BTreeMap::from([("kill-leader".to_owned(), 50)]);
        let new = Entry::new("ottla 1".to_owned(), seed, Intensity::Light);
        Entry { verdict, faults, acknowledged: 1_000, seconds: 1_800.0, ..new }
    }

    #[test]
    fn soak_resumes_where_it_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("runs.ndjson");
        let mut results = SoakResults::open(&path).unwrap();
        results.append(entry(1, Verdict::Valid)).unwrap();
        results.append(entry(2, Verdict::Unknown)).unwrap();
        // Simulate a crash while the third entry was being written.
        let mut file = OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(br#"{"form":1,"server":"ott"#).unwrap();
        let mut results = SoakResults::open(&path).unwrap();
        assert_eq!(results.entries().len(), 2);
        results.append(entry(3, Verdict::Valid)).unwrap();
        let totals = SoakResults::open(&path).unwrap().totals();
        assert_eq!(totals.runs, BTreeMap::from([("unknown".into(), 1), ("valid".into(), 2)]));
        assert_eq!((totals.faults["kill-leader"], totals.acknowledged), (100, 2_000));
        assert!((totals.hours - 1.0).abs() < 1e-9);
    }

    #[test]
    fn soak_state_file_in_another_format_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("runs.ndjson");
        let later = Entry { form: 2, ..entry(1, Verdict::Valid) };
        fs::write(&path, serde_json::to_string(&later).unwrap() + "\n").unwrap();
        assert!(SoakResults::open(&path).unwrap_err().to_string().contains("format version 2"));
    }
}
