//! `barque image`: puts container images on the nodes without a registry. The terms are those of the crates `image_model` and
//! `image_archive`.
//!
//! An import opens each [`source`] as a seekable archive, if need be through a [`spool`]. [`naming`] decides which name gets
//! which images, [`upload`] brings each image to enough nodes, and [`import`] then has a master bind the names.

pub(crate) mod args;
mod docker;
mod import;
mod list;
mod naming;
mod report;
mod requests;
mod source;
mod spool;
mod upload;

use client::Call;
use explain::text::{names, printable};
use http::Method;
use image_model::Reference;
use image_model::api::{IMAGES, Removal, Removed};
use serde_json::json;

use self::args::ImageCommand;
use crate::flags::AdministratorOptions;
use crate::output::show;
use crate::{Error, kubeconfig};

pub async fn run(command: ImageCommand) -> Result<(), Error> {
    match command {
        ImageCommand::Import(args) => import::run(args).await,
        ImageCommand::List { options } => list::run(options).await,
        ImageCommand::Remove { name, force, options } => remove(name, force, options).await,
    }
}

async fn remove(name: Reference, force: bool, options: AdministratorOptions) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::certain_places(options.kubeconfig)?)?;
    let call = Call::new(Method::DELETE, IMAGES).json(&json!(Removal { name: name.clone(), force }));
    let removed: Removed = requests::send(&client, call).await.map_err(requests::to_user_error)?;
    show(options.output, &json!({"name": name, "usedBy": removed.used_by}), || {
        let users: Vec<String> = removed.used_by.iter().map(report::describe_workload).collect();
        if users.is_empty() {
            format!("Removed {name}.\n")
        } else {
            let users = printable(&names(&users));
            format!("Removed {name}. New pods of {users} will fail to start unless a registry has that name.\n")
        }
    });
    Ok(())
}
