//! `barque join`: adds this machine to a cluster, or another role to a member.
//!
//! The token is not stored. A machine that has become a master issues its own node token, so it counts as one use.

use std::io::{IsTerminal, Read};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{Endpoints, Invitation};
use commands::args::{JoinArgs, Roles};
use commands::files::remove_if_present;
use commands::progress::Progress;
use identity::{JoinRole, files};
use jiff::Timestamp;
use master::{JoinOptions, Network, Precheck, PrecheckRequest};
use tokio::net::TcpStream;

use super::config_files::Settings;
use super::installation::Installation;
use super::steps::{self, DEADLINE, Setup};
use super::{address, init, name, ranges, refused, summary};
use crate::Error;
use crate::{root, systemd};

/// Covers an election, and is short enough for a wrong address to be reported soon.
const CHECK_DEADLINE: Duration = Duration::from_secs(8);
/// Far more than a token with the addresses of 64 masters.
const TOKEN_BYTES_MAX: u64 = 64 * 1024;
const SECRET_LENGTH: usize = 32;

/// Runs the command.
pub async fn run(args: JoinArgs) -> Result<(), Error> {
    let _lock = root::lock("join")?;
    let invitation = read_invitation(&args)?;
    let roles = choose_roles(args.role, invitation.token.role()).map_err(refused)?;
    let mut setup = Setup { progress: Progress::new(), found: Installation::read()?, roles };
    let outcome = Box::pin(join(&mut setup, &args, &invitation)).await;
    setup.conclude(outcome)
}

fn read_invitation(args: &JoinArgs) -> Result<Invitation, Error> {
    let mut text = String::new();
    if let Some(path) = &args.token_file {
        let read = std::fs::File::open(path).and_then(|file| file.take(TOKEN_BYTES_MAX).read_to_string(&mut text));
        read.map_err(Error::file("read the join token in", path))?;
    } else if args.token == ["-"] {
        if std::io::stdin().is_terminal() {
            eprintln!("Paste the token, then press Enter and Ctrl-D.");
        }
        let read = std::io::stdin().take(TOKEN_BYTES_MAX).read_to_string(&mut text);
        read.map_err(Error::file("read the join token from", Path::new("standard input")))?;
    } else {
        // The shell splits a token that was pasted with a space.
        text = args.token.concat();
    }
    let mut invitation: Invitation = text.parse().map_err(refused)?;
    if !args.masters.is_empty() {
        invitation.masters.clone_from(&args.masters);
    }
    if invitation.masters.is_empty() {
        return Err(refused(
            "the token has no addresses of masters: it is incomplete, or was made without --print-join-command. Copy all \
             of it, or pass --masters HOST:PORT",
        ));
    }
    Ok(invitation)
}

fn choose_roles(wanted: Option<Roles>, token: JoinRole) -> Result<Roles, &'static str> {
    match (wanted, token) {
        (wanted, JoinRole::Master) => Ok(wanted.unwrap_or(Roles::Both)),
        (None | Some(Roles::Node), JoinRole::Node) => Ok(Roles::Node),
        (Some(_), JoinRole::Node) => {
            Err("the token admits only nodes: omit --role, or run `barque token create --role \
                                          master --print-join-command` on a master")
        }
    }
}

async fn join(setup: &mut Setup, args: &JoinArgs, invitation: &Invitation) -> Result<(), Error> {
    let mut settings = plan(setup, args, invitation).await?;
    let options = setup.master_options(&settings)?;
    setup.offer_live_restore(args.machine.live_restore).await?;
    let secret_path = secret_path(&setup.found);
    let secret = files::read_private(&secret_path)?;
    if let Some(options) = options {
        setup.progress.begin("Joining as a master");
        join_master(options, &settings, invitation, secret.as_deref()).await?;
    }
    if setup.roles.has_master() {
        let admin = setup.start_master(&settings).await?;
        settings.masters.push(SocketAddr::new(settings.address, setup.found.ports().api).into());
        settings.masters.sort();
        settings.masters.dedup();
        if setup.roles.has_node() {
            setup.join_own_node(&settings, &admin).await?;
        }
    } else if setup.found.node.cluster.is_none() {
        if setup.found.master.cluster.is_some() {
            let admin = setup.start_master(&settings).await?;
            setup.join_own_node(&settings, &admin).await?;
        } else if invitation.token.role() == JoinRole::Master {
            let secret = secret.unwrap_or_else(|| base::random::suffix(SECRET_LENGTH));
            files::write_private(&secret_path, secret.as_bytes())?;
            setup.join_node(&settings, &invitation.token, Some(&secret)).await?;
        } else {
            setup.join_node(&settings, &invitation.token, None).await?;
        }
    }
    if setup.roles.has_node() {
        setup.start_node(&settings).await?;
    }
    let masters = setup.finish(&settings).await?.members.len();
    println!("{}", summary::next_steps(masters, None));
    Ok(())
}

