//! `barque token create`: a join token, kept in the cluster as a hash.

use std::time::Duration;

use client::{Call, Client, Invitation};
use health::facts::Facts;
use http::Method;
use identity::{CaBundle, JoinRole, JoinToken, JoinTokenRecord};
use serde::Deserialize;

use crate::admin::quorum::{self, DEADLINE};
use crate::args::{TokenArgs, TokenCommand};
use crate::{Error, kubeconfig};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

/// Makes a token and prints it.
pub async fn run(args: TokenArgs) -> Result<(), Error> {
    let TokenCommand::Create(args) = args.command;
    let role: JoinRole = args.role.parse()?;
    let life = args.life();
    let (client, trust) = kubeconfig::administrator(&kubeconfig::places(args.kubeconfig))?;
    let invitation = quorum::guard(&client, prepare(&client, &trust, role, life)).await?;
    quorum::guard(&client, register(&client, &invitation, args.uses)).await?;
    if args.print_join_command {
        println!("barque join {}", invitation.expose());
    } else {
        println!("{}", invitation.token.expose());
    }
    let machines = if args.uses == 1 { "one machine".to_owned() } else { format!("{} machines", args.uses) };
    let minutes = life.as_secs() / 60;
    let valid_for = if minutes.is_multiple_of(60) { format!("{} h", minutes / 60) } else { format!("{minutes} min") };
    eprintln!(
        "Token for {machines} to join as {role}, valid for {valid_for}. Keep it secret: anyone who has it can join."
    );
    if !args.print_join_command {
        eprintln!("This form is for a `tokenFile`. For `barque join`, add --print-join-command.");
    }
    Ok(())
}

/// Makes a token, which is not valid until it is registered.
pub async fn prepare(client: &Client, trusted: &CaBundle, role: JoinRole, life: Duration) -> Result<Invitation, Error> {
    let status = client.json(Call::get("/barque/v1/status").deadline(DEADLINE)).await?;
    let members = Facts::deserialize(&status).unwrap_or_default().members;
    Ok(Invitation {
        token: JoinToken::new(role, choose_authority(status["serving_authority"].as_str(), trusted)?),
        expires: Some(base::clock::now() + life),
        masters: members.iter().filter_map(|member| member.api.parse().ok()).collect(),
    })
}

/// The hash of the CA that masters present. A kubeconfig may trust several, during and after a key replacement.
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
    let invitation = prepare(client, serving, role, Duration::from_hours(hours.into())).await?;
    register(client, &invitation, uses).await?;
    Ok(invitation.token)
}

/// Stores the record of a token in the cluster, unless it is there already.
pub async fn register(client: &Client, invitation: &Invitation, uses: u32) -> Result<(), Error> {
    let secret = invitation.token.record(invitation.expires.unwrap_or_default(), Some(uses)).secret();
    let call = Call::new(Method::POST, SECRETS).json(&secret).deadline(DEADLINE);
    // The name is random, so a conflict means that an earlier attempt succeeded.
    match client.json(call.repeatable()).await {
        Err(error) if !error.is_already_exists() => Err(error.into()),
        _ => Ok(()),
    }
}

/// How many more machines may join with a token.
pub async fn uses_left(client: &Client, token: &JoinToken) -> Result<u32, Error> {
    let secret = client.json(Call::get(record_path(token)).deadline(DEADLINE)).await?;
    Ok(JoinTokenRecord::of_secret(&secret).and_then(|record| record.uses_left).unwrap_or_default())
}

/// Deletes the record of a token.
pub async fn revoke(client: &Client, token: &JoinToken) -> Result<(), Error> {
    client.json(Call::new(Method::DELETE, record_path(token)).deadline(DEADLINE)).await?;
    Ok(())
}

fn record_path(token: &JoinToken) -> String {
    format!("{SECRETS}/{}", identity::token::secret_name(token.id()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_pins_the_newest_ca_unless_the_master_names_one() {
        let [former, newest] = ["a", "b"].map(|id| identity::Authority::generate(id).unwrap().serving().unwrap());
        let both = CaBundle::from_pem([former.pem(), newest.pem()].concat()).unwrap();
        let [former, newest] = [former, newest].map(|one| one.hash().unwrap());
        assert_eq!(choose_authority(None, &both).unwrap(), newest);
        assert_eq!(choose_authority(Some(&former), &both).unwrap(), former);
    }
}
