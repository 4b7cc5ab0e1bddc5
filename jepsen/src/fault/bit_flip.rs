//! Flips a bit on the disk of a stopped node, well before the end of a log.
//!
//! The node must not serve the damaged data, and must heal its log without help. Measured effect:
//! bits flipped.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::torn::last_segments;
use super::{Effect, FaultInjection, InjectionError};

/// The minimum log size. A shorter log may consist entirely of frames that are not yet known to be
/// durable.
const CONTENT_BYTES_MIN: usize = 16 << 10;

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_follower().await?;
    let _claim = fault.claim(&[node]).await?;
    let segments = last_segments(&fault.cluster().node(node).site.data)?;
    let mut candidates = Vec::new();
    for segment in segments {
        let bytes = fs::read(&segment)?;
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        if end >= CONTENT_BYTES_MIN {
            candidates.push((segment, end));
        }
    }
    let Some((segment, end)) = candidates.choose(&mut fault.rng).cloned() else {
        return Err(InjectionError::Skipped(format!("no log has {CONTENT_BYTES_MIN} bytes yet")));
    };
    let position = fault.rng.random_range(end / 4..end / 2);
    let bit = 1_u8 << fault.rng.random_range(0..8);
    fault.record_start(&[node], &[]);
    fault.cluster().kill(node).await?;
    flip(&segment, position, bit)?;
    fault.cluster().start(node).await?;
    fault.hold().await;
    fault.wait_in_sync().await?;
    Ok(Effect::default().with("bits_flipped", 1))
}

fn flip(file: &Path, position: usize, bit: u8) -> io::Result<()> {
    let position = u64::try_from(position).map_err(io::Error::other)?;
    let file = OpenOptions::new().read(true).write(true).open(file)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, position)?;
    file.write_all_at(&byte.map(|byte| byte ^ bit), position)?;
    file.sync_all()
}
