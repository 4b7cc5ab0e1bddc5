//! `ottla security replace-ca`: takes one step of a CA replacement, once the cluster is ready.

use super::{broker_certificates, io_failure};
use clap::{Args, ValueEnum};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::program;
use client::Client;
use serde::Serialize;
use server_core::security::folder::{CaReplacement, ClusterFolder};
use server_core::security::tls::BrokerCertificates;
use std::path::PathBuf;

const COPY_HINT: &str =
    "copy each node's directory to its node, which loads it within ten seconds; then try again";
const OFFLINE_HINT: &str = "this step checks every broker, using --server, --ca and --credentials; \
    if that is impossible, make sure that all nodes have their current files and pass --offline";

/// Flags of `ottla security replace-ca`.
#[derive(Debug, Args)]
pub struct ReplaceCaArgs {
    /// The step to take; after each, copy the node directories to the nodes
    step: Step,
    /// The directory that `ottla security init` created
    #[arg(default_value = "ottla-security")]
    folder: PathBuf,
    /// Skip the checks that query the cluster
    #[arg(long)]
    pub offline: bool,
    /// Finish even if that locks out users who still depend on the old CA
    #[arg(long)]
    force: bool,
}

/// The steps of a replacement, in order.
#[derive(Debug, Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Step {
    /// Create the new CA, and trust both
    Start,
    /// Issue the nodes' certificates, and all later ones, from the new CA
    Switch,
    /// Stop trusting the old CA
    Finish,
}

/// The result of a step.
#[derive(Debug, Serialize)]
struct StepSummary {
    step: Step,
    folder: PathBuf,
    old_ca: String,
    new_ca: String,
    /// The nodes and users that have no certificate from the new CA yet.
    to_reissue: Vec<String>,
}

pub(super) async fn run(
    args: ReplaceCaArgs,
    client: &Client,
    output: &mut Output,
) -> Result<(), Failure> {
    let folder = ClusterFolder::open(&args.folder).map_err(io_failure)?;
    let brokers =
        async { if args.offline { Ok(Vec::new()) } else { query_brokers(&folder, client).await } };
    let replacement = match (args.step, folder.replacement().map_err(io_failure)?) {
        (Step::Switch | Step::Finish, None) => {
            return Err(out_of_order("no replacement is under way", "start"));
        }
        (Step::Start, Some(CaReplacement { is_switched: true, .. })) => {
            return Err(out_of_order("the previous replacement is not finished", "finish"));
        }
        (Step::Finish, Some(CaReplacement { is_switched: false, .. })) => {
            return Err(out_of_order("the nodes have no certificates from the new CA", "switch"));
        }
        (Step::Start, _) => {
            check_start(&folder, &brokers.await?)?;
            folder.start_replacement().map_err(io_failure)?
        }
        (Step::Switch, Some(replacement)) => {
            check_switch(&replacement, &brokers.await?)?;
            folder.switch_ca(&replacement).map_err(io_failure)?;
            replacement
        }
        (Step::Finish, Some(replacement)) => {
            let brokers = brokers.await?;
            check_finish(&replacement, &brokers)?;
            if !args.force {
                check_dependents(&folder, &replacement, &brokers)?;
            }
            folder.finish_replacement(&replacement).map_err(io_failure)?;
            replacement
        }
    };
    let CaReplacement { old_ca, new_ca, .. } = replacement;
    let to_reissue = folder.dependents_of(&old_ca).map_err(io_failure)?;
    let summary =
        StepSummary { step: args.step, folder: args.folder.clone(), old_ca, new_ca, to_reissue };
    output.result(&summary, next_steps)?;
    Ok(())
}

fn out_of_order(reason: &str, next: &str) -> Failure {
    Failure::new(Exit::Conflict, reason)
        .hint(format!("the next step is `ottla security replace-ca {next}`"))
}

/// Fails if there are any obstacles.
fn refuse(obstacles: impl Iterator<Item = String>, hint: &str) -> Result<(), Failure> {
    let obstacles: Vec<String> = obstacles.collect();
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::Conflict, obstacles.join("; ")).hint(hint))
}

