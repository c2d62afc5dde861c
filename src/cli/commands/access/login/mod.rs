//! `barque login` and `barque logout`.
//!
//! `barque login` sends the person to the cluster's OIDC provider (`browser.rs` or `device.rs`), gets a session token
//! from a master (`session.rs`), and caches it (`cache.rs`). It then adds a context to the kubeconfig (`entries.rs`)
//! whose credential plugin is `barque login --exec-credential`. That mode prints the cached token for kubectl
//! (`plugin.rs`).
//!
//! The person has no kubeconfig yet, so the server is verified by the hash of the cluster's CA, from `--ca-hash`.

mod browser;
mod cache;
mod device;
pub mod entries;
mod launcher;
mod plugin;
mod proxy;
mod session;
mod verdict;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use access_model::login::{Profile, Prompt, SESSION};
use access_model::{Session, digest};
use client::{Address, Call, Client, Endpoints, Kubeconfig, Proxies, Proxy, TokenSource};
use explain::text::printable;
use identity::tls;

use super::args::{self, LoginArgs, LogoutArgs};
use super::request::{self, minute};
use crate::Error;
use crate::kubeconfig::home;
use crate::kubeconfig::merge::Added;
use cache::{Cache, Cached};
pub use session::as_session;
use session::{Flow, Initiator};

/// The number of hex digits in the name of a kubeconfig's session.
const CACHE_NAME_DIGITS: usize = 12;

/// Logs in and writes the kubeconfig. With `--exec-credential`, acts as kubectl's credential plugin instead.
pub async fn run(args: LoginArgs) -> Result<(), Error> {
    let given_servers = args.servers.iter().map(|server| server.parse()).collect::<Result<Vec<Address>, _>>()?;
    let path = kubeconfig_files(args.kubeconfig.clone()).into_iter().next().unwrap_or_default();
    // The proxy through which the cluster is reached, if there is one.
    let proxy = proxy::find(&args, &given_servers, &path)?;
    let proxies = Proxies::of_command(proxy.clone());
    let ca_hash = match args.ca_hash {
        Some(hash) => hash,
        None => confirm_ca_hash(&given_servers, &proxies).await?,
    };
    let client = Client::with_proxies(Endpoints::in_order(given_servers)?, tls::pinned_client(&ca_hash)?, proxies);
    let flow = if args.device { Flow::Device } else { Flow::Browser };

    if let Some(cache_name) = &args.exec_credential {
        return plugin::print_credential(&client, &Cache::new(&ca_hash, cache_name)?, flow).await;
    }

    let prompt = if args.choose_account { Prompt::ChooseAccount } else { Prompt::Default };
    // Only a proxy from the flag has to be saved. Any other was read from this kubeconfig, and stays in it.
    let proxy_to_save = if args.proxy_url.is_some() { proxy } else { None };
    log_in_and_add_context(&client, &ca_hash, flow, prompt, &path, proxy_to_save).await
}

/// Logs the person in, and adds a context for the new session to the kubeconfig at `path`.
async fn log_in_and_add_context(
    client: &Client,
    ca_hash: &str,
    flow: Flow,
    prompt: Prompt,
    path: &Path,
    proxy_to_save: Option<Proxy>,
) -> Result<(), Error> {
    // This empty edit only parses the kubeconfig. If the file is unusable, the command fails before the person logs in.
    home::edit_own(path, |_| ())?;
    let cache_name = cache_name_for(path);
    let cache = Cache::new(ca_hash, &cache_name)?;
    let session = replace_session(client, &cache, flow, prompt).await?;
    // The profile has the user's name and roles, and the cluster's addresses and CA.
    let profile: Profile = request::send(&as_session(client, &session.token)?, Call::get(SESSION)).await?;

    // `candidates` begins with the server that has just answered.
    let preferred_servers = client.endpoints().candidates().iter().map(Address::to_string).collect();
    let servers = entries::servers(&profile, preferred_servers);
    let user = entries::plugin(&servers, ca_hash, &cache_name, flow);
    let added = home::edit_own(path, |document| {
        let added = entries::add(document, &profile, servers, user);
        if let Some(proxy) = &proxy_to_save {
            // `expose` returns the proxy's URL with its credentials.
            document.set_login_proxy(&crate::kubeconfig::short(&profile.cluster.id), proxy.expose());
        }
        added
    })?;

    print_summary(&profile, &session, path, added);
    Ok(())
}

/// Returns the name under which a kubeconfig's session is cached. Each kubeconfig has its own, so that two of them can
/// be logged in to one cluster as different users.
fn cache_name_for(kubeconfig: &Path) -> String {
    let absolute = std::path::absolute(kubeconfig).unwrap_or_default();
    digest(&absolute.to_string_lossy())[..CACHE_NAME_DIGITS].to_owned()
}

