//! Moves a node's clock an hour forward and back again, using a preloaded library.
//!
//! Measured effect: whether the jump was visible in the `Date` header of the node's responses.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Effect, FaultInjection, InjectionError};
use crate::doctor::faketime;

/// The size of the jump.
const JUMP: &str = "+3600s";

pub(super) async fn jump(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let library = faketime().map_err(|error| InjectionError::Impossible(error.to_string()))?;
    let node = fault.pick_node()?;
    let _claim = fault.claim(&[node]).await?;
    let cluster = Arc::clone(&fault.context.cluster);
    let file = fault.context.dir.join(format!("clock-{}", fault.id));
    fs::write(&file, "+0\n")?;
    fault.record_start(&[node], &[]);
    // The library can only be preloaded at process start, so restart the node.
    cluster.set_variables(node, variables(library, file.clone()));
    cluster.kill(node).await?;
    fault.restart(&[node]).await?;
    let before = hour(&cluster.admin.date(node).await.map_err(InjectionError::Skipped)?);
    fs::write(&file, format!("{JUMP}\n"))?;
    fault.hold().await;
    let during = hour(&cluster.admin.date(node).await.map_err(InjectionError::Lasting)?);
    fs::write(&file, "+0\n")?;
    fault.hold().await;
    cluster.set_variables(node, Vec::new());
    cluster.kill(node).await?;
    fault.restart(&[node]).await?;
    Ok(Effect::default().with("clock_jumps_seen", u64::from(before != during)))
}

fn variables(library: PathBuf, file: PathBuf) -> Vec<(String, String)> {
    let text = |path: PathBuf| path.display().to_string();
    let pairs = [
        ("LD_PRELOAD", text(library)),
        ("FAKETIME_TIMESTAMP_FILE", text(file)),
        ("FAKETIME_NO_CACHE", "1".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    pairs.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Extracts the hour from a date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
fn hour(date: &str) -> Option<u32> {
    date.split_whitespace().nth(4)?.split(':').next()?.parse().ok()
}
