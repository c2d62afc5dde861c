//! `barque maintenance`: shows, resumes, skips and cancels.

use client::Client;
use maintenance_model::api::{Change, Control, Kind, OperationStatus, REBOOT_CONTROL, State, Status, UPGRADE_CONTROL};

use super::requests::{self, Intent};
use super::{follow, table};
use crate::args::{AdministratorOptions, ControlArgs, MaintenanceCommand, Output};
use crate::{Error, output};

/// Runs a subcommand.
pub async fn run(command: MaintenanceCommand) -> Result<(), Error> {
    match command {
        MaintenanceCommand::Status { follow, options } => Box::pin(status(follow, options)).await,
        MaintenanceCommand::Resume(args) => Box::pin(change(Change::Resume, args)).await,
        MaintenanceCommand::Skip { name, control } => Box::pin(change(Change::Skip { name }, control)).await,
        MaintenanceCommand::Cancel(args) => Box::pin(change(Change::Cancel, args)).await,
    }
}

async fn status(follows: bool, options: AdministratorOptions) -> Result<(), Error> {
    let client = requests::connect(&options, Intent::Read).await?;
    let status = requests::status(&client).await?;
    if follows && let Some(operation) = &status.operation {
        return follow::outcome(&follow_and_show(&client, &operation.id, options.output).await?);
    }
    show(&status, options.output);
    Ok(())
}

async fn change(change: Change, args: ControlArgs) -> Result<(), Error> {
    let client = requests::connect(&args.options, Intent::Change).await?;
    let operation = match requests::status(&client).await?.operation {
        Some(operation) if !operation.state.has_ended() => operation,
        _ => {
            return Err(Error::Failed("no reboot or upgrade is under way: see `barque maintenance status`".to_owned()));
        }
    };
    let path = match operation.kind {
        Kind::Reboot => REBOOT_CONTROL,
        Kind::Upgrade => UPGRADE_CONTROL,
    };
    let control = Control { operation: operation.id, change };
    let status: Status = requests::ask_once(&client, path, &control).await?;
    if args.detach {
        show(&status, args.options.output);
        return Ok(());
    }
    let operation = follow_and_show(&client, &control.operation, args.options.output).await?;
    if control.change == Change::Cancel && matches!(operation.state, State::Cancelled | State::Returned) {
        return Ok(());
    }
    follow::outcome(&operation)
}

async fn follow_and_show(client: &Client, id: &str, format: Output) -> Result<OperationStatus, Error> {
    let (status, operation) = Box::pin(follow::until_settled(client, id)).await?;
    show(&status, format);
    Ok(operation)
}

fn show(status: &Status, format: Output) {
    output::show(format, status, || {
        let now = base::clock::now();
        let mut text = match &status.operation {
            Some(operation) => table::render(operation, now),
            None => "No reboot or upgrade has run yet.\n".to_owned(),
        };
        if status.schedule.is_some() || status.schedule_problem.is_some() {
            text.push('\n');
            text += &table::render_schedule(status, now);
        }
        text
    });
}
