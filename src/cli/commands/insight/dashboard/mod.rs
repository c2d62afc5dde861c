//! `barque dashboard`: serves the masters' pages to a browser on this machine, with the kubeconfig's credential.
//!
//! Browsers do not go to the API port: they do not trust its certificate, and `/proxy` serves pods' pages from that origin.
//!
//! The command fills in the Raft group from all masters, so it shows their disagreement and needs no quorum.

mod operations;
mod publish;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use dashboard_server::{Gate, LINK_LIFETIME, Server};
use tokio::net::TcpListener;

use crate::insight::args::DashboardArgs;
use crate::{Error, kubeconfig};
pub use operations::CommandLine;

/// Runs a subcommand, or serves until a signal comes.
pub async fn run(args: DashboardArgs) -> Result<(), Error> {
    if let Some(command) = args.command {
        return Box::pin(publish::run(command)).await;
    }
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(args.kubeconfig))?;
    let mut signals = base::shutdown::signals()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let failed = |source| Error::Listen { what: "the dashboard", address, setting: "--port", source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let server = Arc::new(Server::new(client, &CommandLine, Gate::default()));
    let print_link = {
        let server = Arc::clone(&server);
        move || println!("http://{address}/#login={}", server.gate.new_link(std::time::Instant::now()))
    };
    let minutes = LINK_LIFETIME.as_secs() / 60;
    let port = address.port();
    eprintln!("Open this link within {minutes} minutes. It works once; press Enter for another, and Ctrl-C to stop.");
    eprintln!("From another computer, first run there: ssh -L {port}:{address} THIS_MACHINE\n");
    print_link();
    // Not on tokio's pool: a read of the terminal would delay the end of the process.
    std::thread::spawn(move || {
        // In a background job the read then fails, instead of stopping the process. Windows has no such jobs.
        #[cfg(unix)]
        if nix::sys::signal::SigSet::from(nix::sys::signal::SIGTTIN).thread_block().is_err() {
            return;
        }
        std::io::stdin().lines().map_while(Result::ok).for_each(|_| print_link());
    });
    tokio::select! {
        _ = signals.next() => {}
        () = server.serve(listener) => {}
    }
    Ok(())
}