/// Returns the certificates of all brokers of the directory's cluster.
async fn query_brokers(
    folder: &ClusterFolder,
    client: &Client,
) -> Result<Vec<BrokerCertificates>, Failure> {
    let unchecked = |error: client::Error| Failure::from(error).hint(OFFLINE_HINT);
    let view = client.cluster().await.map_err(unchecked)?;
    let cluster = folder.cluster().map_err(io_failure)?;
    if view.cluster_id != cluster {
        let message = format!("the directory is for cluster {cluster}, not {}", view.cluster_id);
        return Err(Failure::new(Exit::Conflict, message).hint(OFFLINE_HINT));
    }
    let reports = broker_certificates(client).await.map_err(unchecked)?;
    let silent =
        view.brokers.iter().filter(|broker| reports.iter().all(|it| it.broker != broker.id));
    let silent = silent.map(|it| format!("broker {} is down or unsecured", it.id));
    refuse(silent, OFFLINE_HINT)?;
    Ok(reports)
}

/// Checks that the directory's `ca.crt` takes no CA away from a broker.
fn check_start(folder: &ClusterFolder, brokers: &[BrokerCertificates]) -> Result<(), Failure> {
    let trusted = folder.trusted_ids().map_err(io_failure)?;
    let obstacles = brokers.iter().filter_map(|status| {
        let extra = status.trusted.iter().find(|ca| !trusted.contains(ca))?;
        Some(format!("broker {} trusts the CA {extra}, but the directory does not", status.broker))
    });
    refuse(
        obstacles,
        &format!("to keep that CA, append it to the directory's ca.crt; to drop it, {COPY_HINT}"),
    )
}

fn check_switch(
    replacement: &CaReplacement,
    brokers: &[BrokerCertificates],
) -> Result<(), Failure> {
    let behind = brokers.iter().filter(|it| !it.trusted.contains(&replacement.new_ca));
    refuse(behind.map(|it| format!("broker {} does not trust the new CA", it.broker)), COPY_HINT)
}

fn check_finish(
    replacement: &CaReplacement,
    brokers: &[BrokerCertificates],
) -> Result<(), Failure> {
    let behind = brokers.iter().filter(|it| it.issued_by.as_ref() == Some(&replacement.old_ca));
    refuse(
        behind.map(|it| format!("broker {} still uses a certificate of the old CA", it.broker)),
        COPY_HINT,
    )
}

/// Checks that everyone has been issued a new certificate, and that no client uses an old one.
fn check_dependents(
    folder: &ClusterFolder,
    replacement: &CaReplacement,
    brokers: &[BrokerCertificates],
) -> Result<(), Failure> {
    let holders = folder.dependents_of(&replacement.old_ca).map_err(io_failure)?;
    refuse(
        holders.iter().map(|holder| format!("{holder} has no certificate from the new CA")),
        "run `ottla security issue` or `ottla security revoke` for each, or pass --force to lock them out",
    )?;
    let connected = brokers.iter().flat_map(|status| {
        let old = status.clients.iter().filter(|client| client.issuer == replacement.old_subject);
        old.map(|client| {
            format!(
                "{} is connected to broker {} with an old certificate",
                client.subject, status.broker
            )
        })
    });
    refuse(
        connected,
        "restart these clients with their new certificates, or pass --force to lock them out",
    )
}

fn next_steps(StepSummary { step, folder, old_ca, new_ca, to_reissue }: &StepSummary) -> String {
    let ottla = program::name();
    let folder = folder.display();
    let mut tasks = vec![format!("copy each {folder}/node-ID to its node")];
    let done = match step {
        Step::Start => {
            tasks.push(format!("give {folder}/ca.crt to every client; one without it cannot connect after the next step"));
            tasks.push(format!("run {ottla} security replace-ca switch {folder}"));
            format!("created the CA {new_ca}; ca.crt now has both CAs")
        }
        Step::Switch => {
            tasks.extend(to_reissue.iter().map(|holder| {
                format!("give {holder} a new certificate from {ottla} security issue")
            }));
            tasks.push(format!("run {ottla} security replace-ca finish {folder}"));
            format!(
                "the CA {new_ca} now issues all certificates, and has renewed the node directories"
            )
        }
        Step::Finish => {
            tasks.push(format!("give {folder}/ca.crt to every client"));
            format!(
                "removed the CA {old_ca} from ca.crt; it is trusted until the file is distributed"
            )
        }
    };
    format!("{done}. Next:\n  - {}", tasks.join("\n  - "))
}
