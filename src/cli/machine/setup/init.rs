//! `barque init`: creates a cluster on this machine.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backups::site::{Request, Site};
use client::Invitation;
use commands::admin::{api_address, api_names, token};
use commands::args::InitArgs;
use commands::progress::Progress;
use identity::{JoinRole, files};
use jiff::SignedDuration;
use master::Network;
use objects::records::api_names::{ApiName, ApiNames, NameChange};

use super::config_files::Settings;
use super::installation::{Installation, unchanged};
use super::steps::{Admin, Setup};
use super::summary::{self, HIGHLY_AVAILABLE};
use super::{address, name, ranges, refused};
use crate::recovery::site;
use crate::{Error, root};

const TOKEN_LIFE: Duration = Duration::from_hours(24);
/// A saved token is printed again only if it is valid for this long.
const TOKEN_REMAINING_MIN: SignedDuration = SignedDuration::from_mins(10);

/// The file that marks a master as created by `init`, and holds the token that it has printed. It is in the data directory
/// and is lost with it: `init` must not replace a lost master by a new cluster.
pub fn marker(master_dir: &Path) -> PathBuf {
    master_dir.join("init-token")
}

/// Runs the command.
pub async fn run(args: InitArgs) -> Result<(), Error> {
    let _lock = root::lock("init")?;
    let mut setup = Setup { progress: Progress::new(), found: Installation::read()?, roles: args.role };
    let outcome = Box::pin(init(&mut setup, &args)).await;
    setup.conclude(outcome)
}

async fn init(setup: &mut Setup, args: &InitArgs) -> Result<(), Error> {
    let marker = marker(&setup.found.master.dir);
    setup.found.check_init(setup.roles, marker.exists()).map_err(refused)?;
    let request = args.recovery_file.as_deref().map(|file| site::request(file, &args.site)).transpose()?;
    let site = match &request {
        Some(request) => download(setup, request).await?,
        None => None,
    };
    let backup_time = site.as_ref().map(|site| site.head.made.clone());
    let mut restored = site.as_ref().map(|site| site.plan.clone()).unwrap_or_default();
    if args.api_address.is_some() {
        restored.machines.api_address = None;
    }
    let settings = plan(setup, args, site.as_ref().and_then(Site::network)).await?;
    let founding = setup.master_options(&settings)?;
    if let (Some(address), Some(options)) = (args.api_address, &founding) {
        setup.progress.begin("Checking the API address");
        let checked = master::check_new_api_address(address.to_canonical(), options.api.listen, options.network).await;
        checked.map_err(|reason| refused(format!("--api-address: {reason}")))?;
    }
    if let Some(options) = &founding {
        let checked = check_api_names(&args.api_names, &restored.api_names, &options.network);
        checked.map_err(|reason| refused(format!("--api-name: {reason}")))?;
    }
    setup.offer_live_restore(args.machine.live_restore).await?;
    if let Some(options) = founding {
        setup.progress.begin(if site.is_some() {
            "Restoring the cluster's state"
        } else {
            "Creating the cluster and its keys"
        });
        files::write_private(&marker, b"")?;
        match site {
            Some(site) => master::restore_site(&options, site, false, &mut |phase| setup.progress.news(phase)).await?,
            None => drop(master::enroll(&options, None).await?),
        }
    }
    let admin = setup.start_master(&settings).await?;
    if let Some(address) = args.api_address {
        setup.progress.begin("Announcing the API address");
        let (_, warnings) = api_address::set(&admin.client, address).await?;
        warnings.iter().for_each(|warning| setup.progress.note(warning));
    }
    if !args.api_names.is_empty() {
        setup.progress.begin("Adding the API's names");
        let report = api_names::change(&admin.client, &NameChange::Add(args.api_names.clone())).await?;
        report.warnings().iter().for_each(|warning| setup.progress.note(warning));
    }
    if setup.roles.has_node() {
        setup.join_own_node(&settings, &admin).await?;
        setup.start_node(&settings).await?;
    }
    let masters = setup.finish(&settings).await?.members.len();
    let invitation = invite(&admin, &marker, HIGHLY_AVAILABLE.saturating_sub(masters)).await?;
    let command = invitation.as_ref().map(|invitation| format!("barque join {}", invitation.expose()));
    println!("{}", crate::doctor::drbd().await.message);
    println!("{}", summary::next_steps(masters, command.as_deref()));
    println!("\n{}", summary::SAFEGUARDS);
    if let Some(expires) = invitation.and_then(|invitation| invitation.expires) {
        println!("\nThe token gives full control of the cluster: keep it secret. It expires at {expires:.0}.");
    }
    if let Some(request) = &request {
        let given: Vec<String> = args.api_names.iter().map(|name| name.host().to_owned()).collect();
        print!("\n{}\n{}", site::next_steps(request), site::machine_commands(&restored.machines, request));
        print!("{}{}", site::name_commands(&restored, &given), site::image_commands(&restored));
        // The plan with the same warning has scrolled away by now.
        if let Some(made) = &backup_time {
            eprintln!("\n{}", site::lost_revocations(made));
        }
    }
    Ok(())
}