/// The secret with which a node has used a token for masters. If the machine becomes a master later, that is the same use.
fn secret_path(found: &Installation) -> PathBuf {
    found.node.dir.join("join-secret")
}

async fn join_master(
    mut options: master::Options,
    settings: &Settings,
    invitation: &Invitation,
    secret: Option<&str>,
) -> Result<(), Error> {
    steps::stop(systemd::MASTER).await?;
    // Left by an `init` that was interrupted before it had created a cluster.
    remove_if_present(&init::marker(&options.dir))?;
    let masters = settings.masters.iter().map(ToString::to_string).collect();
    options.join = Some(JoinOptions { masters, token: invitation.token.clone(), deadline: DEADLINE });
    match master::enroll(&options, secret).await {
        // An interrupted attempt had another name or address. This one has a new Raft id.
        Err(master::Error::Join(error)) if error.is_conflict() => Ok(master::enroll(&options, secret).await?),
        outcome => Ok(outcome?),
    }
}

/// Checks the token, the machine and the cluster, and decides the machine's name and address. Changes no file.
async fn plan(setup: &mut Setup, args: &JoinArgs, invitation: &Invitation) -> Result<Settings, Error> {
    let (flags, roles, found) = (&args.machine, setup.roles, &setup.found);
    found.check_token(&invitation.token)?;
    found.check_flags(roles, flags).map_err(refused)?;
    // A member needs no valid token to finish starting.
    let needs_token = !found.of(roles).all(|role| role.is_complete());
    if needs_token {
        check_expiry(invitation.expires, base::clock::now()).map_err(refused)?;
    }
    let address = match flags.address.or(found.address(roles)) {
        Some(address) => address,
        None => address::towards(&invitation.masters).await.map_err(refused)?,
    };
    address::check(address, roles).map_err(refused)?;
    let chosen = flags.name.clone().or_else(|| found.name(address));
    let name = chosen.clone().unwrap_or_else(|| name::of_host(address));
    let mut settings = Settings { name, address, masters: invitation.masters.clone(), network: None };
    setup.check_machine(address).await?;
    if needs_token {
        setup.progress.begin("Checking the token and the cluster");
        check_cluster(setup, invitation, &mut settings, chosen.is_some()).await?;
    }
    Ok(settings)
}

fn check_expiry(expires: Option<Timestamp>, now: Timestamp) -> Result<(), String> {
    match expires.filter(|expires| *expires <= now) {
        Some(expires) => Err(format!(
            "the join token expired at {expires:.0} (this machine's clock says {now:.0}): make a new one on a master with \
             `barque token create --role ROLE --print-join-command`"
        )),
        None => Ok(()),
    }
}

