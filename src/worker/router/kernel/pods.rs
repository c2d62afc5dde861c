//! The link between a pod and its node's router.

use super::names::{UPLINK, VXLAN, pod_link};
use super::plan::{self, NEIGHBOUR, ROUTER};
use super::programs::{inside, place};
use super::rtnetlink::{DEADLINE, query};
use super::state::{Plan, Route, State};
use super::{Error, HOST, Setup, conntrack, netlink, settings, veth};
use ipnet::{Ipv4Net, Ipv6Net};
use netlink_sys::Socket;
use nix::libc::NETLINK_ROUTE;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// The pod's end.
pub(super) const INTERFACE: &str = "eth0";

/// Gives a pod its link and addresses. Nothing is touched that is right. With `has_policies`, a new pod does not
/// inherit the tracked connections of its addresses, which would pass unchecked.
pub(super) async fn attach(
    setup: &Setup,
    router: &Path,
    pod: &Path,
    address: Ipv4Addr,
    ipv6: Option<Ipv6Addr>,
    has_policies: bool,
) -> Result<(), Error> {
    let own = &setup.own;
    let reserved = [own.router, own.uplink, own.pods.network(), own.pods.broadcast()];
    if !own.pods.contains(&address) || reserved.contains(&address) {
        return Err(Error::Address(address));
    }
    let identity = |path: &Path| fs::metadata(path).map(|file| (file.dev(), file.ino()));
    let given = identity(pod).map_err(|source| Error::Namespace { path: pod.to_owned(), source })?;
    if identity(Path::new(HOST)).is_ok_and(|host| host == given) {
        return Err(Error::HostNamespace(pod.to_owned()));
    }

    let link = pod_link(address);
    let name = link.clone();
    let outside = query(Some(router), "links", move |socket| State::of_links(socket, &[&name, UPLINK, VXLAN])).await?;
    let within = query(Some(pod), "links", |socket| State::of_links(socket, &[INTERFACE])).await?;
    let is_new = !matches!((outside.link(&link), within.link(INTERFACE)), (Some(one), Some(other)) if one.joins(other));
    if is_new {
        settings::pod(pod).await?;
        // What a former pod at this address, or a former router, has left.
        for (namespace, state, name) in [(router, &outside, link.clone()), (pod, &within, INTERFACE.to_owned())] {
            if state.link(&name).is_some() {
                change(namespace, address, move |socket| veth::delete(socket, &name)).await?;
            }
        }
        if has_policies {
            for own in [IpAddr::V4(address)].into_iter().chain(ipv6.map(IpAddr::V6)) {
                conntrack::forget_between(router, own.is_ipv6(), move |_, from, to| from == own || to.ip() == own)
                    .await?;
            }
        }
    }
    let (mtu, (there, here)) = (plan::mtu(setup, &State::default(), &outside), plans(setup, &link, address, ipv6));
    let path = pod.to_owned();
    change(router, address, move |socket| {
        if is_new {
            veth::create(socket, &link, INTERFACE, &fs::File::open(path)?, mtu)?;
        }
        configure_end(socket, State::of_links(socket, &[&link])?, &link, mtu, &there)
    })
    .await?;
    change(pod, address, move |socket| configure_end(socket, State::dump(socket)?, INTERFACE, mtu, &here)).await
}

fn configure_end(socket: &Socket, mut have: State, name: &str, mtu: u32, plan: &Plan) -> io::Result<()> {
    // The MTU may have changed before this process knew the pod.
    if let Some(link) = have.links.iter_mut().find(|link| link.name == name) {
        veth::resize(socket, link, mtu)?;
    }
    veth::configure(socket, plan, &have)
}

/// Sends requests about the link of the pod with this address, in the namespace of one of its ends.
async fn change(
    namespace: &Path,
    address: Ipv4Addr,
    requests: impl FnOnce(&Socket) -> io::Result<()> + Send + 'static,
) -> Result<(), Error> {
    let job = inside(namespace, move || requests(&netlink::open(NETLINK_ROUTE)?));
    let outcome = base::within(DEADLINE, "configuring a pod's link", job).await??;
    outcome.map_err(|source| Error::PodLink { address, place: place(Some(namespace)), source })
}

/// What the router and the pod have for each other.
fn plans(setup: &Setup, link: &str, address: Ipv4Addr, ipv6: Option<Ipv6Addr>) -> (Plan, Plan) {
    let router = setup.own.router;
    let mut there = Plan {
        links: vec![(link.to_owned(), Vec::new())],
        routes: [Route::new(IpAddr::from(address), link).from(router)].into(),
    };
    let mut addresses = vec![IpAddr::from(address)];
    let mut routes = BTreeSet::from([Route::new(Ipv4Net::default(), INTERFACE).via(router).from(address)]);
    if let Some(ipv6) = ipv6 {
        there.links[0].1.push(ROUTER.into());
        there.routes.insert(Route::new(IpAddr::from(ipv6), link));
        addresses.extend([IpAddr::from(ipv6), NEIGHBOUR.into()]);
        routes.insert(Route::new(Ipv6Net::default(), INTERFACE).via(ROUTER).from(ipv6));
    }
    let here = Plan { links: vec![("lo".to_owned(), Vec::new()), (INTERFACE.to_owned(), addresses)], routes };
    (there, here)
}
