//! `barque token create`: a join token, kept in the cluster as a hash.

use std::time::Duration;

use client::{Call, Client};
use http::Method;
use identity::{CaBundle, JoinRole, JoinToken};

use crate::cli::{TokenArgs, TokenCommand};
use crate::quorum::{self, DEADLINE};
use crate::{Error, kubeconfig};

/// Makes a token and prints it.
pub async fn run(args: TokenArgs) -> Result<(), Error> {
    let TokenCommand::Create(args) = args.command;
    let role: JoinRole = args.role.parse()?;
    let (client, trust) = kubeconfig::administrator(&kubeconfig::places(args.kubeconfig))?;
    let token = quorum::guard(&client, create(&client, &trust, role, args.hours, args.uses)).await?;
    println!("{}", token.expose());
    let machines = if args.uses == 1 { "one machine".to_owned() } else { format!("{} machines", args.uses) };
    eprintln!(
        "A token for {machines} to join as {role}, valid for {} h. Whoever has it can join: keep it secret.",
        args.hours
    );
    Ok(())
}

/// The hash of the authority that masters show to joiners: a kubeconfig may have several, while keys are replaced and afterwards.
async fn shown_authority(client: &Client, trusted: &CaBundle) -> Result<String, Error> {
    let status = client.json(Call::get("/barque/v1/status").deadline(DEADLINE)).await?;
    choose_authority(status["serving_authority"].as_str(), trusted)
}

fn choose_authority(named: Option<&str>, trusted: &CaBundle) -> Result<String, Error> {
    match named.filter(|hash| trusted.has(hash)) {
        Some(hash) => Ok(hash.to_owned()),
        // An older release names none. It knows the newest one only, which comes last.
        None => Ok(trusted.hashes()?.pop().unwrap_or_default()),
    }
}

/// Makes a token that so many may join with, and stores its record in the cluster.
pub async fn create(
    client: &Client,
    serving: &CaBundle,
    role: JoinRole,
    hours: u32,
    uses: u32,
) -> Result<JoinToken, Error> {
    let token = JoinToken::new(role, shown_authority(client, serving).await?);
    let expires = base::clock::now() + Duration::from_secs(3_600 * u64::from(hours));
    let secret = token.record(expires, Some(uses)).secret();
    let call = Call::new(Method::POST, "/api/v1/namespaces/kube-system/secrets").json(&secret).deadline(DEADLINE);
    // The name is random, so a repeat after a lost answer meets only itself.
    match client.json(call.repeatable()).await {
        Ok(_) => Ok(token),
        Err(error) if error.is_already_exists() => Ok(token),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_for_masters_of_an_older_release_names_the_newest_authority() {
        let [former, newest] = ["a", "b"].map(|id| identity::Authority::generate(id).unwrap().serving().unwrap());
        let both = CaBundle::from_pem([former.pem(), newest.pem()].concat()).unwrap();
        let [former, newest] = [former, newest].map(|one| one.hash().unwrap());
        assert_eq!(choose_authority(None, &both).unwrap(), newest);
        assert_eq!(choose_authority(Some(&former), &both).unwrap(), former);
    }
}
