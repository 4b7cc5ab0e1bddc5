//! Simulates a torn write by adding bytes that are not a valid frame past the end of a killed
//! node's logs.
//!
//! The node must truncate them and lose no data. Measured effect: bytes written.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::RngExt;

use super::{Effect, FaultInjection, InjectionError};

/// The maximum number of garbage bytes per log.
const GARBAGE_BYTES_MAX: usize = 3000;

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_node()?;
    let _claim = fault.claim(&[node]).await?;
    fault.record_start(&[node], &[]);
    fault.cluster().kill(node).await?;
    let mut effect = Effect::default();
    for segment in last_segments(&fault.cluster().node(node).site.data)? {
        let bytes = fs::read(&segment)?;
        let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let length = fault.rng.random_range(1..=GARBAGE_BYTES_MAX);
        let mut garbage = vec![0; length];
        fault.rng.fill(garbage.as_mut_slice());
        let file = OpenOptions::new().write(true).open(&segment)?;
        // Skip eight bytes, because the last frame may end in that many zeros.
        file.write_all_at(&garbage, u64::try_from(end + 8).unwrap_or(0))?;
        file.sync_all()?;
        effect.add("bytes_torn", u64::try_from(length).unwrap_or(0));
    }
    fault.hold().await;
    fault.restart(&[node]).await?;
    Ok(effect)
}

/// Returns the newest segment of each log under a node's data directory.
pub(super) fn last_segments(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut last = Vec::new();
    let mut pending = vec![data.to_owned()];
    while let Some(dir) = pending.pop() {
        let mut segments = Vec::new();
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.is_dir() {
                pending.push(path);
            } else if path.extension().is_some_and(|extension| extension == "log") {
                segments.push(path);
            }
        }
        last.extend(segments.into_iter().max());
    }
    last.sort();
    Ok(last)
}
