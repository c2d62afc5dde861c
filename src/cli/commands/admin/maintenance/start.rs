//! The steps that reboots and upgrades share: dry run, question, upload, start, and following.

use std::io::IsTerminal;

use client::Client;
use explain::text::printable;
use maintenance_model::api::{
    self, Kind, OperationStatus, Preview, RebootRequest, StartOptions, Started, UpgradeRequest,
};
use maintenance_model::table::noun;
use serde::Serialize;

use super::requests::{self, Intent};
use super::upload::{self, PackageFile};
use super::{follow, preview, table};
use crate::args::{Output, StartArgs};
use crate::{Error, output, progress};

/// An administrator's request.
pub enum Work {
    Reboot {
        names: Vec<String>,
        all: bool,
        if_required: bool,
    },
    /// Without files, the installed release is meant.
    Upgrade {
        files: Vec<PackageFile>,
    },
}

#[derive(Serialize)]
#[serde(untagged)]
enum Request {
    Reboot(RebootRequest),
    Upgrade(UpgradeRequest),
}

impl Work {
    fn kind(&self) -> Kind {
        match self {
            Self::Reboot { .. } => Kind::Reboot,
            Self::Upgrade { .. } => Kind::Upgrade,
        }
    }

    fn path(&self) -> &'static str {
        match self {
            Self::Reboot { .. } => api::REBOOT,
            Self::Upgrade { .. } => api::UPGRADE,
        }
    }

    fn request(&self, options: StartOptions) -> Request {
        match self {
            Self::Reboot { names, all, if_required } => {
                Request::Reboot(RebootRequest { names: names.clone(), all: *all, if_required: *if_required, options })
            }
            Self::Upgrade { files } => {
                let packages = files.iter().map(|file| file.package.clone()).collect();
                Request::Upgrade(UpgradeRequest { packages, installed: files.is_empty(), options })
            }
        }
    }
}

/// The result of a command, as `-o json` prints it.
#[derive(Serialize)]
struct Report {
    /// The id of the operation, if one has started.
    operation: Option<String>,
    preview: Preview,
    /// The last state of the operation, if the command has followed it.
    status: Option<OperationStatus>,
}

/// Starts an operation, and follows it.
pub async fn run(work: Work, args: StartArgs) -> Result<(), Error> {
    let intent = if args.dry_run { Intent::Read } else { Intent::Change };
    let client = Box::pin(requests::connect(&args.options, intent)).await?;
    let format = args.options.output;

    let Started { operation, preview } = Box::pin(start(&client, &work, &args)).await?;
    let mut report = Report { operation, preview, status: None };
    let Some(id) = report.operation.clone() else {
        let verdict = preview::check(work.kind(), &report.preview, args.allow_downtime);
        output::show(format, &report, || match verdict {
            Err(_) => String::new(),
            Ok(()) if report.preview.machines.is_empty() => "There is nothing to do.\n".to_owned(),
            Ok(()) => "Nothing was changed.\n".to_owned(),
        });
        return verdict;
    };
    if args.detach {
        output::show(format, &report, || {
            let started = format!("The {} has started, as operation {}.", noun(work.kind()), printable(&id));
            format!("{started}\nFollow it with `barque maintenance status --follow`.\n")
        });
        return Ok(());
    }

    let (_, operation) = Box::pin(follow::until_settled(&client, &id)).await?;
    report.status = Some(operation.clone());
    output::show(format, &report, || table::render(&operation, base::clock::now()));
    follow::outcome(&operation)
}

/// Shows the preview, and starts the operation unless it is a dry run, refused, or without machines.
async fn start(client: &Client, work: &Work, args: &StartArgs) -> Result<Started, Error> {
    let options = StartOptions { allow_downtime: args.allow_downtime, skip: args.skip.clone(), dry_run: true };
    let planned: Started = requests::ask(client, work.path(), &work.request(options.clone())).await?;
    show_preview(&planned.preview, args.options.output);
    let is_refused = preview::check(work.kind(), &planned.preview, args.allow_downtime).is_err();
    if args.dry_run || is_refused || planned.preview.machines.is_empty() {
        return Ok(planned);
    }
    if !args.yes && std::io::stdin().is_terminal() && !progress::confirm("Continue?") {
        return Err(Error::Failed("nothing was changed".to_owned()));
    }

    if let Work::Upgrade { files } = work {
        Box::pin(upload::send_all(client, files)).await?;
    }
    let request = work.request(StartOptions { dry_run: false, ..options });
    let started: Started = requests::ask_once(client, work.path(), &request).await?;
    if started.operation.is_none() {
        // The cluster has changed since the dry run.
        show_preview(&started.preview, args.options.output);
    }
    Ok(started)
}

/// With `-o json`, stdout is reserved for the report.
fn show_preview(preview: &Preview, format: Output) {
    match format {
        Output::Text => output::show(format, preview, || preview::render(preview)),
        Output::Json => eprint!("{}", preview::render(preview)),
    }
}
