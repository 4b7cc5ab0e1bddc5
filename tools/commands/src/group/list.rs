//! `ottla group list`.

use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::table::Table;
use client::Client;

/// Lists all groups by name.
pub(super) async fn run(client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let groups = client.groups().await?;
    if groups.is_empty() && output.format() == Format::Text {
        output.note("no groups yet; create one with `ottla consume TOPIC -g GROUP`");
        return Ok(Exit::Done);
    }
    output.result(&groups, |groups| {
        let headers = ["GROUP", "STATE", "MEMBERS", "GENERATION", "ASSIGNOR", "COORDINATOR"];
        let mut table = Table::new(headers).right_align([2, 3, 5]);
        for group in groups {
            table.row([
                group.group.clone(),
                group.state.clone(),
                group.members.to_string(),
                group.generation.to_string(),
                group.assignor.clone(),
                group.coordinator.to_string(),
            ]);
        }
        table.render()
    })?;
    Ok(Exit::Done)
}
