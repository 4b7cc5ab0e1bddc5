//! Measures the durable write throughput of each engine as a fraction of the raw disk's throughput.
//!
//! ```text
//! cargo bench -p storage --bench engines
//! OTTLA_BENCH_DIR=/mnt/data cargo bench -p storage --bench engines     another file system
//! ```
//!
//! Each benchmark case writes groups of entries across several logs, with one barrier after each
//! group. The baseline writes the same bytes per barrier to a single file with `pwrite` and
//! `fdatasync`. Because the speed of a shared disk varies over time, the baseline and the engines
//! alternate within each repetition, and the median is reported. Memory is touched beforehand;
//! otherwise, on a machine that returns free pages to its host, the benchmark would measure page
//! faults.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    missing_docs,
    reason = "a benchmark fails by panicking, and its numbers are small"
)]

use bytes::Bytes;
use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::disk::RealDisk;
use storage::engine::segment::SegmentEngine;
use storage::engine::sled::SledEngine;
use storage::engine::{Engine, Frame, SegmentId};
use storage::{EntryKind, GroupId, Header, Index, Offset, Position, Term};

const SEGMENT_BYTES: u64 = 64 << 20;
const REPETITIONS: usize = 7;
/// The maximum payload written in one run of a case.
const RUN_BYTES_MAX: usize = 96 << 20;
/// The time limit of one run, which stops a slow engine early.
const RUN_TIME_MAX: Duration = Duration::from_millis(700);
/// The amount of memory that is touched before each repetition.
const WARM_BYTES: usize = 256 << 20;

struct Case {
    logs: usize,
    entry_bytes: usize,
    entries_per_barrier: usize,
}

const CASES: [Case; 6] = [
    Case { logs: 1, entry_bytes: 64 << 10, entries_per_barrier: 1 },
    Case { logs: 1, entry_bytes: 64 << 10, entries_per_barrier: 16 },
    Case { logs: 16, entry_bytes: 64 << 10, entries_per_barrier: 16 },
    Case { logs: 1, entry_bytes: 1 << 10, entries_per_barrier: 1 },
    Case { logs: 1, entry_bytes: 1 << 10, entries_per_barrier: 1024 },
    Case { logs: 16, entry_bytes: 1 << 10, entries_per_barrier: 1024 },
];

/// Opens an engine under an empty directory.
type Open = fn(&Path) -> Box<dyn Engine>;

const ENGINES: [(&str, Open); 2] = [("segment", open_segment), ("sled", open_sled)];

fn open_segment(dir: &Path) -> Box<dyn Engine> {
    Box::new(SegmentEngine::open(Arc::new(RealDisk), dir, SEGMENT_BYTES).unwrap())
}

fn open_sled(dir: &Path) -> Box<dyn Engine> {
    Box::new(SledEngine::open(dir).unwrap())
}