/// Checks the names before anything is installed. `present` are those of a restored cluster.
fn check_api_names(added: &[ApiName], present: &[ApiName], network: &Network) -> Result<(), String> {
    for name in added {
        name.check_outside(network)?;
    }
    ApiNames { names: present.to_vec() }.changed(&NameChange::Add(added.to_vec())).map(drop)
}

/// Downloads the state to restore; `None` if an earlier run of the command has installed it.
async fn download(setup: &mut Setup, request: &Request) -> Result<Option<Site>, Error> {
    if setup.found.master.cluster.is_some() {
        if Site::is_installed(request, &setup.found.master.dir) {
            return Ok(None);
        }
        return Err(refused("this machine has a master already. To restore a cluster here, run `barque leave` first"));
    }
    setup.progress.begin("Downloading the cluster's state");
    let site = Site::download(request, &setup.found.master.dir).await?;
    setup.progress.done();
    eprint!("{}", site::describe(&site, request));
    Ok(Some(site))
}

/// Checks the machine and decides its name, its address and the cluster's ranges. Changes nothing.
async fn plan(setup: &mut Setup, args: &InitArgs, restored: Option<Network>) -> Result<Settings, Error> {
    let (flags, roles) = (&args.machine, setup.roles);
    setup.found.check_flags(roles, flags).map_err(refused)?;
    let address = flags.address.or(setup.found.address(roles)).map_or_else(address::discover, Ok).map_err(refused)?;
    address::check(address, roles).map_err(refused)?;
    setup.check_machine(address).await?;
    let network = match &setup.found.master_file {
        Some(file) => {
            unchanged("--pod-range", file.pod_range.as_deref(), args.pod_range.as_deref()).map_err(refused)?;
            unchanged("--service-range", file.service_range.as_deref(), args.service_range.as_deref())
                .map_err(refused)?;
            None
        }
        None => Some(choose_ranges(&mut setup.progress, args, restored).await?),
    };
    let name = flags.name.clone().or_else(|| setup.found.name(address)).unwrap_or_else(|| name::of_host(address));
    let masters = vec![SocketAddr::new(address, setup.found.ports().api).into()];
    Ok(Settings { name, address, masters, network })
}

async fn choose_ranges(progress: &mut Progress, args: &InitArgs, restored: Option<Network>) -> Result<Network, Error> {
    progress.begin("Choosing address ranges");
    let used = ranges::used().await?;
    let (network, remedy) = match restored {
        Some(network) => (network, "a restored cluster keeps its ranges, so use machines in another network"),
        None => (
            ranges::choose(args.pod_range.as_deref(), args.service_range.as_deref(), &used).map_err(refused)?,
            "choose another range, or omit the flag",
        ),
    };
    let warnings = ranges::check(&network, &used).map_err(|collision| refused(format!("{collision}: {remedy}")))?;
    progress.done();
    eprintln!("    Pods get addresses from {}, Services from {}.", network.pods, network.services);
    for warning in warnings {
        progress.note(&warning);
    }
    Ok(network)
}

/// The token for the missing masters. A repeated `init` prints the same one, so that it admits no additional machines.
async fn invite(admin: &Admin, marker: &Path, missing: usize) -> Result<Option<Invitation>, Error> {
    if missing == 0 {
        return Ok(None);
    }
    let fresh = token::prepare(&admin.client, &admin.trust, JoinRole::Master, TOKEN_LIFE).await?;
    let saved = files::read_private(marker)?.and_then(|text| text.parse::<Invitation>().ok()).filter(|saved| {
        saved.expires > Some(base::clock::now() + TOKEN_REMAINING_MIN)
            && saved.token.authority_hash() == fresh.token.authority_hash()
    });
    if let Some(saved) = saved {
        match token::uses_left(&admin.client, &saved.token).await {
            Ok(left) => return Ok((left > 0).then_some(saved)),
            // It was revoked, or `init` was interrupted before it was registered. Nobody may use it later.
            Err(commands::Error::Client(error)) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    files::write_private(marker, fresh.expose().as_bytes())?;
    token::register(&admin.client, &fresh, u32::try_from(missing).unwrap_or(1)).await?;
    Ok(Some(fresh))
}