/// Logs in, and then ends the session that was cached before.
async fn replace_session(client: &Client, cache: &Cache, flow: Flow, prompt: Prompt) -> Result<Cached, Error> {
    let previous = cache.read();
    let new = session::log_in(client, cache, flow, Initiator::Person(prompt)).await?;
    if let Some(previous) = previous
        && let Err(error) = session::end(client, &previous.token).await
    {
        eprintln!("Warning: your former session stays valid: {error}");
    }
    Ok(new)
}

fn print_summary(profile: &Profile, session: &Cached, kubeconfig: &Path, added: Added) {
    // `printable` escapes characters that could control the terminal. `minute` formats a time to the minute.
    println!("Logged in as {} until {} UTC.", printable(&profile.user), minute(session.expires));
    if !profile.groups.is_empty() {
        println!("Groups: {}", printable(&profile.groups.join(", ")));
    }
    let previous_context = added.replaced_current.map(|name| format!("; it was {name}")).unwrap_or_default();
    println!("The current context of {} is {}{previous_context}.", kubeconfig.display(), added.context);
    for warning in &profile.warnings {
        eprintln!("Warning: {}", printable(warning));
    }
    if profile.roles.is_empty() {
        println!(
            "\nYou have no role yet. Ask an administrator for one, such as:\n  {}",
            printable(&profile.binding_command())
        );
    }
}

/// Ends the session of the current context. The context stays, and its next use starts a new login.
pub async fn log_out(args: LogoutArgs) -> Result<(), Error> {
    let kubeconfig = Kubeconfig::load_merged(&kubeconfig_files(args.kubeconfig))?;
    let client =
        Client::with_proxies(kubeconfig.endpoints()?, tls::api_client(&kubeconfig.trust, None)?, kubeconfig.proxies());
    let not_a_login = || Error::Access("the current context is not that of `barque login` or the dashboard".into());
    match &kubeconfig.token {
        // A kubeconfig that was downloaded from the dashboard contains the token itself.
        Some(TokenSource::Fixed(token)) if Session::id_of(token).is_some() => session::end(&client, token).await?,
        // After `barque login`, the plugin's arguments say where the token is cached.
        Some(TokenSource::Plugin(plugin)) => {
            let ca_hash =
                plugin.value_of("--ca-hash").and_then(|hash| args::ca_hash(hash).ok()).ok_or_else(not_a_login)?;
            let cache_name = plugin.value_of("--exec-credential").ok_or_else(not_a_login)?;
            let cache = Cache::new(&ca_hash, cache_name)?;
            if let Some(cached) = cache.read() {
                session::end(&client, &cached.token).await?;
                cache.remove()?;
            }
        }
        _ => return Err(not_a_login()),
    }
    println!("Logged out.");
    Ok(())
}

/// Returns the files that kubectl reads: that of `--kubeconfig`, else those of `$KUBECONFIG`, else `~/.kube/config`.
fn kubeconfig_files(flag: Option<PathBuf>) -> Vec<PathBuf> {
    let default = || vec![crate::kubeconfig::kubectl_file().unwrap_or_else(|| ".kube/config".into())];
    crate::kubeconfig::places_of(flag, std::env::var_os("KUBECONFIG").as_deref(), default)
}

/// Asks the server for the hash of its CA, and the person whether that is the right one. This first connection is not
/// verified, but all later ones are pinned to the confirmed hash.
async fn confirm_ca_hash(servers: &[Address], proxies: &Proxies) -> Result<String, Error> {
    let unverified_client =
        Client::with_proxies(Endpoints::in_order(servers.to_vec())?, tls::insecure_client()?, proxies.clone());
    // The master's description of its OIDC provider also has the hash of the cluster's CA.
    let provider = session::fetch_provider(&unverified_client).await?;
    let hash = args::ca_hash(&provider.ca_hash)
        .map_err(|_| Error::Access("this server is not a master of Barque: check the URL".into()))?;

    let notice = format!("The server's CA has the hash sha256:{hash}. Compare it with that of `barque auth show`");
    if !std::io::stdin().is_terminal() {
        return Err(Error::Usage(format!("--ca-hash is needed without a terminal. {notice}")));
    }
    eprint!("{notice}.\nIs it the same? [y/N] ");
    let answer = std::io::stdin().lines().next().and_then(Result::ok).unwrap_or_default().to_lowercase();
    if ["y", "yes"].contains(&answer.trim()) { Ok(hash) } else { Err(Error::Access("the CA was not confirmed".into())) }
}
