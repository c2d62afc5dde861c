//! `barque dashboard enable`, `disable` and `link`.

use access_model::dashboard::{LINKS, Link, Publish, Published, SETTINGS};
use serde_json::json;

use crate::access::request;
use crate::admin::ingress::dashboard as ingress;
use crate::flags::AdministratorOptions;
use crate::insight::args::{ClusterArgs, DashboardCommand};
use crate::{Error, kubeconfig};

pub async fn run(command: DashboardCommand) -> Result<(), Error> {
    match command {
        DashboardCommand::Enable { host, tls_secret, options } => {
            let (client, wanted) =
                (request::connect(&options)?, |dry_run| Publish { host: Some(host.clone()), dry_run });
            request::post::<Published>(&client, SETTINGS, &wanted(true)).await?;
            let name = host.split(':').next().unwrap_or_default();
            let notes = Box::pin(ingress::apply(&client, name, tls_secret.as_deref())).await?;
            let published: Published = request::post(&client, SETTINGS, &wanted(false)).await?;
            let login = match &published.redirect_uri {
                Some(uri) => format!("The identity provider must allow the redirect URI {uri}."),
                None => {
                    "Log in with `barque dashboard link`, or turn on single sign-on with `barque auth oidc`.".into()
                }
            };
            let text = format!("The dashboard is at https://{host}\n{}\n{login}\n", notes.join("\n"));
            request::show(&options, &published, &text);
        }
        DashboardCommand::Disable(options) => {
            let client = request::connect(&options)?;
            // First, because the caller's own session may end with the dashboard.
            request::post::<Published>(&client, SETTINGS, &Publish { host: None, dry_run: true }).await?;
            ingress::remove(&client).await?;
            let published: Published =
                request::post(&client, SETTINGS, &Publish { host: None, dry_run: false }).await?;
            request::show(&options, &published, "The dashboard has no URL now. `barque dashboard` still works.\n");
        }
        DashboardCommand::Link(ClusterArgs { kubeconfig, output }) => {
            let options = AdministratorOptions { kubeconfig, output };
            let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig.clone()))?;
            let link: Link = request::post(&client, LINKS, &json!({})).await?;
            eprintln!("This link logs a browser in as you. It works once, within five minutes.");
            request::show(&options, &link, &format!("{}\n", link.url));
        }
    }
    Ok(())
}
