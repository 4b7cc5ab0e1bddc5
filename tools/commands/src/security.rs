//! `ottla security`: creates the certificates and the first administrator of a secured cluster.

mod list;
mod replace_ca;
mod revoke;

use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::program;
use client::{Call, Client};
use jiff::Timestamp;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_core::security::UserName;
use server_core::security::folder::{ADMIN_PASSWORD, AUTHORITY, ClusterFolder};
use server_core::security::tls::BrokerCertificates;
use server_core::tasks::boxed;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use uuid::Uuid;

/// The subcommands of `ottla security`.
#[derive(Debug, Subcommand)]
pub enum SecurityCommand {
    /// Create a CA, node certificates and the first administrator for a cluster
    Init(InitArgs),
    /// Issue or renew a certificate for a node or a user
    Issue(IssueArgs),
    /// Revoke all certificates of a node or a user, or a single certificate
    Revoke(revoke::RevokeArgs),
    /// List the trusted CAs and the issued certificates
    List(list::ListArgs),
    /// Replace the CA of a running cluster, in three steps
    ReplaceCa(replace_ca::ReplaceCaArgs),
}

/// A node id and the host names for its certificate.
#[derive(Debug, Clone)]
struct NodeNames {
    id: NodeId,
    hosts: Vec<String>,
}

impl FromStr for NodeNames {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (id, hosts) = text.split_once('=').unwrap_or((text, ""));
        let id = id.parse().ok().filter(|id| (1..=NodeId::MAX.0).contains(id));
        let id = id.ok_or_else(|| format!("{text:?} is not ID=HOST, as in 1=a.example"))?;
        let hosts = hosts.split('+').filter(|host| !host.is_empty()).map(str::to_owned);
        Ok(Self { id: NodeId(id), hosts: hosts.collect() })
    }
}

/// Flags of `ottla security init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The output directory
    #[arg(default_value = "ottla-security")]
    folder: PathBuf,
    /// A node id and the node's host names or IP addresses, joined by +; repeatable
    #[arg(long = "node", value_name = "ID=HOST", required = true)]
    nodes: Vec<NodeNames>,
    /// The id of an existing unsecured cluster, as shown by `ottla cluster info`
    #[arg(long, value_name = "ID")]
    cluster: Option<Uuid>,
}

/// Flags of `ottla security issue`.
#[derive(Debug, Args)]
pub struct IssueArgs {
    /// The directory that `ottla security init` created
    #[arg(default_value = "ottla-security")]
    folder: PathBuf,
    #[command(flatten)]
    whom: CertificateSubject,
}

/// The subject of a certificate: a node or a user.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct CertificateSubject {
    /// A node id and the node's host names or IP addresses, joined by +
    #[arg(long, value_name = "ID=HOST")]
    node: Option<NodeNames>,
    /// The user that the certificate is for
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

/// The result of `ottla security init`.
#[derive(Debug, Serialize)]
struct SecurityInitSummary {
    folder: PathBuf,
    cluster: Uuid,
    nodes: Vec<PathBuf>,
}

/// Runs an `ottla security` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: SecurityCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        SecurityCommand::Init(args) => {
            let cluster = args.cluster.unwrap_or_else(Uuid::new_v4);
            let folder = ClusterFolder::create(&args.folder, cluster).map_err(io_failure)?;
            let issue = |node: &NodeNames| folder.issue_node(node.id, &node.hosts);
            let nodes: Result<Vec<PathBuf>, _> = args.nodes.iter().map(issue).collect();
            let summary = SecurityInitSummary {
                cluster,
                nodes: nodes.map_err(io_failure)?,
                folder: args.folder,
            };
            output.result(&summary, next_steps)?;
            if args.cluster.is_some() {
                output.warn(
                    "if this cluster is already secured, it keeps its passwords, so the new \
                     admin.password will not work. To replace its CA, run `ottla security \
                     replace-ca start` on its existing directory instead",
                );
            }
        }
        SecurityCommand::Revoke(args) => revoke::run(args, output)?,
        SecurityCommand::List(args) => list::run(&args, output)?,
        SecurityCommand::ReplaceCa(args) => Box::pin(replace_ca::run(args, client, output)).await?,
        SecurityCommand::Issue(IssueArgs { folder, whom: subject }) => {
            let folder = ClusterFolder::open(&folder).map_err(io_failure)?;
            let paths = match (subject.node, subject.user) {
                (Some(node), _) => {
                    vec![folder.issue_node(node.id, &node.hosts).map_err(io_failure)?]
                }
                (None, Some(user)) => {
                    let (certificate, key) =
                        folder.issue_user(&parse_user_name(&user)?).map_err(io_failure)?;
                    vec![certificate, key]
                }
                (None, None) => Vec::new(),
            };
            let lines = |summary: &Vec<PathBuf>| {
                summary.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join("\n")
            };
            output.result(&paths, lines)?;
            if let Some(expires) = folder.early_ca_expiry().map_err(io_failure)? {
                output.warn(format!(
                    "the CA is valid only until {}, and most clients reject its certificates after \
                     that; run `ottla security replace-ca start`",
                    format_date(expires)
                ));
            }
        }
    }
    Ok(Exit::Done)
}

/// Returns the certificates of the brokers that report them.
pub(super) async fn broker_certificates(
    client: &Client,
) -> Result<Vec<BrokerCertificates>, client::Error> {
    #[derive(Deserialize)]
    struct Response {
        brokers: Vec<BrokerCertificates>,
    }
    let response: Response = client.call(&Call::get("/v1/cluster/certificates")).await?.json()?;
    Ok(response.brokers)
}

/// Formats seconds since the Unix epoch as a UTC date.
fn format_date(seconds: i64) -> String {
    Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX).strftime("%F").to_string()
}

fn parse_user_name(user: &str) -> Result<UserName, Failure> {
    UserName::external(user).map_err(|error| Failure::new(Exit::Usage, error.message))
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn io_failure(error: std::io::Error) -> Failure {
    let exists = error.kind() == std::io::ErrorKind::AlreadyExists;
    Failure::new(if exists { Exit::Conflict } else { Exit::Failed }, error.to_string())
}

fn next_steps(summary: &SecurityInitSummary) -> String {
    let ottla = program::name();
    let nodes: Vec<String> =
        summary.nodes.iter().map(|node| format!("  {}", node.display())).collect();
    let first = summary.nodes.first().map_or_default(|node| node.display().to_string());
    format!(
        "\
created the files for {} nodes; give each node only its own directory:
{}

  {ottla} server --secure {first} --node-id … --http …    # on each node
{}
  {ottla} cluster info

Do not copy {} to the nodes: it is the CA key, which signs certificates.",
        summary.nodes.len(),
        nodes.join("\n"),
        export_line(&summary.folder, "https://HOST:8080"),
        summary.folder.join("ca.key").display(),
    )
}

/// Returns the shell `export` line that makes commands connect to a secured cluster as its
/// administrator.
pub(crate) fn export_line(folder: &Path, server: &str) -> String {
    let ca = folder.join(AUTHORITY);
    let password = folder.join(ADMIN_PASSWORD);
    format!(
        "  export OTTLA_SERVER={server} OTTLA_CA={} OTTLA_CREDENTIALS={}",
        ca.display(),
        password.display()
    )
}
