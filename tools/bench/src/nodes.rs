//! Selects the cluster for a benchmark: an existing cluster, or three nodes started in a temporary
//! directory.

use super::round_trip::RoundTripFlag;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
pub(super) use commands::demo::{ClusterAuthMode, TemporaryCluster, TemporaryClusterOptions};

/// The minimum free space to leave on the disk that the temporary nodes share with other programs.
const DISK_FREE_BYTES_MIN: u64 = 2 << 30;

/// The flags that select the cluster to measure.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Cluster")]
pub(super) struct NodesArgs {
    /// Start three nodes in a temporary directory under TMPDIR, and remove them afterwards
    #[arg(long)]
    pub(super) demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"], requires = "demo")]
    pub(super) engine: Option<String>,
    #[command(flatten)]
    pub(super) closed: BenchSecureFlag,
    #[command(flatten)]
    pub(super) network: RoundTripFlag,
}

/// The `--secure` flag, shared by several subcommands.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct BenchSecureFlag {
    /// Secure these nodes with TLS and password authentication
    #[arg(long, requires = "demo")]
    secure: bool,
}

impl BenchSecureFlag {
    /// Returns whether the nodes are secured or unsecured.
    pub(super) fn auth_mode(self) -> ClusterAuthMode {
        if self.secure { ClusterAuthMode::Secured } else { ClusterAuthMode::Unsecured }
    }
}

/// Fails if the disk of the temporary nodes is nearly full.
pub(super) fn check_disk(nodes: &TemporaryCluster) -> Result<(), Failure> {
    let Ok(disk) = rustix::fs::statvfs(nodes.data()) else { return Ok(()) };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free >= DISK_FREE_BYTES_MIN {
        return Ok(());
    }
    let path = nodes.data().display();
    let message = format!(
        "{path}: only {free} B are free on this disk, below the reserve of {DISK_FREE_BYTES_MIN} B"
    );
    Err(Failure::new(Exit::Failed, message).hint(
        "use a shorter --duration or a lower --rate, pass --keep 4GiB to `produce`, or set \
         TMPDIR to another disk",
    ))
}
