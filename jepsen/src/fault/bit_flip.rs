//! Flips a bit on the disk of a stopped node, well before the end of a log.
//!
//! The node must detect the corruption and not serve the data. The bit is restored once the node has logged an error.
//! Measured effect: bits flipped and errors logged.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::injection::RECOVERY_PATIENCE;
use super::torn::last_segments;
use super::{Effect, Strike, Trouble};
use crate::timeouts::Patience;

/// The minimum log size. A shorter log may consist entirely of frames that are not yet known to be durable.
const CONTENT_BYTES_MIN: usize = 16 << 10;

pub(super) async fn strike(stage: &mut Strike) -> Result<Effect, Trouble> {
    let node = stage.a_follower().await?;
    let _claim = stage.claim(&[node]).await?;
    let segments = last_segments(&stage.cluster().node(node).site.data)?;
    let mut long = Vec::new();
    for segment in segments {
        let bytes = fs::read(&segment)?;
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        if end >= CONTENT_BYTES_MIN {
            long.push((segment, end));
        }
    }
    let Some((segment, end)) = long.choose(&mut stage.dice).cloned() else {
        return Err(Trouble::Skipped(format!("no log has {CONTENT_BYTES_MIN} bytes yet")));
    };
    let place = stage.dice.random_range(end / 4..end / 2);
    let bit = 1_u8 << stage.dice.random_range(0..8);
    stage.begins(&[node], &[]);
    stage.cluster().kill(node).await?;
    flip(&segment, place, bit)?;
    let said = stage.cluster().log_text(node).len();
    stage.cluster().start(node).await?;
    stage.hold().await;
    let told = told_or_ready(stage, node, said).await;
    let effect = Effect::default().with("bits_flipped", 1).with("errors_told", told);
    if told == 0 {
        // The node reported no error, so leave the bit flipped: if it matters, the final checks detect it.
        stage.until_whole().await?;
        return Ok(effect);
    }
    stage.cluster().kill(node).await?;
    flip(&segment, place, bit)?;
    stage.revive(&[node]).await?;
    Ok(effect)
}

/// Waits until a node logs an error or becomes ready. Returns the number of error lines after byte `since` of its log.
async fn told_or_ready(stage: &Strike, node: u8, since: usize) -> u64 {
    let errors = || {
        let text = stage.cluster().log_text(node);
        let lines = text.get(since..).unwrap_or_default().lines();
        u64::try_from(lines.filter(|line| line.contains("ERROR")).count()).unwrap_or(u64::MAX)
    };
    let mut patience = Patience::of(RECOVERY_PATIENCE);
    let served = patience.until(async || match errors() {
        0 => stage.cluster().admin.ready(node).await,
        _ => Ok(()),
    });
    // Ignore a timeout: a node that never becomes ready fails the recovery check later.
    served.await.ok();
    errors()
}

fn flip(file: &Path, place: usize, bit: u8) -> io::Result<()> {
    let place = u64::try_from(place).map_err(io::Error::other)?;
    let file = OpenOptions::new().read(true).write(true).open(file)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, place)?;
    file.write_all_at(&byte.map(|byte| byte ^ bit), place)?;
    file.sync_all()
}
