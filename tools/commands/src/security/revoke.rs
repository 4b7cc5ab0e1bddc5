//! `ottla security revoke`: revokes certificates, and says which ones it cannot reach.

use super::{NodeNames, io_failure, parse_user_name};
use clap::Args;
use cli::failure::Failure;
use cli::output::Output;
use server_core::security::certificate::Holder;
use server_core::security::folder::{ClusterFolder, Revocation};
use std::io;
use std::path::PathBuf;

/// Flags of `ottla security revoke`.
#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// The directory that `ottla security init` created
    #[arg(default_value = "ottla-security")]
    folder: PathBuf,
    #[command(flatten)]
    target: RevocationTarget,
    /// Revoke the node or user even if the directory knows none of its certificates
    #[arg(long, conflicts_with_all = ["serial", "certificate"])]
    force: bool,
}

/// The certificates to revoke.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct RevocationTarget {
    /// Revoke all certificates of this node
    #[arg(long, value_name = "ID")]
    node: Option<NodeNames>,
    /// Revoke all certificates of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Revoke only the certificate with this serial number, as shown by `ottla security list`
    #[arg(long, value_name = "HEX")]
    serial: Option<String>,
    /// Revoke only the certificate in this PEM file
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
}

pub(super) fn run(args: RevokeArgs, output: &mut Output) -> Result<(), Failure> {
    let folder = ClusterFolder::open(&args.folder).map_err(io_failure)?;
    let cluster = folder.cluster().map_err(io_failure)?;
    let RevocationTarget { node, user, serial, certificate } = args.target;
    let revocation = if let Some(node) = node {
        revoke_holder(&folder, &Holder::Node(cluster, node.id), args.force, output)
    } else if let Some(user) = user {
        revoke_holder(&folder, &Holder::User(cluster, parse_user_name(&user)?), args.force, output)
    } else if let Some(path) = certificate {
        folder.revoke_file(&path)
    } else {
        folder.revoke_serial(&serial.unwrap_or_default())
    };
    let revocation = revocation.map_err(io_failure)?;
    for serial in &revocation.serials {
        output.note(format!("revoked the certificate {serial}"));
    }
    output.result(&revocation.list, |list| {
        let list = list.display();
        format!("{list}: copy it into the security directory of every node; the nodes load it automatically")
    })?;
    Ok(())
}

fn revoke_holder(
    folder: &ClusterFolder,
    holder: &Holder,
    allows_unknown: bool,
    output: &Output,
) -> io::Result<Revocation> {
    let revocation = folder.revoke_holder(holder, allows_unknown)?;
    if folder.may_lack_records()? || revocation.serials.is_empty() {
        output.warn(
            "this directory may lack the serial numbers of earlier certificates, which Ottla 0.4 \
             did not record. They are revoked by name, which only nodes of version 0.5 or later \
             enforce. For older nodes and other programs, revoke each with --certificate FILE, or \
             run `ottla security replace-ca`",
        );
    }
    if matches!(holder, Holder::User(..)) {
        for subject in folder.foreign_authorities()? {
            output.warn(format!(
                "ca.crt also trusts {subject}. A certificate of that CA that has the user only in \
                 its subject stays valid: revoke it there, or run `ottla user delete`"
            ));
        }
    }
    Ok(revocation)
}