/// Asks the cluster whether this machine can join, and completes the settings with the answer.
async fn check_cluster(
    setup: &mut Setup,
    invitation: &Invitation,
    settings: &mut Settings,
    is_name_chosen: bool,
) -> Result<(), Error> {
    let (found, roles, address) = (&setup.found, setup.roles, settings.address);
    let mut answer = ask(found, invitation, &settings.name, (!is_name_chosen).then_some(address)).await?;
    if let Some(first) = answer.as_ref().filter(|_| !is_name_chosen) {
        let holder = name::conflict(&first.name_holders, address, roles, false);
        let holder = holder.map(|holder| format!("the machine at {}", holder.host));
        if let Some(holder) = holder.or(first.is_name_reserved.then(|| "another joining machine".to_owned())) {
            let unique = name::with_address(&settings.name, address);
            setup.progress.note(&format!("{} is the name of {holder}: using {unique}", settings.name));
            settings.name = unique;
            answer = ask(found, invitation, &settings.name, None).await?;
        }
    }
    let cluster = answer.as_ref().map(|answer| answer.cluster.as_str()).or(found.cluster());
    found.of(roles).try_for_each(|role| role.check_config(cluster)).map_err(refused)?;
    let Some(answer) = answer else {
        setup
            .progress
            .note("the masters run an older release: the token, name and ranges cannot be checked in advance");
        return Ok(());
    };
    if let Some(holder) = name::conflict(&answer.name_holders, address, roles, true) {
        let (name, role, host) = (&settings.name, holder.role, &holder.host);
        return Err(refused(format!("the name {name} is taken by the {role} at {host}: pass --name with another one")));
    }
    let known = answer.masters.iter().filter_map(|master| master.parse().ok());
    settings.masters.extend(known.filter(|master| !invitation.masters.contains(master)));
    settings.network = answer.ranges.and_then(|(pods, services)| Network::founding(&pods, &services).ok());
    if let Some(network) = settings.network.filter(|_| roles.has_node() && found.node.cluster.is_none()) {
        let warnings = ranges::check(&network, &ranges::used().await?).map_err(|collision| {
            refused(format!("{collision}: renumber or remove that network; the ranges of a cluster cannot be changed"))
        })?;
        for warning in warnings {
            setup.progress.note(&warning);
        }
    }
    if roles.has_master() && found.master.cluster.is_none() {
        // The master that this one replaces counts as running for a moment after it has stopped.
        let own = SocketAddr::new(address, found.ports().peer).to_string();
        let others: Vec<String> = answer.peers.into_iter().filter(|peer| *peer != own).collect();
        check_peers(&others).await?;
    }
    Ok(())
}

async fn ask(
    found: &Installation,
    invitation: &Invitation,
    name: &str,
    reserve_for: Option<IpAddr>,
) -> Result<Option<Precheck>, Error> {
    let resumed = found.master.cluster.is_some()
        || master::is_joining(&found.master.dir)
        || node::join::is_joining(&found.node.dir)
        || (found.node.cluster.is_some() && !found.node.is_complete())
        || secret_path(found).exists();
    let request = PrecheckRequest { name: name.to_owned(), resumed, reserve_for: reserve_for.map(|ip| ip.to_string()) };
    let masters = Endpoints::new(invitation.masters.clone())?;
    let mut answer =
        request.send(&masters, &invitation.token, CHECK_DEADLINE).await.map_err(|error| match error.code() {
            // The master's advice alone would give a token without addresses.
            Some(401) => refused(format!("{error} and --print-join-command")),
            _ => refused(error),
        })?;
    if let Some(answer) = &mut answer {
        // A role that has joined holds the name itself, possibly under a host name instead of the address.
        let own = |role| if role == JoinRole::Master { &found.master } else { &found.node };
        answer.name_holders.retain(|holder| !own(holder.role).is_complete());
    }
    Ok(answer)
}

/// A master that cannot reach the others would be added, and never catch up.
async fn check_peers(peers: &[String]) -> Result<(), Error> {
    for peer in peers {
        let reason = match tokio::time::timeout(CHECK_DEADLINE, TcpStream::connect(peer)).await {
            Ok(Ok(_)) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        return Err(refused(format!(
            "failed to connect to the master at {peer} ({reason}): open this TCP port between masters"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_token_cannot_join_as_master_and_master_token_allows_both_roles() {
        for (wanted, token, expected) in [
            (None, JoinRole::Master, Some(Roles::Both)),
            (Some(Roles::Node), JoinRole::Master, Some(Roles::Node)),
            (None, JoinRole::Node, Some(Roles::Node)),
            (Some(Roles::Master), JoinRole::Node, None),
            (Some(Roles::Both), JoinRole::Node, None),
        ] {
            assert_eq!(choose_roles(wanted, token).ok(), expected, "{wanted:?} {token}");
        }
    }

    #[test]
    fn expired_token_error_shows_the_expiry_and_this_machines_clock() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert!(check_expiry(None, at(9)).is_ok() && check_expiry(Some(at(10)), at(9)).is_ok());
        let error = check_expiry(Some(at(8)), at(9)).unwrap_err();
        assert!(error.contains("expired at 1970-01-01T00:00:08Z") && error.contains("00:00:09Z"), "{error}");
    }
}