fn main() -> io::Result<()> {
    // `cargo test --benches` also runs this binary, only to check that it starts.
    if !std::env::args().any(|arg| arg == "--bench") {
        return Ok(());
    }
    let root = std::env::var_os("OTTLA_BENCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let mut out = io::stdout().lock();
    write!(out, "{:>5} {:>9} {:>8} {:>10}", "logs", "entry", "barrier", "raw MB/s")?;
    for (name, _) in ENGINES {
        write!(out, " {:>13} {:>6}", format!("{name} MB/s"), "of raw")?;
    }
    writeln!(out)?;
    for case in CASES {
        let (raw, engines) = measure(&case, &root);
        let group_bytes = case.entry_bytes * case.entries_per_barrier;
        let logs = case.logs;
        let entry = format_size(case.entry_bytes);
        let barrier = format_size(group_bytes);
        write!(out, "{logs:>5} {entry:>9} {barrier:>8} {:>10.0}", median(&raw))?;
        for speeds in engines {
            // Compute the ratio per repetition, because adjacent runs see similar disk conditions.
            let fractions: Vec<f64> =
                speeds.iter().zip(&raw).map(|(engine, raw)| engine / raw).collect();
            write!(out, " {:>13.0} {:>6.2}", median(&speeds), median(&fractions))?;
        }
        writeln!(out)?;
        out.flush()?;
    }
    Ok(())
}

/// Returns the throughput in MB/s of the raw file and of each engine, with one value per
/// repetition.
fn measure(case: &Case, root: &Path) -> (Vec<f64>, Vec<Vec<f64>>) {
    let payload = incompressible(case.entry_bytes);
    let mut raw = Vec::new();
    let mut engines = vec![Vec::new(); ENGINES.len()];
    for _ in 0..REPETITIONS {
        warm_memory();
        let dir = tempfile::tempdir_in(root).unwrap();
        raw.push(run_raw(case, &payload, dir.path()));
        for ((_, open), speeds) in ENGINES.iter().zip(&mut engines) {
            let dir = tempfile::tempdir_in(root).unwrap();
            speeds.push(run_engine(case, &payload, &*open(dir.path())));
        }
    }
    (raw, engines)
}

fn run_raw(case: &Case, payload: &Bytes, dir: &Path) -> f64 {
    let file = File::options().create_new(true).write(true).open(dir.join("raw")).unwrap();
    let group = payload.repeat(case.entries_per_barrier);
    let mut position = 0;
    measure_throughput(group.len(), || {
        file.write_all_at(&group, position).unwrap();
        file.sync_data().unwrap();
        position += group.len() as u64;
    })
}

fn run_engine(case: &Case, payload: &Bytes, engine: &dyn Engine) -> f64 {
    let mut logs: Vec<BenchLog> =
        (0..case.logs).map(|group| BenchLog::create(engine, group as u64)).collect();
    let mut next_log = 0;
    measure_throughput(case.entry_bytes * case.entries_per_barrier, || {
        for _ in 0..case.entries_per_barrier {
            logs[next_log % case.logs].pending.push(payload.clone());
            next_log += 1;
        }
        let mut dirty = Vec::with_capacity(case.logs);
        for log in logs.iter_mut().filter(|log| !log.pending.is_empty()) {
            dirty.push(log.write(engine));
        }
        engine.barrier(&dirty).unwrap();
    })
}

/// Calls `write_group` until the byte limit or the time limit is reached, and returns the
/// throughput in MB/s.
fn measure_throughput(group_bytes: usize, mut write_group: impl FnMut()) -> f64 {
    let start = Instant::now();
    let mut bytes = 0;
    while bytes < RUN_BYTES_MAX && start.elapsed() < RUN_TIME_MAX {
        write_group();
        bytes += group_bytes;
    }
    bytes as f64 / 1e6 / start.elapsed().as_secs_f64()
}

/// A minimal stand-in for the log layer above an engine.
struct BenchLog {
    segment: SegmentId,
    next: Index,
    bytes: u64,
    pending: Vec<Bytes>,
}

impl BenchLog {
    fn create(engine: &dyn Engine, group: u64) -> Self {
        let segment = SegmentId { group: GroupId::new(group), first: Index::ZERO };
        engine.create(segment, Offset::ZERO).unwrap();
        Self { segment, next: Index::ZERO, bytes: 0, pending: Vec::new() }
    }

    fn write(&mut self, engine: &dyn Engine) -> SegmentId {
        let frames: Vec<Frame> = self
            .pending
            .drain(..)
            .map(|payload| {
                let header = Header {
                    position: Position::new(Term::new(1), self.next),
                    kind: EntryKind::Data,
                    base_offset: Offset::new(self.next.get()),
                    record_count: 1,
                    max_timestamp: 0,
                    payload_len: payload.len() as u32,
                };
                self.next = self.next.next();
                self.bytes += storage::engine::segment::frame_bytes(header.payload_len);
                Frame { header, payload, durable: None }
            })
            .collect();
        if self.bytes > SEGMENT_BYTES - storage::engine::segment::HEADER_BYTES {
            engine.barrier(&[self.segment]).unwrap();
            self.segment.first = frames[0].header.position.index;
            engine.create(self.segment, frames[0].header.base_offset).unwrap();
            self.bytes = 0;
        }
        engine.write(self.segment, &frames).unwrap();
        self.segment
    }
}

fn incompressible(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    SmallRng::seed_from_u64(1).fill_bytes(&mut bytes);
    bytes.into()
}

/// Touches free memory, so that its pages are resident before the measurement.
fn warm_memory() {
    let mut memory = vec![0_u8; WARM_BYTES];
    memory.iter_mut().step_by(4096).for_each(|byte| *byte = 1);
    std::hint::black_box(&memory);
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

fn format_size(bytes: usize) -> String {
    if bytes >= 1 << 20 { format!("{} MiB", bytes >> 20) } else { format!("{} KiB", bytes >> 10) }
}
