//! `barque reboot` and `barque reboot schedule`.

use maintenance_model::api::{SCHEDULE, Schedule, ScheduleRequest, Status};

use super::requests::{self, Intent};
use super::start::{self, Work};
use super::table;
use crate::args::{RebootArgs, RebootCommand, ScheduleArgs};
use crate::{Error, output};

/// Runs the command.
pub async fn run(args: RebootArgs) -> Result<(), Error> {
    match args.command {
        Some(RebootCommand::Schedule(args)) => Box::pin(schedule(args)).await,
        None => {
            let work = Work::Reboot { names: args.names, all: args.all, if_required: args.if_required };
            start::run(work, args.start).await
        }
    }
}

async fn schedule(args: ScheduleArgs) -> Result<(), Error> {
    let schedule = args.cron.zip(args.window).map(|(cron, window)| Schedule {
        cron,
        time_zone: args.time_zone,
        window_seconds: window.as_secs(),
        allow_downtime: args.allow_downtime,
    });
    let intent = if schedule.is_some() || args.remove { Intent::Change } else { Intent::Read };
    let client = requests::connect(&args.options, intent).await?;
    let status: Status = match intent {
        Intent::Read => requests::status(&client).await?,
        Intent::Change => requests::ask(&client, SCHEDULE, &ScheduleRequest { schedule }).await?,
    };
    output::show(args.options.output, &status, || table::render_schedule(&status, base::clock::now()));
    Ok(())
}
