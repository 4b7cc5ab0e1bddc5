//! `ottla cluster diagnose`: reports the findings and the remedy for one log.

use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Call, Client};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use protocol::api::{Advice, Diagnosis, ReplicaDiagnosis, Standing};
use server_core::tasks::boxed;

/// Flags of `ottla cluster diagnose`.
#[derive(Debug, Args)]
pub struct DiagnoseArgs {
    /// The log, such as orders-0, "coordinator 3" or metadata
    log: String,
}

/// Runs `ottla cluster diagnose`.
#[boxed(?Send)]
pub(crate) async fn run(
    args: &DiagnoseArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let log = utf8_percent_encode(&args.log, NON_ALPHANUMERIC);
    let response = client.call(&Call::get(format!("/v1/cluster/diagnosis?log={log}"))).await?;
    let diagnosis: Diagnosis = response.json()?;
    output.result(&diagnosis, render)?;
    Ok(if diagnosis.healthy { Exit::Done } else { Exit::Unhealthy })
}

fn render(diagnosis: &Diagnosis) -> String {
    let Diagnosis { log, leader, next, replicas, .. } = diagnosis;
    let mut lines = vec![match leader {
        Some(leader) => format!("{log} is led by broker {leader}"),
        None => format!("{log} has no leader"),
    }];
    for ReplicaDiagnosis { broker, standing, finding, .. } in replicas {
        let reason = finding.as_ref().map_or("no finding", |it| &it.reason);
        lines.push(format!("  broker {broker}{}: {reason}", standing.map_or("", restriction)));
    }
    match next {
        Some(Advice { waits_for, command, loses, .. }) => {
            lines.push(format!("waiting for: {waits_for}"));
            let command = command.as_deref().unwrap_or("no command is needed");
            lines.push(format!("to continue: {command}"));
            lines.extend(loses.iter().map(|loses| format!("that loses:  {loses}")));
        }
        None if leader.is_none() => lines.push("waiting for: an election".to_owned()),
        None => {}
    }
    lines.join("\n")
}

fn restriction(standing: Standing) -> &'static str {
    match (standing.votes, standing.leads, standing.serves) {
        (false, _, false) => " (its replica is stopped)",
        (false, ..) => " (withholds its vote)",
        (true, false, _) => " (leads only if no other can)",
        (true, true, _) => "",
    }
}
