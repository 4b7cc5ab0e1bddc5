//! Where a benchmark runs: a cluster that is there, or three nodes of its own in a temporary directory.

pub(super) use crate::demo::{Access, Nodes, NodesWanted};
use crate::exit::Exit;
use crate::failure::Failure;
use clap::Args;

/// Less than this must not be left on the disk that our own nodes share with everybody.
const DISK_FREE_BYTES_MIN: u64 = 2 << 30;

/// Flags that say which cluster is measured.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Cluster")]
pub(super) struct NodesArgs {
    /// Start three nodes in a temporary directory (below TMPDIR), and remove them afterwards
    #[arg(long)]
    pub(super) demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"], requires = "demo")]
    pub(super) engine: Option<String>,
    #[command(flatten)]
    pub(super) closed: Closed,
}

/// Its own struct, as each switch has one.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct Closed {
    /// Close these nodes to strangers: encrypted connections, and a user who logs in
    #[arg(long, requires = "demo")]
    secure: bool,
}

impl Closed {
    /// Who may use the nodes.
    pub(super) fn access(self) -> Access {
        if self.secure { Access::Closed } else { Access::Open }
    }
}

/// Refuses to go on where the disk is nearly full.
pub(super) fn check_disk(nodes: &Nodes) -> Result<(), Failure> {
    let Ok(disk) = rustix::fs::statvfs(nodes.data()) else { return Ok(()) };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free >= DISK_FREE_BYTES_MIN {
        return Ok(());
    }
    let at = nodes.data().display();
    let why = format!("{at}: {free} B are free on this disk: {DISK_FREE_BYTES_MIN} are left alone");
    Err(Failure::new(Exit::Failed, why).hint(
        "measure for a shorter --duration or at a lower --rate, let `produce` --keep 4GiB, or set \
         TMPDIR to another disk",
    ))
}
